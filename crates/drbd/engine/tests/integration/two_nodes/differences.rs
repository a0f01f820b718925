//! While a verify has found differences, either disk may be the only sound one.

use std::collections::BTreeSet;

use drbd_api::admin::ConnectParams;
use drbd_api::code;
use drbd_engine::event::{AdminCommand, IoRequest};
use drbd_format::names::{ConnectionState as C, DiskState as D};
use units::SectorRange;

use crate::two_nodes::bad_sectors::{device, last_superblock, succeeds};
use crate::two_nodes::pair::Pair;
use crate::two_nodes::sizes::PLAIN;

const DETACH: AdminCommand = AdminCommand::Detach { volume: 0 };

/// Returns a pair after a verify, in which the harness lets half of the blocks differ.
fn verified() -> Pair {
    verified_with(Default::default())
}

fn verified_with(bad_sectors: [BTreeSet<u64>; 2]) -> Pair {
    let mut pair = Pair::in_sync(1);
    pair.bad_sectors = bad_sectors;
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
fn a_resize_waits_until_the_disks_are_equal() {
    let mut pair = verified();
    for n in 0..2 {
        let resize = AdminCommand::Resize { volume: 0, resize_params: PLAIN };
        assert_eq!(pair.run_command(n, resize), code::RESIZE_RESYNC);
    }
}

#[test]
fn a_verify_says_that_it_continues_an_unfinished_one() {
    for (start_sector, warnings) in [(None, 1), (Some(256), 0)] {
        let mut pair = verified();
        assert_eq!(
            pair.run_command(0, AdminCommand::Verify { volume: 0, start_sector, stop_sector: None }),
            0
        );
        let said = pair.replies.values().flatten().flatten();
        assert_eq!(said.filter(|text| text.contains("the 256 sectors before")).count(), warnings);
    }
}

#[test]
fn down_keeps_the_record_of_the_differences() {
    let mut pair = verified();
    assert_eq!(pair.run_command(1, AdminCommand::Disconnect { force: false }), 0);
    assert_eq!(pair.run_command(1, AdminCommand::DetachForDown { volume: 0 }), 0);
    assert!(last_superblock(&pair, 1).extension.has_differences);
}

#[test]
fn a_verify_names_an_unreadable_sector_and_goes_on() {
    let pair = verified_with([[80].into(), [160].into()]);
    for (n, sector) in [(0, 80), (1, 160)] {
        assert_eq!(pair.state(n), (C::Connected, D::UpToDate, D::UpToDate));
        assert_eq!(device(&pair, n).unreadable, [SectorRange::new(sector, 8)]);
        assert!(device(&pair, n).has_differences);
    }
    assert!(pair.log.iter().any(|line| line.contains("Verify reached sector 256")), "{:#?}", pair.log);
}

#[test]
fn a_read_error_costs_neither_disk_while_they_differ() {
    let mut pair = verified();
    pair.bad_sectors = [[800, 1600].into(), [1600].into()];
    assert!(succeeds(&mut pair, 0, IoRequest::Read(SectorRange::new(800, 8))));
    assert!(!succeeds(&mut pair, 0, IoRequest::Read(SectorRange::new(1600, 8))));
    pair.settle_all();
    assert_eq!([pair.state(0), pair.state(1)], [(C::Connected, D::UpToDate, D::UpToDate); 2]);
}

#[test]
fn both_nodes_report_the_differences_after_a_disk_has_failed() {
    let mut pair = verified();
    pair.fail_next_write(0);
    pair.until_holds(|pair| pair.state(1).2 == D::Diskless);
    assert!((0..2).all(|n| device(&pair, n).has_differences));
}
