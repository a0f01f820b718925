//! A disk that left while its peer went on does not come back as UpToDate.

use drbd_api::admin::ConnectParams;
use drbd_api::code;
use drbd_engine::event::{AdminCommand, FoundDisk};
use drbd_format::meta::MetaFlags;
use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::two_nodes::bad_sectors::last_superblock;
use crate::two_nodes::fresh_disk::fresh_disk;
use crate::two_nodes::pair::{DISK_BYTES, Pair};

const DETACH: AdminCommand = AdminCommand::Detach { volume: 0 };
const FORCE_DETACH: AdminCommand = AdminCommand::ForceDetach { volume: 0 };
const DEMOTE: AdminCommand = AdminCommand::Secondary { volume: 0 };
const PROMOTE: AdminCommand = AdminCommand::Primary { volume: 0, force: false };
const DISCONNECT: AdminCommand = AdminCommand::Disconnect { force: true };

/// Runs commands that must succeed, each on its node and to its end.
fn run<const N: usize>(pair: &mut Pair, commands: [(usize, AdminCommand); N]) {
    for (n, command) in commands {
        pair.settle_all();
        assert_eq!(pair.run_command(n, command), 0, "{:#?}", pair.log);
    }
    pair.settle_all();
}

/// Returns the disk of node `n` with the superblock that was written last.
fn stored_disk(pair: &Pair, n: usize) -> Box<FoundDisk> {
    let mut disk = fresh_disk(DISK_BYTES);
    disk.superblock = last_superblock(pair, n);
    disk
}

fn attach_again(pair: &mut Pair, n: usize) {
    pair.attach_disk(n, stored_disk(pair, n));
    pair.settle_all();
}

#[test]
fn a_disk_is_outdated_after_the_connection_is_lost() {
    for n in 0..2 {
        let mut pair = Pair::in_sync(1);
        run(&mut pair, [(n, FORCE_DETACH), (0, DEMOTE), (n, DISCONNECT)]);
        attach_again(&mut pair, n);
        assert_eq!(pair.state(n).1, D::Outdated);
        assert!(!last_superblock(&pair, n).flags.has(MetaFlags::WAS_UP_TO_DATE));
        assert_eq!(pair.run_command(n, PROMOTE), code::NO_UP_TO_DATE_DISK);
        pair.connect(n, ConnectParams::default());
        pair.until((C::Connected, D::UpToDate, D::UpToDate));
    }
}

#[test]
fn a_disk_is_outdated_by_a_later_promotion_of_the_peer() {
    let mut pair = Pair::in_sync(1);
    run(&mut pair, [(0, DEMOTE), (1, DETACH), (0, PROMOTE), (1, DISCONNECT)]);
    attach_again(&mut pair, 1);
    assert_eq!(pair.state(1).1, D::Outdated);
}

#[test]
fn a_disk_stays_up_to_date_if_no_node_was_primary() {
    let mut pair = Pair::in_sync(1);
    run(&mut pair, [(0, DEMOTE), (1, DETACH), (1, DISCONNECT)]);
    attach_again(&mut pair, 1);
    assert_eq!(pair.state(1).1, D::UpToDate);
}

#[test]
fn a_detach_beside_a_primary_is_recorded_for_a_restart() {
    for n in 0..2 {
        let mut pair = Pair::in_sync(1);
        run(&mut pair, [(n, DETACH)]);
        let flags = last_superblock(&pair, n).flags;
        assert!(flags.has(MetaFlags::CONSISTENT) && !flags.has(MetaFlags::WAS_UP_TO_DATE), "{flags:x?}");
    }
}

#[test]
fn a_diskless_peer_does_not_make_an_outdated_disk_current() {
    let mut pair = Pair::in_sync(1);
    run(&mut pair, [(1, FORCE_DETACH), (0, DEMOTE), (1, DISCONNECT), (0, DETACH)]);
    pair.connect(1, ConnectParams::default());
    pair.until((C::Connected, D::Diskless, D::Diskless));
    attach_again(&mut pair, 1);
    assert_eq!(pair.state(1).1, D::Diskless);

    run(&mut pair, [(1, DISCONNECT)]);
    attach_again(&mut pair, 1);
    pair.connect(1, ConnectParams::default());
    pair.until_holds(|pair| matches!(pair.state(1).0, C::StandAlone | C::Connected));
    assert_eq!(pair.state(1), (C::StandAlone, D::Outdated, D::DUnknown));

    pair.settle_all();
    attach_again(&mut pair, 0);
    pair.connect(1, ConnectParams::default());
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
}
