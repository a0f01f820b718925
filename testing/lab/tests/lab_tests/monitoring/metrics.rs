//! The exporter's unit, with real daemons behind it.

use fixtures::TestLab;

use crate::monitoring::TIMEOUT;

const DOCS: &str = include_str!("../../../../../docs/metric-names.md");
const SYSUSERS: &str = include_str!("../../../../../crates/lockstep/units/lockstep.sysusers");
const SCRAPE: &str = "curl -sS http://127.0.0.1:9954/metrics";

pub fn check(lab: &TestLab) {
    lab.inside("a", &format!("systemd-sysusers - <<'END'\n{SYSUSERS}END"));
    lab.inside("a", "chmod 600 /etc/drbd.d/r0.res; systemctl start lockstep-metrics");
    let process = lab.inside("a", "cat /proc/$(systemctl show -P MainPID lockstep-metrics)/status");
    assert!(!process.contains("Uid:\t0") && process.contains("CapBnd:\t0000000000000000"), "{process}");
    lab.expect_status("b", "curl -sS http://10.1.0.2:9954/metrics", 7);

    lab.wait_until(TIMEOUT, "a", &format!("{SCRAPE} | grep ^lockstep_progress_remaining_seconds"));
    lab.inside("a", &format!("{SCRAPE} | promtool check metrics"));
    let exported = lab.inside("a", SCRAPE) + &lab.inside("w", "lockstep metrics witness --format prometheus");
    let documented = DOCS
        .lines()
        .filter(|line| line.starts_with("| `lockstep_"))
        .filter_map(|line| line.split('`').nth(1));
    let missing: Vec<_> = documented.filter(|name| !exported.contains(&format!("# TYPE {name} "))).collect();
    assert!(missing.is_empty(), "no {missing:?} in\n{exported}");
    assert!(!exported.contains("severity=\"unknown\""), "{exported}");

    let one =
        lab.inside("a", &format!("{SCRAPE}/gfs2-mount/mnt/shared -H 'Accept: application/openmetrics-text'"));
    assert!(
        one.contains("filesystem=\"/mnt/shared\"") && !one.contains("www") && one.ends_with("# EOF\n"),
        "{one}"
    );
    assert!(lab.expect_status("a", "lockstep metrics drdb", 1).contains("it has: drbd, cluster"));

    lab.inside("a", "pkill -STOP -f '^lockstep glustershd'");
    lab.wait_until(TIMEOUT, "a", &format!("{SCRAPE} | grep '^lockstep_daemon_up.*glustershd.* 0$'"));
    lab.inside("a", "pkill -CONT -f '^lockstep glustershd'");
}

/// Checks that the exporter's sandbox, a mount namespace with a copy of every mount, does not keep unmounted
/// file systems alive.
pub fn the_exporter_keeps_no_mount_alive(lab: &TestLab) {
    lab.wait_until(TIMEOUT, "a", "umount /mnt/www");
    lab.inside("a", "umount /mnt/shared");
    lab.wait_until(TIMEOUT, "a", "! pgrep -f '^[^ ]*lockstep mount'");
    lab.inside("a", "systemctl is-active lockstep-metrics");
}
