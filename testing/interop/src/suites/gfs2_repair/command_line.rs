//! The options and exit statuses beside the original's, and what only Lockstep's checker does.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use block::Device;
use fixtures::subprocess::output;
use gfs2_format::SUPERBLOCK_OFFSET;
use gfs2_images::{Disk, Recipe};
use gfs2_reader::Reader;

use super::Fsck;

const FORMAT_OFFSET: u64 = SUPERBLOCK_OFFSET + 24;
const BLOCK_SIZE_OFFSET: u64 = SUPERBLOCK_OFFSET + 36;

pub fn compare(original: &Fsck) -> anyhow::Result<()> {
    let directory = tempfile::tempdir_in("/dev/shm")?;
    let path = directory.path().join("image");
    let ours = Fsck::of_lockstep(&fixtures::program());
    let image = Recipe { is_dirty: true, ..Recipe::PLAIN }.make()?;
    let clean = image.unmounted;
    let dirty = image.disk;
    let with = |offset: u64, number: u32| {
        let disk = clean.copy();
        disk.write_at(&number.to_be_bytes(), offset).map(|()| disk)
    };
    let damaged = with(Reader::new(&clean)?.path("early/long")?.addr * 4096, 0)?;
    let cases: [(&str, &Disk, &[&str]); 6] = [
        (
            "clean",
            &clean,
            &["-n", "-y", "-p", "-a", "-fp", "-qn", "-vvy", "-h", "-V", "-x", "-yn", "-ny", "-np", "-py"],
        ),
        ("dirty", &dirty, &["-y", "-p", "-fa"]),
        ("damaged", &damaged, &["-n", "-y", "-p", "-fp"]),
        ("a later format", &with(FORMAT_OFFSET, 1803)?, &["-y"]),
        ("no format", &with(FORMAT_OFFSET, 4242)?, &["-y"]),
        ("a bad block size", &with(BLOCK_SIZE_OFFSET, 4097)?, &["-y"]),
    ];
    let mut differences = Vec::new();
    for (name, disk, all_options) in cases {
        for options in all_options {
            let status = |fsck: &Fsck| fsck.repair(options, disk, &path);
            let ours = status(&ours)?;
            let theirs = status(original)?;
            differences.extend(
                (ours != theirs || ours.is_none())
                    .then(|| format!("{name}, {options}: {ours:?}, not {theirs:?}")),
            );
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    check_own_behavior(directory.path(), &damaged)
}

fn check_own_behavior(directory: &Path, damaged: &Disk) -> anyhow::Result<()> {
    damaged.save(&directory.join("image"))?;
    fs::copy(directory.join("image"), directory.join("before"))?;
    let mut script = Command::new("bash");
    output(script.args(["-c", include_str!("own.sh")]).arg(fixtures::program()).current_dir(directory))
        .map(drop)
}
