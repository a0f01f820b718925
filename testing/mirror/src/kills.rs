//! Repeatedly kills or upgrades the DRBD worker under a mounted file system.

use std::time::Duration;

use fastrand::Rng;
use fixtures::TestLab;
use fixtures::pair::{Pair, PairOptions};
use fixtures::writer::{self, Attached};

/// How long the test waits for the next acknowledged write. It is longer than a killed DRBD worker takes to
/// restart and reconnect to its peer.
const ACKNOWLEDGE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the test waits for a killed DRBD worker to be replaced. It allows for the supervisor's restart
/// delay of up to five seconds after repeated crashes.
const RESTART_TIMEOUT: Duration = Duration::from_secs(45);

/// How long the test pauses before every fifth kill of a server's DRBD worker. Without the pause, the
/// supervisor would give up after ten workers that each ran for less than ten seconds.
const REST: Duration = Duration::from_secs(12);
const KILLS_BEFORE_REST: usize = 5;

/// A shell command that prints the process id of a server's DRBD worker.
pub const WORKER: &str = "pgrep -f 'lockstep drbd worker$'";

/// How a test terminates a DRBD worker process: by a kill or by an upgrade.
#[derive(Clone, Copy, Debug)]
pub enum Death {
    /// The worker is killed with SIGKILL.
    Kill,
    /// The worker is replaced by running `lockstep drbd upgrade`.
    Upgrade,
}

/// A random test schedule of SIGKILLs for DRBD workers, two thirds of them on the Primary.
pub fn kills(rounds: usize, random: &mut Rng) -> Vec<(&'static str, Death)> {
    (0..rounds).map(|_| (if random.u64(..3) == 0 { "drbd1" } else { "drbd0" }, Death::Kill)).collect()
}

/// Waits until the DRBD worker on a lab server has been replaced, so that its process id differs from
/// `before`.
#[track_caller]
fn await_successor(lab: &TestLab, server: &str, before: &str) {
    let is_new = format!("now=$({WORKER}) && test \"$now\" != {before}");
    lab.wait_until(RESTART_TIMEOUT, server, &is_new);
}

/// Kills or upgrades DRBD workers on lab servers, one after the other as `deaths` lists them, while records
/// are appended to a file on DRBD. Then checks every record.
///
/// # Panics
/// If the writer stalls, a record is missing or duplicated, or the disks differ.
pub fn run(name: &'static str, deaths: &[(&str, Death)], random: &mut Rng) {
    let pair = Pair::mirrored(PairOptions::small(name));
    let lab = &pair.lab;
    lab.inside("drbd0", "mkfs.ext4 -q /dev/drbd0 && mkdir -p /drbd && mount /dev/drbd0 /drbd");
    writer::install(lab.server("drbd0"));
    let mut load = Attached::start(lab.server("drbd0"), "records /drbd/log");
    let mut acknowledged = load.next_lines(ACKNOWLEDGE_TIMEOUT);
    for (round, (server, death)) in (1_usize..).zip(deaths) {
        let earlier = deaths[..round - 1].iter().filter(|(other, _)| other == server).count();
        let rests = earlier % KILLS_BEFORE_REST == KILLS_BEFORE_REST - 1;
        let rest = if rests { REST } else { Duration::from_millis(random.u64(..400)) };
        acknowledged.extend(load.lines_during(rest));
        let worker = lab.inside(server, WORKER);
        let words = match death {
            Death::Kill => format!("kill -9 {}", worker.trim()),
            Death::Upgrade => "lockstep drbd upgrade".to_owned(),
        };
        lab.inside(server, &words);
        await_successor(lab, server, worker.trim());
        // The writer blocks and then continues. Anything it reports from now on was served by the new worker.
        acknowledged.extend(load.next_lines(ACKNOWLEDGE_TIMEOUT));
        pair.await_in_sync("drbd0", "Primary/Secondary");
        let before = acknowledged.len();
        acknowledged.extend(load.next_lines(ACKNOWLEDGE_TIMEOUT));
        assert!(acknowledged.len() > before, "{server}# {words}: the load is stalled");
        eprintln!("round {round}: {death:?} on {server}; {} records acknowledged so far", acknowledged.len());
    }
    acknowledged.extend(load.stop());
    assert_eq!(lab.inside("drbd0", "grep -c ' /drbd ext4 rw' /proc/mounts"), "1\n", "remounted read-only");
    let log = lab.inside("drbd0", "cat /drbd/log");
    let numbers = || 1..=acknowledged.len();
    let reports = numbers().map(|number| format!("synced /drbd/log {number}"));
    assert!(reports.eq(acknowledged.iter().cloned()), "acknowledgements are missing or doubled");
    assert!(log.lines().eq(numbers().map(|number| number.to_string())), "records are missing or doubled");
    lab.inside("drbd0", "umount /drbd && e2fsck -fn /dev/drbd0 && drbdadm secondary r0");
    let disks = pair.down_and_read();
    assert!(disks[0] == disks[1], "the disks differ");
}
