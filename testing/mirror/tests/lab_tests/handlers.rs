//! Tests the program that the daemon runs for handlers, and the tools that handlers find.

use std::time::Duration;

use fixtures::can_run;
use fixtures::pair::{Pair, PairOptions, quick_resource};

const TIMEOUT: Duration = Duration::from_secs(45);

#[test]
fn a_handler_reaches_the_daemon_with_drbdadm() {
    if !can_run("a_handler_reaches_the_daemon_with_drbdadm") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("path"));
    let handler = r#"handlers { before-resync-target "(drbdadm role r0; drbdsetup role 0) > /run/seen"; }"#;
    pair.mirror(&quick_resource().replace("protocol C;", &format!("protocol C; {handler}")));
    assert_eq!(pair.lab.inside("drbd1", "cat /run/seen"), "Secondary/Primary\n".repeat(2));
}

#[test]
fn a_resource_that_only_drbdsetup_knows_syncs_with_another_helper() {
    if !can_run("a_resource_that_only_drbdsetup_knows_syncs_with_another_helper") {
        return;
    }
    let pair = Pair::bare(PairOptions::small("helper"));
    let lab = &pair.lab;
    for (server, disk, own, peer) in [("drbd0", "/dev/xvdb1", 4, 3), ("drbd1", "/dev/xvdf1", 3, 4)] {
        let script = format!(
            "set -e; mkdir -p /etc/modprobe.d
            echo 'options drbd minor_count=128 usermode_helper=/bin/true allow_oos=1' > /etc/modprobe.d/drbd.conf
            drbdmeta --force 3 v08 {disk} internal create-md
            drbdsetup new-resource vm 2>&1; drbdsetup new-minor vm 3 0
            drbdsetup attach 3 {disk} {disk} internal --size 4m --c-plan-ahead 0 --resync-rate 100M
            grep ' 3: cs:StandAlone .* ds:Inconsistent/' /run/lockstep/proc/drbd
            grep -x /bin/true /run/lockstep/sys/module/drbd/parameters/usermode_helper
            drbdsetup connect vm ipv4:172.16.16.{own}:11000 ipv4:172.16.16.{peer}:11000 --connect-int 1"
        );
        let output = lab.inside(server, &script);
        assert!(output.contains("drbd.conf: the module parameter allow_oos=1 is refused"), "{output}");
    }
    lab.inside("drbd0", "drbdsetup primary 3 --force");
    lab.wait_until(TIMEOUT, "drbd0", "drbdsetup dstate 3 | grep -x UpToDate/UpToDate");
}
