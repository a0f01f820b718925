//! While a verify has found differences, either disk may be the only sound one.

use drbd_api::admin::ConnectParams;
use drbd_api::code;
use drbd_engine::event::AdminCommand;
use drbd_format::names::{ConnectionState as C, DiskState as D};

use crate::two_nodes::bad_sectors::last_superblock;
use crate::two_nodes::pair::Pair;

const DETACH: AdminCommand = AdminCommand::Detach { volume: 0 };

/// Returns a pair after a verify, in which the harness lets half of the blocks differ.
fn verified() -> Pair {
    let mut pair = Pair::in_sync(1);
    let verify = AdminCommand::Verify { volume: 0, start_sector: None, stop_sector: Some(256) };
    assert_eq!(pair.run_command(0, verify), 0);
    pair.until_logged("Online verify found");
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
    pair.settle_all();
    pair
}

#[test]
fn neither_disk_is_detached_until_they_are_equal() {
    let mut pair = verified();
    for n in 0..2 {
        assert_eq!(pair.run_command(n, DETACH), code::NO_UP_TO_DATE_DISK);
        assert_eq!(pair.state(n), (C::Connected, D::UpToDate, D::UpToDate));
    }
    assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: false }), 0);
    assert_eq!(pair.run_command(1, DETACH), code::NO_UP_TO_DATE_DISK);
    for n in 0..2 {
        pair.connect(n, ConnectParams::default());
    }
    pair.until((C::Connected, D::UpToDate, D::UpToDate));
    pair.settle_all();
    assert!((0..2).all(|n| !last_superblock(&pair, n).extension.has_differences));
    assert_eq!(pair.run_command(0, DETACH), 0);
}

#[test]
fn down_keeps_the_record_of_the_differences() {
    let mut pair = verified();
    assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: false }), 0);
    assert_eq!(pair.run_command(1, AdminCommand::DetachForDown { volume: 0 }), 0);
    assert!(last_superblock(&pair, 1).extension.has_differences);
}
