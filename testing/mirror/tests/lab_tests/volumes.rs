//! Tests resources with several volumes, several resources in one daemon, their names under /dev/drbd, and
//! that secrets stay hidden.

use std::time::Duration;

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, SERVERS};
use mirror::kills::WORKER;

/// The drbd.conf text of the test's two resources: r0 with volumes 0 and 7, and r1 with one volume and no
/// `volume` section.
fn resources(extra_net: &str) -> String {
    let hosts = |volumes: &dyn Fn(&str) -> String, port: u16| {
        let host = |(name, disk, ip): (&str, &str, &str)| {
            format!("  on {name} {{ address {ip}:{port}; {} }}\n", volumes(disk))
        };
        [("drbd0", "/dev/xvdb", "172.16.16.4"), ("drbd1", "/dev/xvdf", "172.16.16.3")].map(host).concat()
    };
    let two = |disk: &str| {
        format!(
            "volume 0 {{ device minor 0; disk {disk}1; meta-disk internal; }} \
             volume 7 {{ device minor 1; disk {disk}2; meta-disk internal; }}"
        )
    };
    let one = |disk: &str| format!("device /dev/drbd2; disk {disk}3; meta-disk internal;");
    let common = "disk { c-plan-ahead 0; resync-rate 100M; }";
    let net = format!("net {{ cram-hmac-alg sha1; shared-secret dupersupersecret; {extra_net} }}");
    format!(
        "resource r0 {{ {common} {net}\n{}}}\nresource r1 {{ {common} {net}\n{}}}\n",
        hosts(&two, 7788),
        hosts(&one, 7789)
    )
}

/// Checks that volumes have independent roles. Both volumes of r0 are Primary on `drbd1` before and after.
fn each_volume_has_a_role(pair: &Pair) {
    let lab = &pair.lab;
    let of_r0 = |server: &str, verb: &str| lab.inside(server, &format!("drbdadm {verb} r0"));
    lab.inside("drbd1", "drbdadm secondary r0/7 && true </dev/drbd0 && ! head -c1 /dev/drbd1");
    assert_eq!(of_r0("drbd1", "role"), "Primary/Secondary\nSecondary/Secondary\n");
    assert_eq!(of_r0("drbd0", "role"), "Secondary/Primary\nSecondary/Secondary\n");
    let proc = lab.inside("drbd1", "lockstep proc drbd");
    assert!(proc.contains(" 0: cs:Connected ro:Primary/Secondary"), "{proc}");
    assert!(proc.contains(" 1: cs:Connected ro:Secondary/Secondary"), "{proc}");
    assert!(of_r0("drbd1", "status").starts_with("r0 role:Primary\n"), "the highest of them");
    assert!(lab.inside("drbd0", "drbdsetup events2 --now r0").contains("role:Primary"), "the peer's highest");

    // Without `allow-two-primaries`, the other node may not be Primary for any volume.
    let refused = lab.ssh("drbd0", "drbdsetup primary 1");
    let why = "1: State change failed: (-20) Other vol primary on peer not allowed by config\n";
    assert_eq!((refused.status, refused.stderr.as_str()), (11, why));

    // After a worker crash, each volume keeps its role and open devices keep working.
    lab.inside(
        "drbd1",
        &format!(
            "exec 3</dev/drbd0; kill -9 $({WORKER}) && dd bs=4k count=1 status=none <&3 | wc -c | grep -qx 4096"
        ),
    );
    pair.await_any("drbd0", "connected again", |state| state.starts_with("Connected Connected"));
    assert_eq!(of_r0("drbd1", "role"), "Primary/Secondary\nSecondary/Secondary\n");

    // A command on the resource that one volume refuses leaves the other as it was.
    lab.inside("drbd1", "drbdadm primary r0 && true </dev/drbd1");
    for verb in ["secondary", "down"] {
        let output = lab.expect_status("drbd1", &format!("exec 3</dev/drbd1; drbdadm {verb} r0"), 11);
        assert!(output.contains("/dev/drbd1"), "{output}");
        assert_eq!(of_r0("drbd1", "role"), "Primary/Secondary\n".repeat(2), "{verb}");
        assert_eq!(lab.inside("drbd1", "head -c 4 /dev/drbd0"), "zero");
    }

    // An open device cannot be demoted, but the other volume can.
    let held = lab.ssh("drbd1", "exec 3</dev/drbd0; drbdsetup secondary 0; drbdsetup secondary 1");
    assert!(held.stderr.contains("0: State change failed: (-12) Device is held open by someone"), "{held:?}");
    assert_eq!(of_r0("drbd1", "role"), "Primary/Secondary\nSecondary/Secondary\n");
    of_r0("drbd1", "primary");
}

#[test]
fn two_volumes_and_two_resources() {
    if !can_run("two_volumes_and_two_resources") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("volumes"));
    let lab = &pair.lab;
    pair.configure(&resources(""));
    for server in SERVERS {
        // Debian's file sets `udev-always-use-vnr`, which would give r1's symlink a volume number.
        lab.inside(server, "echo > /etc/drbd.d/global_common.conf");
    }
    for (server, disk) in SERVERS.into_iter().zip(["/dev/xvdb", "/dev/xvdf"]) {
        let typed = "n\\np\\n2\\n133120\\n+64M\\nn\\np\\n3\\n264192\\n+64M\\nw\\n";
        lab.inside(server, &format!("printf '{typed}' | fdisk {disk}"));
        lab.wait_until(Duration::from_secs(5), server, &format!("test -b {disk}3"));
        lab.inside(server, "drbdadm create-md all && drbdadm up all");
    }
    let all = |server: &str, verb: &str| lab.inside(server, &format!("drbdadm {verb} all"));
    lab.inside("drbd0", "drbdadm wait-connect all && drbdadm primary --force all");
    let synced = "for i in $(seq 300); do drbdadm dstate all | grep -v UpToDate/UpToDate || exit 0; sleep 0.2; done; exit 1";
    lab.inside("drbd0", synced);
    assert_eq!(all("drbd0", "role"), "Primary/Secondary\n".repeat(3));
    assert_eq!(
        lab.inside("drbd0", "drbdadm status r0"),
        "r0 role:Primary\n  volume:0 disk:UpToDate\n  volume:7 disk:UpToDate\n  peer role:Secondary\n    \
         volume:0 replication:Established peer-disk:UpToDate\n    \
         volume:7 replication:Established peer-disk:UpToDate\n\n"
    );

    // Each device has its names, in both roles.
    let names = "cd /dev/drbd && for n in by-res/r0/0 by-res/r0/7 by-res/r1 by-disk/xvdb1 by-disk/xvdb2 by-disk/xvdb3; do \
                 readlink -f $n; done";
    let devices = ["/dev/drbd0", "/dev/drbd1", "/dev/drbd2"];
    assert_eq!(lab.inside("drbd0", names).lines().collect::<Vec<_>>(), [devices, devices].concat());
    for (name, word) in [("by-res/r0/0", "zero"), ("by-res/r0/7", "seven"), ("by-res/r1", "one")] {
        let write =
            format!("yes {word} | head -c 1048576 | dd of=/dev/drbd/{name} bs=64k conv=fsync status=none");
        lab.inside("drbd0", &write);
    }
    all("drbd0", "secondary");
    assert_eq!(lab.inside("drbd0", names).lines().collect::<Vec<_>>(), [devices, devices].concat());
    all("drbd1", "primary");
    for (name, word) in [("by-res/r0/0", "zero"), ("by-res/r0/7", "seven"), ("by-res/r1", "one")] {
        let check = format!("yes {word} | head -c 1048576 | cmp -n 1048576 - /dev/drbd/{name}");
        lab.inside("drbd1", &check);
    }

    each_volume_has_a_role(&pair);

    // `adjust` applies only the differences, and restores a volume that was removed.
    pair.configure_one("drbd0", &resources("ping-int 5;"));
    assert_eq!(
        lab.inside("drbd0", "drbdadm -d adjust r1"),
        "drbdsetup-84 net-options ipv4:172.16.16.4:7789 ipv4:172.16.16.3:7789 --set-defaults --cram-hmac-alg=sha1 \
         --shared-secret=_hidden_ --ping-int=5\n"
    );
    lab.inside("drbd0", "drbdadm adjust all && test -z \"$(drbdadm -d adjust all)\"");
    lab.inside(
        "drbd0",
        "drbdadm detach r0/7 && drbdsetup del-minor 1 && drbdadm adjust r0 && drbdadm dstate r0/7",
    );

    // The secret appears in no log, status or process list.
    for server in SERVERS {
        let seen = "drbdadm status; drbdsetup status --json; drbdsetup show; drbdsetup show --show-defaults; \
                    drbdsetup events2 --now --statistics; drbdadm -d up all; drbdadm -d adjust all; \
                    lockstep proc drbd; cat /proc/[0-9]*/cmdline | tr '\\0' ' '; cat /var/log/lockstep/* 2>/dev/null || true";
        let seen = lab.inside(server, seen);
        assert!(seen.contains("_hidden_") && !seen.contains("dupersupersecret"), "{seen}");
        lab.inside(server, "drbdadm down all");
    }
}
