//! Reads images made by the kernel's GFS2 and gfs2-utils, and compares every file with the kernel's manifest.

use gfs2_fs::{FileSystem, OpenError, Options};

use crate::disk::{Disk, unpack};
use crate::manifest::manifest;

/// Returns the sorted list of files and attributes that the kernel's GFS2 reported for the test image `name`.
/// Device numbers are corrected, because Linux 6.1 reports 0:0 for device nodes read from disk.
fn expected(name: &str) -> Vec<String> {
    let text = String::from_utf8(unpack(&format!("{name}.tsv"))).unwrap();
    let device = |line: &str| match line.split('\t').next() {
        Some("modes/blk") => line.replace("\t0:0\t-", "\t7:0\t-"),
        Some("modes/chr") => line.replace("\t0:0\t-", "\t1:3\t-"),
        _ => line.to_owned(),
    };
    let mut lines: Vec<String> = text.lines().map(device).collect();
    lines.sort();
    lines
}

fn compare(found: &[String], expected: &[String]) {
    let only = |one: &[String], other: &[String]| {
        let other: std::collections::HashSet<_> = other.iter().collect();
        one.iter().filter(|line| !other.contains(line)).take(10).cloned().collect::<Vec<_>>()
    };
    let more = only(found, expected);
    let missing = only(expected, found);
    assert!(
        more.is_empty() && missing.is_empty(),
        "found:\n{}\nexpected:\n{}",
        more.join("\n"),
        missing.join("\n")
    );
    assert_eq!(found.len(), expected.len());
}

#[test]
fn a_clean_image_of_the_kernel() {
    let options = Options { read_only: true, ..Options::default() };
    let fs = FileSystem::open(Box::new(Disk::image("nolock-clean")), &options).unwrap();
    compare(&manifest(&fs), &expected("nolock-clean"));
}

/// Tests that Lockstep replays the journal of an image from a kernel node that lost power while writing.
#[test]
fn a_journal_of_the_kernel_is_replayed() {
    let disk = Disk::image("dlm-unclean");
    let nolock = Options { is_nolock: true, ..Options::default() };
    assert!(matches!(
        FileSystem::open(Box::new(disk.clone()), &Options::default()),
        Err(OpenError::NeedsCluster(_))
    ));
    let spectator = Options { spectator: true, ..nolock.clone() };
    assert!(matches!(FileSystem::open(Box::new(disk.clone()), &spectator), Err(OpenError::Dirty(0))));
    let fs = FileSystem::open(Box::new(disk.clone()), &nolock).unwrap();
    compare(&manifest(&fs), &expected("dlm-unclean"));
    fs.close().unwrap();
    let fs = FileSystem::open(Box::new(disk), &spectator).unwrap();
    compare(&manifest(&fs), &expected("dlm-unclean"));
}
