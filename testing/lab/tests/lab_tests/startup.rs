//! `drbd.service` waits for the peer as configured, and promotes the node named in `become-primary-on`.

use std::path::Path;
use std::time::Duration;

use fixtures::{TestLab, can_run};

/// The timeout of these tests' waits, long enough for a lab server to reboot on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

const SYSTEMD: &str = "/lib/systemd/systemd";

const RESOURCE: &str = "resource r0 {
    protocol C;
    net { cram-hmac-alg sha1; shared-secret dupersupersecret; ping-int 1; }
    startup { wfc-timeout 2; degr-wfc-timeout 2; outdated-wfc-timeout 2; become-primary-on one; }
    disk { c-plan-ahead 0; resync-rate 100M; }
    device /dev/drbd0; disk /dev/xvdb1; meta-disk internal;
    on one { address 172.16.16.4:7789; }
    on two { address 172.16.16.3:7789; }
}
";

fn boot(lab: &TestLab, name: &str, address: &str) {
    let nic = format!("net-id=n,v4-fixed-ip={address}");
    lab.nova(&["volume-create", "--display-name", name, "1"]);
    let words = ["boot", "--image", "This system", "--flavor", "2", "--no-public", "--no-service-net"];
    lab.nova(&[&words[..], &["--init", "systemd", "--nic", &nic, name]].concat());
    lab.nova(&["volume-attach", name, name, "/dev/xvdb"]);
    lab.inside(name, "printf 'n\\np\\n1\\n2048\\n+40M\\nw\\n' | fdisk /dev/xvdb > /dev/null || true");
    lab.wait_until(TIMEOUT, name, "test -b /dev/xvdb1");
    let write =
        format!("rm -rf /etc/drbd.d/*.res; umask 077; cat > /etc/drbd.d/r0.res << EOT\n{RESOURCE}EOT");
    lab.inside(name, &write);
    lab.inside(name, "drbdadm create-md --force r0");
}

fn can_run_with(test: &str, programs: &[&str]) -> bool {
    if let Some(missing) = programs.iter().find(|program| !Path::new(program).exists()) {
        eprintln!("skip {test}: no {missing}");
        return false;
    }
    can_run(test)
}

#[track_caller]
fn reboot(lab: &TestLab, server: &str) {
    let before = lab.inside(server, "cat /proc/sys/kernel/random/boot_id");
    lab.nova(&["reboot", server]);
    let is_next = format!("test \"$(cat /proc/sys/kernel/random/boot_id)\" != {}", before.trim());
    lab.wait_until(TIMEOUT, server, &is_next);
}

#[test]
fn a_service_waits_for_its_peer_and_promotes_whom_it_names() {
    if !can_run_with("a_service_waits_for_its_peer_and_promotes_whom_it_names", &[SYSTEMD]) {
        return;
    }
    let lab = TestLab::new("startup");
    lab.nova(&["network-create", "n", "172.16.16.0/24"]);
    boot(&lab, "one", "172.16.16.4");
    boot(&lab, "two", "172.16.16.3");

    // Without a peer or UpToDate data, the service waits for `wfc-timeout`, fails to promote, and leaves the
    // resource up.
    lab.inside_with_timeout(TIMEOUT, "one", "service drbd start");
    let output = lab.inside("one", "journalctl -u drbd -o cat --no-pager");
    assert!(output.contains("r0: the peer of volume 0 did not connect in time"), "{output}");
    assert!(output.contains("(-2) Need access to UpToDate data"), "{output}");
    assert!(!output.contains("dupersupersecret"), "{output}");
    assert_eq!(lab.inside("one", "drbdadm cstate r0"), "WFConnection\n");

    // A manual `drbdadm up` also starts the daemon in its unit, so it outlives this session.
    lab.inside("two", "drbdadm up r0 && drbdadm wait-connect r0 && systemctl is-active lockstep-drbd");
    lab.inside("one", "drbdadm primary --force r0 && drbdsetup wait-sync 0");
    lab.wait_until(TIMEOUT, "two", "test \"$(drbdadm dstate r0)\" = UpToDate/UpToDate");
    lab.inside("one", "dd if=/dev/urandom of=/dev/drbd0 bs=1M count=8 oflag=direct status=none");
    lab.inside("one", "drbdadm net-options --ping-timeout=9 r0");
    let shown = lab.inside("one", "drbdsetup show r0");
    assert!(shown.contains("ping-timeout    \t9;") && !shown.contains("dupersupersecret"), "{shown}");
    // `adjust` reverts the changed option and does nothing else.
    assert!(lab.inside("one", "drbdadm -v adjust r0").starts_with("drbdsetup-84 net-options "));
    assert_eq!(lab.inside("one", "drbdadm -v adjust r0"), "");

    // After a clean reboot the node is Primary again, and nothing is out of sync.
    lab.inside("one", "update-rc.d drbd enable");
    reboot(&lab, "one");
    lab.wait_until(TIMEOUT, "one", "test \"$(drbdadm role r0)\" = Primary/Secondary");
    let proc = lab.inside("one", "lockstep proc drbd");
    assert!(proc.contains("ds:UpToDate/UpToDate") && proc.contains(" oos:0"), "{proc}");

    // A device that is open cannot be taken down; a closed one can.
    lab.expect_status("one", "exec 3< /dev/drbd0; drbdadm down r0", 11);
    lab.inside("one", "service drbd stop && ! systemctl is-active drbd");
    lab.inside("one", "drbdadm status r0 2>&1 | grep -q 'No such resource'");
}

/// What a lab server lacks: a console that reads /run/typed and writes /run/shown, gettys, the cluster's place in the
/// order of units, and a disk that appears after iSCSI's unit has started.
const WHOLE_SERVER: &str = r#"set -e; cd /etc/systemd/system; mkdir -p multi-user.target.wants
unit() { printf "[Unit]\n$2\n[Service]\n$3\n" > $1.service; ln -s ../$1.service multi-user.target.wants; }
unit console 'Before=lockstep-drbd-logins.service' 'ExecStartPre=touch /run/typed
    ExecStart=socat pty,link=/dev/console,echo=0 "open:/run/typed,ignoreeof!!create:/run/shown"'
for getty in console-getty serial-getty@other; do
    unit $getty 'After=systemd-user-sessions.service getty-pre.target' 'ExecStart=sleep infinity'
done
unit iscsi 'DefaultDependencies=no\nConflicts=shutdown.target\nBefore=shutdown.target remote-fs-pre.target' \
    'Type=oneshot\nRemainAfterExit=yes\nExecStart=sh -c "(sleep 3; ln -s xvdb1 /dev/lun) &"'
unit elsewhere 'After=remote-fs-pre.target' 'ExecStart=sleep infinity'
unit database 'After=remote-fs.target' 'ExecStart=sleep infinity'
sed -i 's/wfc-timeout 2/wfc-timeout 0/g; s,/dev/xvdb1,/dev/lun,' /etc/drbd.d/r0.res
echo '/dev/drbd0 /srv ext4 _netdev,x-systemd.device-timeout=0 0 0' >> /etc/fstab
systemctl enable drbd glusterd corosync"#;

#[test]
fn a_boot_without_the_peer_admits_logins() {
    if !can_run_with("a_boot_without_the_peer_admits_logins", &[SYSTEMD, "/usr/bin/socat"]) {
        return;
    }
    let lab = TestLab::new("alone");
    lab.nova(&["network-create", "n", "172.16.16.0/24"]);
    boot(&lab, "one", "172.16.16.4");
    lab.inside("one", "drbdadm up r0 && drbdadm primary --force r0 && mkfs.ext4 -q /dev/drbd0");
    lab.inside("one", WHOLE_SERVER);
    let wait_until = |words: &str| lab.wait_until(TIMEOUT, "one", words);
    let states = |units: &str| lab.ssh("one", &format!("systemctl is-active {units} | xargs")).text();
    let boot_alone = || {
        reboot(&lab, "one");
        wait_until("grep -q \"enter 'yes'\" /run/shown && pgrep -f 'wait-con-in[t]'");
        lab.inside("one", "test ! -e /run/nologin && drbdadm dstate r0 | grep ^UpToDate/");
        assert_eq!(states("serial-getty@other elsewhere"), "active active\n");
        assert_eq!(
            states("drbd srv.mount database console-getty"),
            "activating inactive inactive inactive\n"
        );
    };

    boot_alone();
    lab.inside("one", "echo yes >> /run/typed");
    wait_until("mountpoint /srv && systemctl is-active database && systemctl is-active console-getty");

    boot_alone();
    let log = lab.inside("one", "journalctl -b -1 -o cat --no-pager");
    assert!(!log.contains("ordering cycle"), "{log}");
    let at = |text: &str| log.rfind(text).unwrap_or_else(|| panic!("no {text:?} in\n{log}"));
    assert!(at("Unmounted srv.mount") < at("Stopping drbd.service"), "{log}");
    assert!(at("Stopped drbd.service") < at("Stopped iscsi.service"), "{log}");
    lab.inside("one", "echo >> /run/typed");
    wait_until("systemctl is-active console-getty");
    assert_eq!(states("drbd"), "activating\n");
    lab.inside("one", "systemctl kill drbd");
    wait_until("mountpoint /srv && systemctl is-active database");
}
