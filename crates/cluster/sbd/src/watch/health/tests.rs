use std::ops::Range;

use super::*;

const TIMEOUT_S: u64 = 5;

fn at(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn health(devices: usize) -> Health {
    Health::new(at(TIMEOUT_S), devices, true, at(0))
}

fn report(incarnation: u64, until_s: u64, is_quorate: bool) -> Request {
    Request::Report(Report { incarnation, healthy_until_ns: until_s * 1_000_000_000, is_quorate })
}

/// A letter for the verdict in each second, before which `step` runs.
fn run(health: &mut Health, seconds: Range<u64>, step: impl Fn(&mut Health, u64)) -> String {
    let judge = |now: u64| {
        step(health, now);
        match health.judge(at(now)) {
            Verdict::Feed => 'f',
            Verdict::Starve(_) => '.',
            Verdict::Reset(..) => 'R',
            Verdict::Exit => 'x',
        }
    };
    seconds.map(judge).collect()
}

fn idle(_: &mut Health, _: u64) {}

fn quorate(health: &mut Health, now: u64) {
    health.handle(report(1, now + 1, true), at(now));
}

#[test]
fn without_disks_the_watchdog_is_fed_until_the_reported_deadline() {
    let mut health = health(0);
    assert_eq!(run(&mut health, 0..7, idle), "fffffff");
    health.handle(report(1, 9, true), at(7));
    assert_eq!(run(&mut health, 7..11, idle), "ff..");
    assert_eq!(run(&mut health, 11..12, quorate), "f");
    assert_eq!(run(&mut health, 12..17, idle), "....R");
    assert_eq!(run(&mut health, 17..18, quorate), "R");
}

#[test]
fn health_does_not_return_after_a_pause() {
    assert_eq!(run(&mut health(0), 6..7, quorate), "R");
}

#[test]
fn only_the_daemon_that_has_reported_can_release_the_node() {
    let mut health = health(0);
    run(&mut health, 0..1, quorate);
    assert!(health.request_exit());
    health.handle(Request::Release(2), at(1));
    assert_eq!(run(&mut health, 1..2, idle), ".");
    health.handle(Request::Release(1), at(2));
    assert_eq!(run(&mut health, 2..3, idle), "x");
}

#[test]
fn a_restarted_daemon_resets_the_node_unless_it_has_disks() {
    for (devices, verdict) in [(0, "R"), (1, "f")] {
        let mut health = health(devices);
        run(&mut health, 0..1, quorate);
        health.handle(report(2, 9, true), at(1));
        assert_eq!(run(&mut health, 1..2, idle), verdict);
    }
}

#[test]
fn half_of_the_disks_keep_a_node_alive_without_quorum() {
    for (devices, read, verdict) in
        [(1, 1, 'f'), (1, 0, 'R'), (2, 1, 'f'), (2, 0, 'R'), (3, 2, 'f'), (3, 1, 'R')]
    {
        let step = |health: &mut Health, now: u64| {
            health.handle(report(1, now + 1, false), at(now));
            (0..read).for_each(|device| health.note_read(device, at(now + 1)));
        };
        assert!(run(&mut health(devices), 0..7, step).ends_with(verdict), "{read} of {devices}");
    }
}

#[test]
fn quorum_keeps_a_node_alive_without_its_disks_if_the_cluster_is_trusted() {
    assert_eq!(run(&mut health(1), 0..6, quorate), "ffffff");
    assert_eq!(run(&mut Health::new(at(TIMEOUT_S), 1, false, at(0)), 0..6, quorate), ".....R");
}

#[test]
fn the_disks_are_not_left_unwatched_after_the_cluster_daemon_has_died() {
    let mut health = health(1);
    health.note_read(0, at(99));
    run(&mut health, 0..1, quorate);
    assert_eq!(run(&mut health, 1..8, idle), "fffffff");
    health.request_exit();
    assert_eq!(run(&mut health, 8..13, idle), "....R");
}

#[test]
fn a_new_timeout_replaces_the_first() {
    for (timeout_s, verdicts) in [(2, ".RRRRRRR"), (8, ".......R")] {
        let mut health = health(1);
        health.arm(at(timeout_s), at(1));
        assert_eq!(run(&mut health, 2..10, idle), verdicts);
    }
}
