//! Runs `fsck.gfs2 -n` of gfs2-utils, and judges each line that it prints.

pub mod counts;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use fixtures::subprocess::{self, Finished};

const TIME_MAX: Duration = Duration::from_secs(300);

/// Fragments of the lines that fsck.gfs2 prints for a consistent file system.
const PASSES: &[&str] = &[
    "Initializing fsck",
    "Validating resource group index.",
    "resource group check: Checking if all rgrp and rindex values are good.",
    "(level 1 passed)",
    "Starting ",
    "Reconciling bitmaps.",
    " completed in ",
    "fsck.gfs2 complete",
];

/// Fragments of the lines that fsck.gfs2 prints about unlinked inodes that still have blocks.
pub const UNLINKED: &[&str] = &[
    "but FSCK saw 0 (free)",
    "left inconsistent",
    "free count inconsistent",
    "Inode count inconsistent",
    // fsck.gfs2 counts those blocks as free, so the statfs counters differ too.
    "statfs",
    "blocks: ",
    "free: ",
    "dinodes: ",
];

/// Fragments of the lines about a `statfs` file that lacks the nodes' latest changes.
pub const STATFS: &[&str] = &["statfs", "blocks: ", "free: ", "dinodes: "];

/// What fsck.gfs2 prints about an inode that the kernel allocated, but had not written or not linked.
/// `gfs2_create_inode` uses three transactions, and another node's request for the resource group often flushes the
/// log between them.
pub const UNWRITTEN: &[&str] = &[
    "Found invalid inode at block",
    "was 'inode', should be free.",
    "The bitmap inconsistency was ignored.",
    "Found unlinked inode at",
    "Unlinked inode has zero size",
    "Unlinked inode left unlinked",
];

/// Checks the image `disk`. Fails on any complaint that contains none of the fragments in `allowed`.
pub fn check(disk: &Path, allowed: &[&str]) -> anyhow::Result<()> {
    complaints(disk, allowed).map(drop)
}

/// Like [`check`], and returns what fsck.gfs2 has printed.
pub fn complaints(disk: &Path, allowed: &[&str]) -> anyhow::Result<String> {
    let finished = subprocess::finish(Command::new("fsck.gfs2").arg("-n").arg(disk), TIME_MAX)?;
    let status = finished.status;
    let complaints = unexpected_lines(&finished, allowed);
    let is_fine = complaints.is_empty() && (status == Some(0) || !allowed.is_empty());
    ensure!(is_fine, "fsck.gfs2 -n: status {status:?}:\n{}", complaints.join("\n"));
    Ok(finished.stdout + &finished.stderr)
}

/// The first lines of a run that are neither about its progress nor contain a fragment in `allowed`.
pub fn unexpected_lines<'a>(finished: &'a Finished, allowed: &[&str]) -> Vec<&'a str> {
    const SHOWN_MAX: usize = 20;
    let is_known =
        |line: &&str| line.is_empty() || PASSES.iter().chain(allowed).any(|words| line.contains(words));
    finished
        .stdout
        .lines()
        .chain(finished.stderr.lines())
        .filter(|line| !is_known(line))
        .take(SHOWN_MAX)
        .collect()
}
