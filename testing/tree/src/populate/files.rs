//! Creates files of every form: stuffed, with block maps of every height, sparse, truncated, preallocated and
//! journaled.

use std::fs::File;

use anyhow::Context;
use rustix::fs::{FallocateFlags, IFlags, fallocate, ioctl_setflags};

use super::Filler;

pub fn fill(filler: &mut Filler) -> anyhow::Result<()> {
    sizes(filler)?;
    sparse(filler)?;
    truncated(filler)?;
    preallocated(filler)?;
    fragmented(filler)?;
    journaled(filler)
}

/// Adds files to the test tree whose sizes are at and around each layout boundary, such as the block size.
fn sizes(filler: &mut Filler) -> anyhow::Result<()> {
    filler.directory("sizes")?;
    let block = filler.block_bytes;
    let stuffed = filler.stuffed_bytes_max();
    let around = [stuffed, block, 4096, 65536].into_iter().flat_map(|limit| [limit - 1, limit, limit + 1]);
    let mut sizes: Vec<usize> = [0, 1, 100, 2 << 20, 7_000_001].into_iter().chain(around).collect();
    sizes.sort_unstable();
    sizes.dedup();
    for size in sizes {
        filler.file(&format!("sizes/{size}"), size)?;
    }
    Ok(())
}

/// Creates sparse files: one that is only a hole, one with holes between data, and several huge ones.
fn sparse(filler: &mut Filler) -> anyhow::Result<()> {
    filler.directory("sparse")?;
    filler.file("sparse/only-a-hole", 0)?.set_len(3 << 20)?;
    let three = filler.file("sparse/three", 0)?;
    for offset in [0, 1 << 20, (2 << 20) + 100] {
        filler.write(&three, offset, 50)?;
    }
    for (name, shift) in [("3GiB", 30), ("2TiB", 41), ("1PiB", 50), ("4EiB", 62)] {
        let file = filler.file(&format!("sparse/{name}"), 10)?;
        filler.write(&file, (1 << shift) - 5, 10).with_context(|| name.to_owned())?;
    }
    Ok(())
}

/// Creates files that were truncated or extended after being written.
fn truncated(filler: &mut Filler) -> anyhow::Result<()> {
    filler.directory("cut")?;
    for (name, from, to) in [
        ("to-nothing", 500_000, 0),
        ("into-a-dinode", 500_000, 100),
        ("within-a-block", 500_000, 299_999),
        ("longer-from-a-dinode", 100, 100_000),
        ("longer", 10_001, 1_000_000),
    ] {
        filler.file(&format!("cut/{name}"), from)?.set_len(to)?;
    }
    let file = filler.file("cut/and-longer-again", 20_000)?;
    file.set_len(5_000)?;
    file.set_len(15_000)?;
    Ok(())
}

fn preallocated(filler: &mut Filler) -> anyhow::Result<()> {
    filler.directory("preallocated")?;
    let allocate = |file: &File, how, offset, bytes| fallocate(file, how, offset, bytes);
    let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    let file = filler.file("preallocated/written-in-part", 0)?;
    allocate(&file, FallocateFlags::empty(), 0, 1 << 20)?;
    filler.write(&file, 5_000, 2_500)?;
    let file = filler.file("preallocated/beyond-the-end", 10)?;
    allocate(&file, FallocateFlags::KEEP_SIZE, 0, 512 << 10)?;
    let file = filler.file("preallocated/punched", 800_000)?;
    allocate(&file, punch, 64 << 10, 128 << 10)?;
    allocate(&file, punch, 300_001, 50_000)?;
    allocate(&file, punch, 799_000, 10_000)?;
    let file = filler.file("preallocated/punched-in-a-dinode", 100)?;
    allocate(&file, punch, 20, 30)?;
    Ok(())
}

/// Creates two interleaved files by appending to each in turn.
fn fragmented(filler: &mut Filler) -> anyhow::Result<()> {
    filler.directory("fragmented")?;
    let files = [filler.file("fragmented/one", 0)?, filler.file("fragmented/other", 0)?];
    for turn in 0..60 {
        for file in &files {
            filler.write(file, turn * 5_000, 5_000)?;
            file.sync_data()?;
        }
    }
    Ok(())
}

/// Adds files with journaled data to the test tree: some have the flag set directly, and others inherit it
/// from their directory.
fn journaled(filler: &mut Filler) -> anyhow::Result<()> {
    let directory = filler.directory("journaled")?;
    let file = filler.file("journaled/by-its-own-flag", 0)?;
    ioctl_setflags(&file, IFlags::JOURNALING)?;
    filler.write(&file, 0, 100_000)?;
    let file = filler.file("journaled/when-it-was-written", 50_000)?;
    ioctl_setflags(&file, IFlags::JOURNALING)?;
    ioctl_setflags(File::open(directory)?, IFlags::JOURNALING)?;
    filler.file("journaled/in-a-dinode", 200)?;
    filler.file("journaled/by-its-directory", 300_000)?.set_len(200_001)?;
    filler.directory("journaled/inner")?;
    filler.file("journaled/inner/file", 9_000)?;
    Ok(())
}
