//! Tests of the options that trade durability for speed: `al-updates`, `md-flushes`, `disk-flushes`,
//! `disk-drain`.

use drbd_api::admin::DiskOptions;
use drbd_api::status::WriteOrdering;
use drbd_engine::event::{AdminCommand, MetaBlock, MetaStep};
use drbd_format::meta::MetaFlags;

use crate::two_nodes::pair::Pair;
use crate::two_nodes::timeouts::{settle, write};

fn change(pair: &mut Pair, options: DiskOptions) {
    let options = DiskOptions { al_extents: 7, ..options };
    assert_eq!(pair.run_command(0, AdminCommand::DiskOptions { volume: 0, options }), 0);
    settle(pair);
    pair.written.clear();
}

/// Counts the activity log transactions that the first of the test's two DRBD nodes has written.
fn transactions(pair: &Pair) -> usize {
    let steps = pair.written.iter().filter(|(n, _)| *n == 0).flat_map(|(_, steps)| steps);
    let is_log = |block: &MetaBlock| matches!(block, MetaBlock::ActivityLog(_));
    steps.filter(|step| matches!(step, MetaStep::Write(blocks) if blocks.iter().any(is_log))).count()
}

fn is_unlogged(pair: &Pair) -> bool {
    MetaFlags(pair.nodes[0].engine.status().devices[0].md_flags).has(MetaFlags::AL_DISABLED)
}

fn pending(pair: &Pair) -> u64 {
    pair.nodes[0].engine.status().devices[0].counters.application_pending
}

#[test]
fn al_disabled_stays_set_until_no_extent_is_active() {
    let mut pair = Pair::in_sync(1);
    settle(&mut pair);
    change(&mut pair, DiskOptions { al_updates: false, ..DiskOptions::default() });
    assert!(is_unlogged(&pair));
    for number in [0, 1000, 2100] {
        write(&mut pair, number, 8);
    }
    settle(&mut pair);
    assert_eq!((pending(&pair), transactions(&pair)), (0, 0));
    change(&mut pair, DiskOptions::default());
    assert!(is_unlogged(&pair), "the log does not name what is hot");
    write(&mut pair, 1, 8);
    settle(&mut pair);
    assert!(is_unlogged(&pair));
    for _ in 0..40 {
        pair.advance(200);
        settle(&mut pair);
    }
    assert!(!is_unlogged(&pair), "everything has cooled down");
    pair.written.clear();
    write(&mut pair, 1, 8);
    settle(&mut pair);
    assert_eq!((pending(&pair), transactions(&pair)), (0, 1));
}

#[test]
fn flushes_follow_the_options() {
    let mut pair = Pair::in_sync(2);
    settle(&mut pair);
    let ordering = |pair: &Pair| pair.nodes[0].engine.status().devices[0].counters.write_ordering;
    let flushes = |pair: &Pair| {
        let steps = pair.written.iter().filter(|(n, _)| *n == 0).flat_map(|(_, steps)| steps);
        steps.filter(|step| **step == MetaStep::Flush).count()
    };
    assert_eq!(ordering(&pair), WriteOrdering::Flush);
    change(&mut pair, DiskOptions { disk_flushes: false, ..DiskOptions::default() });
    assert_eq!(ordering(&pair), WriteOrdering::Drain);
    write(&mut pair, 1, 8);
    settle(&mut pair);
    assert!(transactions(&pair) > 0 && flushes(&pair) > 0);
    let all_off =
        DiskOptions { disk_flushes: false, disk_drain: false, md_flushes: false, ..DiskOptions::default() };
    change(&mut pair, all_off);
    assert_eq!(ordering(&pair), WriteOrdering::None);
    write(&mut pair, 2100, 8);
    settle(&mut pair);
    assert!(transactions(&pair) > 0 && flushes(&pair) == 0 && pending(&pair) == 0);
}
