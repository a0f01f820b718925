//! Makes the `statfs` file agree with the bitmaps, and empties the nodes' changes to it.

use gfs2_format::quota::StatfsChange;
use zerocopy::{FromBytes, IntoBytes};

use crate::draft::{Draft, Stage};
use crate::error::Result;
use crate::inode::Inode;
use crate::report::{FindingKind, Report};

fn counts_in(file: &Inode) -> StatfsChange {
    StatfsChange::read_from_prefix(file.body()).expect("the counts fit into the smallest block").0
}

/// The size of the file system according to the `statfs` file.
pub(crate) fn total_blocks(file: &Inode) -> Option<u64> {
    counts_in(file).total.get().try_into().ok()
}

fn numbers(counts: StatfsChange) -> [i64; 3] {
    [counts.total.get(), counts.free.get(), counts.dinodes.get()]
}

/// `files` are `statfs` and then each `statfs_change`. `before` and `after` are the counts of the bitmaps around their repair.
pub(crate) fn reconcile(
    draft: &Draft<'_>,
    report: &Report<'_>,
    files: Vec<Inode>,
    [before, after]: [StatfsChange; 2],
) -> Result {
    let add =
        |sum: [i64; 3], more: [i64; 3]| std::array::from_fn(|index| sum[index].wrapping_add(more[index]));
    let recorded = files.iter().map(counts_in).map(numbers).fold([0; 3], add);
    let wanted = std::iter::once(after).chain(std::iter::repeat(StatfsChange::default()));
    let mut changed =
        Vec::from_iter(files.into_iter().zip(wanted).filter(|(file, counts)| counts_in(file) != *counts));
    // After any other finding there is a repair anyway.
    if report.count() == 0 && recorded == numbers(before) && !changed.is_empty() {
        report.found(FindingKind::UnmergedStatfs, "statfs: a node has not added its counts; adding them");
    } else if recorded != numbers(before) && recorded != numbers(after) {
        let right = numbers(after);
        report.damage(format_args!(
            "statfs: the blocks, free blocks and inodes are {recorded:?}; setting {right:?}"
        ));
    }
    changed.iter_mut().try_for_each(|(file, counts)| {
        // What follows the counts are the markers of Lockstep's recovery.
        file.body_mut()[..size_of::<StatfsChange>()].copy_from_slice(counts.as_bytes());
        file.write(draft, Stage::Bitmaps)
    })
}
