//! Logs in a real journald and under a real logrotate.

use fixtures::TestLab;
use serde_json::Value;

use crate::monitoring::TIMEOUT;

const LOGROTATE: &str = include_str!("../../../../../crates/platform/logging/lockstep.logrotate");

/// A command that lists the daemons' processes, including their supervisors.
const DAEMONS: &str = "pgrep -f '^[^ ]*(gluster|lockstep (drbd|cluster|witness|mount|gluster))'";

/// Configures logging for the test: server `a` keeps the defaults, and server `b` writes JSON log files.
/// DRBD's log on `b` goes to a tiny file system.
pub fn configure(lab: &TestLab) {
    lab.inside("a", "rm -rf /var/log/glusterfs /var/log/lockstep");
    lab.inside(
        "b",
        "rm -rf /var/log/glusterfs; mkdir -p /etc/lockstep /var/log/lockstep
         mount -t tmpfs -o size=256k,mode=755 log /var/log/lockstep
         printf 'LOCKSTEP_LOG_FORMAT=json\\nLOCKSTEP_LOG_TARGET=file\\n' > /etc/lockstep/log.conf",
    );
}

pub fn check(lab: &TestLab) {
    records_have_fields(lab);
    sighup_reopens_logs_and_kills_no_daemon(lab);
    logrotate_works_beside_the_original_configuration(lab);
    a_stalled_journal_and_a_full_disk_block_nothing(lab);
}

fn records_have_fields(lab: &TestLab) {
    let version = env!("CARGO_PKG_VERSION");
    for matches in [
        &format!("-u lockstep-drbd -t lockstep-drbd PRIORITY=6 LOCKSTEP_VERSION={version}"),
        "-u corosync -t lockstep-cluster",
        "-t mount.gfs2 LOCKSTEP_INSTANCE=/dev/drbd0",
    ] {
        lab.wait_until(TIMEOUT, "a", &format!("journalctl -q {matches} _TRANSPORT=journal | grep ."));
    }
    let lines = lab.inside("b", "cd /var/log; cat lockstep/*.log glusterfs/*.log glusterfs/bricks/*.log");
    let records: Vec<Value> = lines.lines().map(|line| line.parse().expect(line)).collect();
    for identifier in ["lockstep-drbd", "lockstep-cluster", "glusterd", "glusterfsd"] {
        assert!(records.iter().any(|record| record["identifier"] == identifier), "{identifier}: {lines}");
    }
    assert!(records.iter().any(|record| record["fields"]["version"] == version), "{lines}");
}

fn sighup_reopens_logs_and_kills_no_daemon(lab: &TestLab) {
    // On `a`: three supervisors with their workers, the cluster daemon, glusterd, two bricks, self-heal and
    // rebalance.
    for (server, count) in [("a", 12), ("w", 1)] {
        lab.wait_until(TIMEOUT, server, &format!("test $(cat /proc/*/task/*/comm | grep -cx log) = {count}"));
    }
    let processes = || ["a", "w"].map(|server| lab.inside(server, DAEMONS));
    let before = processes();
    assert_eq!(before.concat().lines().count(), 13);
    lab.inside(
        "a",
        "for log in /var/log/glusterfs/*.log /var/log/glusterfs/bricks/*.log; do mv $log $log.old; done",
    );
    for server in ["w", "a"] {
        lab.inside(server, &format!("for signal in USR1 USR2 HUP; do kill -$signal $({DAEMONS}); done"));
    }
    // The timeout is shorter than the interval at which an idle daemon reopens its log by itself.
    lab.wait_until(TIMEOUT / 3, "a", "! ls -l /proc/*/fd/ | grep log.old");
    assert_eq!(
        lab.inside("a", "stat -c %a /var/log/glusterfs/*.log /var/log/glusterfs/bricks/*.log"),
        "600\n".repeat(6)
    );
    lab.inside("a", "echo x | tee /mnt/www/file /mnt/shared/file && sync /mnt/www/file /mnt/shared/file");
    assert_eq!(processes(), before);
}

fn logrotate_works_beside_the_original_configuration(lab: &TestLab) {
    lab.inside("b", &format!("cat > /etc/logrotate.d/00-lockstep <<'END'\n{LOGROTATE}END"));
    lab.inside("b", "logrotate --force /etc/logrotate.d/00-lockstep /etc/logrotate.d/glusterfs-common");
    lab.inside("b", "drbdadm pause-sync r0 && drbdadm resume-sync r0");
    lab.wait_until(
        TIMEOUT,
        "b",
        "cd /var/log; grep PausedSync lockstep/drbd.log && ls glusterfs/glusterd.log glusterfs/glusterd.log.1",
    );
    lab.inside("b", "cd /var/log/lockstep; grep serving drbd.log.1 && ! grep PausedSync drbd.log.1");
}

fn a_stalled_journal_and_a_full_disk_block_nothing(lab: &TestLab) {
    lab.inside("b", "cd /var/log/lockstep; : > drbd.log; ! cat /dev/zero > filler");
    lab.inside("a", "systemctl kill -s STOP systemd-journald");
    // Fill the socket's queue, until a sender blocks.
    let send = "echo MESSAGE=x | timeout 0.3 socat -u - UNIX-SENDTO:/run/systemd/journal/socket";
    lab.inside("a", &format!("while {send}; do :; done"));
    let work = "drbdadm pause-sync r0 && drbdadm resume-sync r0 && echo y > /mnt/shared/file && sync /mnt/shared/file";
    lab.inside_with_timeout(TIMEOUT, "a", work);
    lab.inside("a", "systemctl kill -s CONT systemd-journald");
    lab.wait_until(TIMEOUT, "a", "journalctl -t lockstep-drbd | grep user_isp");
    lab.inside("b", &format!("rm /var/log/lockstep/filler; kill -HUP $({DAEMONS})"));
    lab.wait_until(TIMEOUT, "b", "grep 'log records were lost' /var/log/lockstep/drbd.log");
}
