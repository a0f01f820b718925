//! Tests of a resource with two volumes, each with its own role.

use drbd_api::admin::{DiskOptions, NetOptions};
use drbd_api::status::DeviceStatus;
use drbd_engine::event::{Action, AdminCommand, Event, IoRequest, IoRequestId, RequestError};
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use units::SectorRange;

use crate::two_nodes::pair::Pair;
use crate::two_nodes::timeouts::settle;

const TWO_PRIMARIES: i32 = -1;
const NOT_UP_TO_DATE: i32 = -2;
const OTHER_VOLUME: i32 = -20;

/// The policy `fencing resource-and-stonith`.
const STONITH: u32 = 2;

fn device(pair: &Pair, n: usize, volume: usize) -> DeviceStatus {
    pair.nodes[n].engine.status().devices[volume].clone()
}

/// Returns the local and the peer's role for both volumes of node `n`.
fn roles(pair: &Pair, n: usize) -> [(Role, Role); 2] {
    [0, 1].map(|volume| device(pair, n, volume)).map(|device| (device.role, device.peer_role))
}

fn all_are(pair: &Pair, connection: C, disk: D) -> bool {
    [(0, 0), (0, 1), (1, 0), (1, 1)].iter().all(|&(n, volume)| {
        let device = device(pair, n, volume);
        device.connection == connection && [device.disk, device.peer_disk] == [disk; 2]
    })
}

/// Returns two connected test nodes whose DRBD resource has two volumes, UpToDate and Secondary on both
/// nodes.
fn mirrored(allow_two_primaries: bool) -> Pair {
    let mut pair = Pair::of(1, 2, &NetOptions { allow_two_primaries, ..NetOptions::default() });
    pair.is_reliable = true;
    pair.until_holds(|pair| all_are(pair, C::Connected, D::Inconsistent));
    for volume in 0..2 {
        assert_eq!(pair.run_command(0, AdminCommand::Primary { volume, force: true }), 0);
        assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume }), 0);
    }
    pair.until_holds(|pair| all_are(pair, C::Connected, D::UpToDate));
    pair
}

fn promote(pair: &mut Pair, n: usize, volume: u16) -> i32 {
    pair.run_command(n, AdminCommand::Primary { volume, force: false })
}

/// Submits a write, and returns its error if it fails at once.
fn write(pair: &mut Pair, n: usize, volume: u16) -> Option<RequestError> {
    let op = IoRequest::WriteZeroes { range: SectorRange::new(0, 8), may_unmap: false };
    let request = IoRequestId(pair.number());
    let mut actions = Vec::new();
    let event = Event::Submit { volume, request, op, payload: None };
    let now = pair.now();
    pair.nodes[n].engine.handle(now, event, &mut actions);
    actions.into_iter().find_map(|action| match action {
        Action::Complete { outcome: Err(fault), .. } => Some(fault),
        _ => None,
    })
}

#[test]
fn each_node_is_primary_of_a_volume() {
    const P: Role = Role::Primary;
    const S: Role = Role::Secondary;
    let mut pair = mirrored(true);
    for round in 0..2 {
        let first = round;
        let second = 1 - round;
        assert_eq!((promote(&mut pair, first, 0), promote(&mut pair, second, 1)), (0, 0));
        pair.until_holds(|pair| roles(pair, first) == [(P, S), (S, P)]);
        pair.until_holds(|pair| roles(pair, second) == [(S, P), (P, S)]);
        for node in &pair.nodes {
            let status = node.engine.status();
            assert_eq!((status.role, status.peer_role), (P, P), "the resource shows the highest");
        }
        let demoted = [
            pair.run_command(first, AdminCommand::Secondary { volume: 0 }),
            pair.run_command(second, AdminCommand::Secondary { volume: 1 }),
        ];
        assert_eq!(demoted, [0, 0]);
        pair.until_holds(|pair| (0..2).all(|n| roles(pair, n) == [(S, S); 2]));
    }
    assert_eq!(promote(&mut pair, 0, 0), 0);
    assert_eq!(write(&mut pair, 0, 1), Some(RequestError::NotPrimary));
    assert_eq!(write(&mut pair, 0, 0), None);
}

/// As upstream: without `allow-two-primaries`, a node cannot promote any volume while the peer has a Primary
/// one.
#[test]
fn without_allow_two_primaries_all_primaries_are_on_one_node() {
    let mut pair = mirrored(false);
    assert_eq!(promote(&mut pair, 0, 0), 0);
    pair.until_holds(|pair| device(pair, 1, 0).peer_role == Role::Primary);
    assert_eq!(promote(&mut pair, 1, 1), OTHER_VOLUME);
    assert_eq!(promote(&mut pair, 0, 1), 0);
}

#[test]
fn a_failed_promotion_does_not_affect_the_other_volume() {
    let mut pair = Pair::of(1, 2, &NetOptions::default());
    pair.is_reliable = true;
    pair.until_holds(|pair| all_are(pair, C::Connected, D::Inconsistent));
    assert_eq!(pair.run_command(0, AdminCommand::Primary { volume: 0, force: true }), 0);
    assert_eq!(promote(&mut pair, 0, 1), NOT_UP_TO_DATE);
    assert_eq!([0, 1].map(|volume| device(&pair, 0, volume).role), [Role::Primary, Role::Secondary]);
    assert_eq!(device(&pair, 0, 1).disk, D::Inconsistent, "only the first was declared current");
}

/// A lost connection starts a new generation only on the volumes that have a Primary.
#[test]
fn a_lost_peer_concerns_the_volumes_that_are_written_to() {
    let mut pair = mirrored(false);
    assert_eq!(promote(&mut pair, 0, 1), 0);
    let before = [0, 1].map(|volume| device(&pair, 0, volume).uuids[0] & !1);
    let socket = pair.nodes[0].data.expect("the nodes are connected");
    pair.handle(0, Event::Closed { socket });
    let after = [0, 1].map(|volume| device(&pair, 0, volume).uuids);
    assert_eq!((after[0][0] & !1, after[0][1]), (before[0], 0), "volume 0 has no Primary");
    assert_ne!(after[1][0] & !1, before[1]);
    assert_eq!(after[1][1] & !1, before[1]);
}

/// The volumes exchange their states one after another. A promotion in between must not treat its volume as
/// disconnected.
#[test]
fn a_promotion_waits_for_its_volumes_state_exchange() {
    let mut pair = mirrored(false);
    let socket = pair.nodes[0].data.expect("the nodes are connected");
    pair.close_socket(1, socket);
    let connection = |pair: &Pair, volume| device(pair, 0, volume).connection;
    pair.until_holds(|pair| connection(pair, 0) == C::WFReportParams);
    pair.until_holds(|pair| connection(pair, 0) == C::Connected);
    assert_eq!(connection(&pair, 1), C::WFReportParams);
    assert_eq!(promote(&mut pair, 0, 1), 0);
    assert_eq!(
        (connection(&pair, 1), device(&pair, 0, 1).uuids[1]),
        (C::Connected, 0),
        "no generation began"
    );
}

#[test]
fn a_promotion_is_retried_after_a_ping_timeout() {
    let mut pair = Pair::in_sync(3);
    let begun = pair.now();
    assert_eq!(promote(&mut pair, 1, 0), TWO_PRIMARIES);
    let waited = pair.now().since(begun).as_millis();
    assert!((600..700).contains(&waited), "{waited} ms");
    pair.command(1, AdminCommand::Primary { volume: 0, force: false });
    assert_eq!(pair.run_command(0, AdminCommand::Secondary { volume: 0 }), 0);
    pair.until_holds(|pair| device(pair, 1, 0).role == Role::Primary);
}

/// A Primary fails in stages: first its connection, then its disk, and then it reconnects diskless. The
/// survivor must generate exactly one new UUID, or the failed disk would later look like a split brain.
#[test]
fn a_peer_that_returns_diskless_causes_only_one_new_uuid() {
    for seed in 0..20 {
        let mut pair = Pair::of(seed, 1, &NetOptions { allow_two_primaries: true, ..NetOptions::default() });
        pair.is_reliable = true;
        pair.until((C::Connected, D::Inconsistent, D::Inconsistent));
        assert_eq!(pair.run_command(0, AdminCommand::Primary { volume: 0, force: true }), 0);
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
        assert_eq!(promote(&mut pair, 1, 0), 0);
        for n in 0..2 {
            let options = DiskOptions { al_extents: 7, fencing: STONITH, ..DiskOptions::default() };
            assert_eq!(pair.run_command(n, AdminCommand::DiskOptions { volume: 0, options }), 0);
        }
        pair.until_holds(|pair| device(pair, 0, 0).peer_role == Role::Primary);
        let shared = device(&pair, 0, 0).uuids[0] & !1;

        let socket = pair.nodes[1].data.expect("the nodes are connected");
        pair.handle(1, Event::Closed { socket });
        assert!(device(&pair, 0, 0).flags.suspended_fencing);
        pair.fail_disk(1);
        pair.until_holds(|pair| pair.state(0) == (C::Connected, D::UpToDate, D::Diskless));
        settle(&mut pair);
        assert_eq!(device(&pair, 0, 0).uuids[1] & !1, shared, "seed {seed}: {:#?}", pair.log);
    }
}

/// If the source crashed with the end of the resync unrecorded, the next handshake would make it the source again,
/// and overwrite what the new Primary has written.
#[test]
fn a_sync_source_agrees_to_a_promotion_only_after_it_has_recorded_the_end() {
    let mut pair = mirrored(false);
    assert_eq!(pair.run_command(1, AdminCommand::Invalidate { volume: 0 }), 0);
    pair.until_holds(|pair| pair.state(0).0 == C::SyncSource);
    pair.until_holds(|pair| pair.state(0).0 == C::Connected);
    pair.hung = Some(0);
    pair.command(1, AdminCommand::Primary { volume: 0, force: false });
    (0..100).for_each(|turn| pair.step(turn % 2));
    assert_eq!(device(&pair, 1, 0).role, Role::Secondary);
    pair.hung = None;
    pair.until_holds(|pair| device(pair, 1, 0).role == Role::Primary);
}
