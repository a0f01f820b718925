//! The witness disk's lease, passed from one node to another.

use std::time::Duration;

use cluster_engine::{Config, DiskLease, View};
use cluster_format::{Heartbeat, LeaseRecord, Member, QuorumRule, ViewId};
use units::Instant;

const TOKEN: Duration = Duration::from_secs(1);

fn config() -> Config {
    Config {
        rule: QuorumRule::of_equals(2, 1),
        token: TOKEN,
        heartbeat_interval: TOKEN / 10,
        ..Config::default()
    }
}

fn alone(node: u32, number: u64) -> View {
    let me = Member { node, incarnation: 1 };
    View { id: ViewId { number, coordinator: me }, members: vec![me] }
}

/// Polls a test witness disk until it gives its vote, or until `stops` returns true for its lease record.
fn claim(
    lease: &mut DiskLease,
    disk: &mut LeaseRecord,
    now: &mut Instant,
    view: &View,
    stops: impl Fn(&LeaseRecord) -> bool,
) -> Option<Heartbeat> {
    for _ in 0..200 {
        *now = *now + TOKEN / 10;
        let (write, vote) = lease.handle_read(*now, *now, *disk, view, 1);
        let wrote = write.and_then(|record| {
            *disk = record;
            lease.handle_write(record, *now, view)
        });
        if stops(disk) || vote.is_some() || wrote.is_some() {
            return vote.or(wrote);
        }
    }
    panic!("the lease was never granted: {disk:?}");
}

#[test]
fn an_abandoned_claim_does_not_hide_the_former_holder() {
    let mut disk = LeaseRecord::default();
    let mut now = Instant(0);
    let first = alone(1, 1);
    let second = alone(2, 2);
    let third = alone(2, 3);
    let mut one = DiskLease::new(config(), first.members[0]);
    let mut two = DiskLease::new(config(), second.members[0]);
    assert!(claim(&mut one, &mut disk, &mut now, &first, |_| false).is_some());
    let claims = |record: &LeaseRecord| record.view == second.id;
    assert_eq!(claim(&mut two, &mut disk, &mut now, &second, claims), None);
    let vote =
        claim(&mut two, &mut disk, &mut now, &third, |_| false).expect("no other node claims the lease");
    assert!(vote.write_history.views().any(|view| view == first.id), "{vote:?}");
}

#[test]
fn a_record_that_is_older_than_a_write_lease_reports_no_former_holder() {
    let mut disk = LeaseRecord::default();
    let mut now = Instant(0);
    let first = alone(1, 1);
    let second = alone(2, 3);
    claim(&mut DiskLease::new(config(), first.members[0]), &mut disk, &mut now, &first, |record| {
        record.count > 0
    });
    let mut two = DiskLease::new(config(), second.members[0]);
    two.handle_read(now, now, disk, &second, 1);
    two.note_write_lease();
    let vote = claim(&mut two, &mut disk, &mut now, &second, |_| false).unwrap();
    assert_eq!(vote.write_history, Default::default());
}
