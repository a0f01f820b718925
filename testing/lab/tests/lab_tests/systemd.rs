//! Servers with systemd: enabled services, fstab mounts, and shutdown.

use std::path::Path;
use std::time::{Duration, Instant};

use fixtures::{TestLab, can_run, cluster};

/// The timeout of these tests' waits, long enough for a lab server to reboot on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn can_run_systemd(test: &str) -> bool {
    if !Path::new("/lib/systemd/systemd").exists() {
        eprintln!("skip {test}: no /lib/systemd/systemd");
        return false;
    }
    can_run(test)
}

/// Returns the server's boot id, or an empty string while it is down.
fn boot_id(lab: &TestLab, server: &str) -> String {
    lab.ssh(server, "cat /proc/sys/kernel/random/boot_id").text()
}

/// Runs `end`, which must reboot the lab server, and waits until that server is back with a new boot id.
#[track_caller]
fn wait_for_reboot(lab: &TestLab, server: &str, end: impl FnOnce()) {
    let before = boot_id(lab, server);
    end();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let now = boot_id(lab, server);
        if !now.is_empty() && now != before {
            return;
        }
        assert!(Instant::now() < deadline, "{server} does not come back");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn status(lab: &TestLab, server: &str) -> String {
    let shown: serde_json::Value =
        serde_json::from_str(&lab.nova(&["show", "--json", server])).expect("JSON");
    shown["status"].as_str().expect("a status").to_owned()
}

#[test]
fn systemd_runs_a_server() {
    if !can_run_systemd("systemd_runs_a_server") {
        return;
    }
    let lab = TestLab::new("runs");
    lab.boot_with("This system", "systemd", "one", &[]);
    lab.wait_until(TIMEOUT, "one", "systemctl is-system-running");
    assert_eq!(lab.inside("one", "cat /proc/1/comm; hostname"), "systemd\none\n");
    // None of the host's services is enabled.
    assert_eq!(
        lab.inside(
            "one",
            "systemctl list-units --state=failed --no-legend; cat /etc/fstab | grep -v ^# || true"
        ),
        ""
    );
    assert_eq!(
        lab.inside("one", "ls -A /etc/systemd/system/*.wants /etc/rc2.d 2>/dev/null | grep -v : || true"),
        ""
    );
    // Devices and kernel settings belong to the host and are read-only. Network settings belong to the
    // server.
    lab.expect_status("one", "echo 1 > /proc/sys/kernel/panic", 2);
    lab.expect_status("one", "mkdir /sys/fs/x", 1);
    lab.inside("one", "echo 0 > /proc/sys/net/ipv4/ip_forward");
    lab.wait_until(TIMEOUT, "one", "journalctl --no-pager | grep -q 'Reached target.*multi-user'");
    // A `nova ssh` command runs in the sessions unit, and gets SIGPIPE when its reader exits.
    assert_eq!(lab.inside("one", "tail -1 /proc/self/cgroup | grep -c lab-sessions"), "1\n");
    assert_eq!(lab.inside("one", "yes | head -1; systemctl is-active lab-sessions"), "y\nactive\n");
    let other = TestLab::new("runs-too");
    other.boot_with("This system", "systemd", "one", &[]);
    assert_ne!(lab.inside("one", "cat /etc/machine-id"), other.inside("one", "cat /etc/machine-id"));
    assert_ne!(boot_id(&lab, "one"), boot_id(&other, "one"));
}

#[test]
fn what_is_enabled_starts_and_what_is_listed_is_mounted() {
    if !can_run_systemd("what_is_enabled_starts_and_what_is_listed_is_mounted") {
        return;
    }
    let lab = TestLab::new("enabled");
    lab.nova(&["volume-create", "--display-name", "v", "1"]);
    lab.boot_with("This system", "systemd", "one", &[]);
    lab.nova(&["volume-attach", "one", "v", "/dev/xvdb"]);
    lab.inside("one", "mkfs.ext4 -q -L data /dev/xvdb");
    lab.inside(
        "one",
        "for name in first second third; do printf '[Service]\nExecStart=/bin/sleep infinity\n[Install]\n\
         WantedBy=multi-user.target\n' > /etc/systemd/system/$name.service; done; systemctl daemon-reload",
    );
    lab.inside("one", "service first start && service first status && service first stop");
    assert_eq!(lab.ssh("one", "service first status").status, 3);
    lab.inside("one", "systemctl -q enable first && update-rc.d second defaults && chkconfig third on");
    assert!(lab.inside("one", "chkconfig --list third").ends_with("3:on\t4:on\t5:on\t6:off\n"));
    lab.inside(
        "one",
        "printf 'LABEL=data /data ext4 noatime 0 2\n/dev/xvdc /absent ext4 nofail 0 0\n/dev/xvdb /later ext4 noauto 0 0\n' \
         >> /etc/fstab",
    );
    let check = "systemctl is-active first second third && grep -q '^/dev/xvdb /data .*noatime' /proc/mounts && \
                 ! grep -q '/absent\\|/later' /proc/mounts";
    wait_for_reboot(&lab, "one", || assert_eq!(lab.ssh("one", "reboot").status, 0));
    lab.wait_until(TIMEOUT, "one", check);
    lab.inside(
        "one",
        "echo kept > /data/file && sync -f /data && mkdir /later && mount /later && cat /later/file && umount /later",
    );
    wait_for_reboot(&lab, "one", || drop(lab.nova(&["reboot", "--hard", "one"])));
    lab.wait_until(TIMEOUT, "one", check);
    assert_eq!(lab.inside("one", "cat /data/file"), "kept\n");
    // A service that started after the mount must not keep it busy.
    lab.inside("one", "umount /data && e2fsck -fp /dev/xvdb && mount /data");
    // A shutdown writes back mounted file systems and leaves them clean.
    lab.inside("one", "cd /data && echo late > late && systemctl -q disable first && shutdown -h now");
    let deadline = Instant::now() + TIMEOUT;
    while status(&lab, "one") != "SHUTOFF" {
        assert!(Instant::now() < deadline, "it does not go down");
        std::thread::sleep(Duration::from_millis(20));
    }
    lab.nova(&["start", "one"]);
    lab.wait_until(TIMEOUT, "one", "systemctl is-active second third && cat /data/late");
    assert_eq!(lab.ssh("one", "systemctl is-active first").text(), "inactive\n");
    assert_eq!(
        lab.inside("one", "journalctl --list-boots | grep -vc BOOT"),
        "4\n",
        "the journal must list every boot"
    );
    wait_for_reboot(&lab, "one", || drop(lab.nova(&["reboot", "one"])));
    lab.wait_until(TIMEOUT, "one", "cat /data/late");
}

#[test]
fn a_command_after_reboot_waits_for_the_next_boot() {
    if !can_run_systemd("a_command_after_reboot_waits_for_the_next_boot") {
        return;
    }
    let lab = TestLab::new("order-to-reboot");
    lab.boot_with("This system", "systemd", "one", &[]);
    for command in ["reboot", "systemctl reboot", "shutdown -r now", "init 6"] {
        let before = boot_id(&lab, "one");
        // Keep systemd busy, so that its first unit stops late.
        lab.inside("one", "for n in 1 2 3 4; do setsid sh -c 'while :; do :; done' > /dev/null 2>&1 & done");
        assert_eq!(lab.ssh("one", command).status, 0, "{command}");
        let after = lab.inside("one", "cat /proc/sys/kernel/random/boot_id");
        assert_ne!(before, after, "{command}");
    }
    // After `poweroff` the server stays off, and `nova ssh` reports that.
    lab.inside("one", "poweroff");
    assert!(lab.expect_status("one", "true", 1).contains("server one is off"));
}

/// Tests that a shutdown unmounts file systems before it stops the DRBD device below them. A device without a
/// peer is enough for that.
#[test]
fn file_systems_on_a_mirror_end_before_it() {
    if !can_run_systemd("file_systems_on_a_mirror_end_before_it") {
        return;
    }
    let lab = TestLab::new("order");
    lab.nova(&["network-create", "n", "172.16.16.0/24"]);
    lab.nova(&["volume-create", "--display-name", "v", "1"]);
    let words = ["boot", "--image", "This system", "--flavor", "2", "--no-public", "--no-service-net"];
    lab.nova(
        &[&words[..], &["--init", "systemd", "--nic", "net-id=n,v4-fixed-ip=172.16.16.4", "one"]].concat(),
    );
    lab.nova(&["volume-attach", "one", "v", "/dev/xvdb"]);
    lab.inside("one", "truncate -s 40M /small; rm -rf /etc/drbd.d/*.res");
    lab.inside(
        "one",
        "printf 'n\\np\\n1\\n2048\\n+40M\\nw\\n' | fdisk /dev/xvdb > /dev/null || true; cat > /etc/drbd.d/r0.res << EOT
resource r0 {
    protocol C;
    startup { wfc-timeout 1; degr-wfc-timeout 1; outdated-wfc-timeout 1; become-primary-on one; }
    device /dev/drbd0; disk /dev/xvdb1; meta-disk internal;
    on one { address 172.16.16.4:7789; }
    on two { address 172.16.16.3:7789; }
}
EOT",
    );
    lab.wait_until(TIMEOUT, "one", "test -b /dev/xvdb1");
    lab.inside("one", "drbdadm create-md --force r0 && systemctl start drbd && drbdadm primary --force r0");
    lab.inside("one", "mkfs.ext4 -q /dev/drbd0 && mkdir -p /by-hand && mount /dev/drbd0 /by-hand");
    let free = "test ! -e /run/lockstep/cgroup.procs || grep -q block-daemons /proc/$(pgrep -fo 'drbd daemon')/cgroup";
    lab.inside("one", free);
    // A manual mount, with a loop device on top and a process that uses it.
    lab.inside(
        "one",
        "cd /by-hand && truncate -s 8M inner && mkfs.ext4 -qF inner && mount inner /mnt -o loop",
    );
    lab.inside(
        "one",
        "echo written > /by-hand/file; setsid sleep 1000 < /by-hand/file > /dev/null 2>&1 & sleep 0.2",
    );
    wait_for_reboot(&lab, "one", || assert_eq!(lab.ssh("one", "cd /by-hand && reboot").status, 0));
    // An fstab mount, ordered after the service that promotes the device.
    lab.inside("one", "echo '/dev/drbd0 /listed ext4 defaults 0 0' >> /etc/fstab; update-rc.d drbd enable");
    wait_for_reboot(&lab, "one", || drop(lab.nova(&["reboot", "one"])));
    lab.wait_until(TIMEOUT, "one", "grep -q written /listed/file");
    wait_for_reboot(&lab, "one", || drop(lab.nova(&["reboot", "one"])));
    lab.wait_until(TIMEOUT, "one", "grep -q written /listed/file");
    let log = lab.inside("one", "journalctl -b -1 -o cat --no-pager");
    let at = |text: &str| log.rfind(text).unwrap_or_else(|| panic!("no {text:?} in\n{log}"));
    assert!(at("Unmounted listed.mount") < at("Stopped drbd.service"), "{log}");
    assert!(at("Stopped drbd.service") < at("Stopped lockstep-drbd.service"), "{log}");
}

#[test]
fn originals_stand_first_where_they_are_wanted() {
    if !can_run("originals_stand_first_where_they_are_wanted") {
        return;
    }
    let lab = TestLab::new("originals");
    lab.boot_with("Originals", "tiny", "theirs", &[]);
    lab.boot_with("This system", "tiny", "ours", &[]);
    assert_eq!(lab.inside("theirs", "which lockstep"), "/usr/local/bin/lockstep\n");
    assert_eq!(
        lab.inside(
            "theirs",
            "ls /usr/local/sbin/drbdadm /usr/local/lib/systemd/system/drbd.service 2>/dev/null || true"
        ),
        ""
    );
    assert_eq!(lab.inside("ours", "which drbdadm"), "/usr/local/sbin/drbdadm\n");
    for original in ["drbdadm", "gluster", "mkfs.gfs2"] {
        let path = format!("/usr/sbin/{original}");
        if Path::new(&path).exists() {
            assert_eq!(lab.inside("theirs", &format!("which {original}")), format!("{path}\n"));
        } else {
            eprintln!("skip originals_stand_first_where_they_are_wanted: no {path}");
        }
    }
}

#[test]
fn services_are_resources_of_the_cluster() {
    if !can_run_systemd("services_are_resources_of_the_cluster") {
        return;
    }
    let lab = TestLab::with_network("systemd-service");
    lab.nova(&[
        "boot",
        "--image",
        "This system",
        "--flavor",
        "2",
        "--no-public",
        "--no-service-net",
        "--init",
        "systemd",
        "--nic",
        "net-id=net",
        "a",
    ]);
    let unit = "[Service]\nExecStart=/bin/sleep 1000000\n";
    lab.inside("a", &format!("printf '{unit}' >/etc/systemd/system/site.service && systemctl daemon-reload"));
    cluster::start(&lab, &[("a", "10.1.0.2")], None);
    lab.wait_until(TIMEOUT, "a", "crm configure primitive site systemd:site op monitor interval=1s");
    lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'site.*Started a' && systemctl is-active site");
    lab.inside("a", "systemctl kill -s KILL site");
    lab.wait_until(
        TIMEOUT,
        "a",
        "crm status | grep -q \"site 1s-interval monitor on a returned 'not running' (failed (signal))\" && systemctl is-active site",
    );
    lab.inside("a", "crm resource stop site");
    lab.wait_until(TIMEOUT, "a", "crm status | grep -q 'site.*Stopped' && ! systemctl is-active site");
}

/// `found` is active before the cluster knows it, and systemd orders a socket before everything that has default
/// dependencies. `needed` and `outside` are not resources.
#[test]
fn a_reboot_stops_units_in_the_clusters_order() {
    if !can_run_systemd("a_reboot_stops_units_in_the_clusters_order") {
        return;
    }
    let lab = TestLab::with_network("systemd-order");
    lab.boot_with("This system", "systemd", "a", &["net"]);
    lab.inside(
        "a",
        r#"set -e; cd /etc/systemd/system
        log() { echo "ExecStopPost=/bin/sh -c 'echo %N >> /var/log/stopped'"; }
        unit() { printf "[Unit]\n$3\n[Service]\nExecStart=/bin/sleep infinity\nExecStop=/bin/sleep $2\n%s\n" "$(log)" > $1.service; }
        unit needed 0; unit found 0; unit port 0; unit store 0 After=remote-fs.target; unit front 1; unit outside 3 After=store.service
        printf '[Socket]\nListenStream=/run/port\n%s\n' "$(log)" > port.socket
        printf '[Unit]\nRequires=needed.service\nAfter=needed.service\n' > resource-agents-deps.target
        systemctl daemon-reload; systemctl start found outside"#,
    );
    cluster::configure(&lab, &[("a", "10.1.0.2")], None, cluster::TOKEN_MS);
    lab.inside("a", "systemctl start corosync");
    lab.wait_until(
        TIMEOUT,
        "a",
        "printf '%s\\n' 'primitive found systemd:found' 'primitive port systemd:port.socket' 'primitive store systemd:store' \
         'primitive front systemd:front' 'group site found port store front' | crm -w configure",
    );
    lab.inside("a", "systemctl restart lockstep-resources && crm -w status && systemctl is-active front");
    lab.nova(&["reboot", "a"]);
    lab.wait_until(TIMEOUT, "a", "true");
    assert_eq!(
        lab.inside("a", "head -6 /var/log/stopped | xargs").trim(),
        "front outside store port found needed"
    );
}
