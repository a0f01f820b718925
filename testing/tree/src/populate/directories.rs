//! Creates directories of every form: stuffed, hashed, with chained leaves, deeply nested, and with unusual
//! names.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use anyhow::Context;

use super::Filler;

/// The maximum depth of a directory hash table (`GFS2_DIR_MAX_DEPTH`).
const DEPTH_MAX: u32 = 17;

/// The number of maximum-length names that the test creates to force a chain of directory leaves. It is more
/// than fit into one leaf at the largest block size.
const CHAINED_NAMES: usize = 45;

pub fn fill(filler: &mut Filler, entries: u32) -> anyhow::Result<()> {
    filler.directory("small")?;
    for index in 0..12 {
        filler.file(&format!("small/f{index}"), 40 * index)?;
    }
    // Slightly more entries than fit into a dinode.
    let some = filler.directory("some")?;
    for index in 0..300 {
        File::create(some.join(format!("m{index}")))?;
    }
    large(filler, entries)?;
    chained(&filler.directory("chained")?)?;
    // With long names, leaves fill and split after only a few entries.
    let long = filler.directory("long-names")?;
    for index in 0..200 {
        File::create(long.join(format!("{index:0>250}")))?;
    }
    deep(filler)?;
    names(filler)
}

/// Creates a large directory, removes some entries, and reuses some of the gaps.
fn large(filler: &mut Filler, entries: u32) -> anyhow::Result<()> {
    let large = filler.directory("large")?;
    let name = |index: u32| large.join(format!("entry-{index:05}"));
    for index in 0..entries {
        File::create(name(index))?;
    }
    for index in (7..entries).step_by(13) {
        fs::remove_file(name(index))?;
    }
    for index in (7..entries).step_by(130) {
        filler.file(&format!("large/again-{index}"), 10)?;
    }
    Ok(())
}

/// Creates names whose hashes share their top bits, which grows the hash table to its limit and chains
/// leaves.
fn chained(directory: &Path) -> anyhow::Result<()> {
    let mut base = crc32fast::Hasher::new();
    let prefix = [b'c'; 240];
    base.update(&prefix);
    let mut found = 0;
    for number in 0_u64.. {
        let suffix = format!("{number:015}");
        let mut hasher = base.clone();
        hasher.update(suffix.as_bytes());
        if hasher.finalize() >> (32 - DEPTH_MAX) != 0 {
            continue;
        }
        File::create(directory.join(OsStr::from_bytes(&[&prefix[..], suffix.as_bytes()].concat())))?;
        found += 1;
        if found == CHAINED_NAMES {
            break;
        }
    }
    Ok(())
}

fn deep(filler: &mut Filler) -> anyhow::Result<()> {
    let mut path = "deep".to_owned();
    filler.directory(&path)?;
    for level in 0..30 {
        path += &format!("/l{level}");
        filler.directory(&path)?;
    }
    filler.file(&format!("{path}/bottom"), 100)?;
    // Moving a directory rewrites its `..` entry.
    filler.directory("deep/moves")?;
    filler.directory("deep/moves/inner")?;
    fs::rename(filler.path("deep/moves/inner"), filler.path("deep/moved")).context("deep/moved")
}

fn names(filler: &mut Filler) -> anyhow::Result<()> {
    let directory = filler.directory("names")?;
    // A name with every byte value that is allowed.
    let bytes: Vec<u8> = (1..=255).filter(|byte| *byte != b'/').collect();
    for name in [
        &bytes[..],
        &[b'n'; 255],
        "ünï©ode-✓".as_bytes(),
        b"with space",
        b"new\nline",
        b"-dash",
        b"back\\slash",
        b"...",
        b"x",
    ] {
        File::create(directory.join(OsStr::from_bytes(name)))?;
    }
    Ok(())
}
