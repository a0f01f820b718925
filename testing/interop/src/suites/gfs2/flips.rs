//! Flips one bit of metadata. Operations that need it must fail, other data must stay readable, and no
//! further damage may occur.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, ensure};
use block::FileDevice;
use gfs2_format::dinode::DINODE_BYTES;
use gfs2_format::log::LogHeader;
use gfs2_format::{HEADER_BYTES, SUPERBLOCK_OFFSET};
use gfs2_reader::{Inode, ReadError, Reader};
use zerocopy::{FromBytes, big_endian::U64};

use super::stage::{Implementation, Stage};

/// Computes the device offset of the byte to corrupt.
type Find = fn(&Reader<'_>) -> Result<u64, ReadError>;

/// A corruption test case: a metadata bit to flip on disk, and a shell command that must fail because of it.
pub struct Flip {
    /// Computes the device offset of the metadata byte that this test corrupts by flipping its lowest bit.
    find: Find,
    /// The options with which this corruption test mounts the file system.
    options: &'static str,
    /// A shell command that the test runs before the one that must fail. Its changes to the file system must
    /// persist.
    before: &'static str,
    /// The shell command that must fail. If it is empty, the mount itself must fail.
    failing_command: &'static str,
}

/// mkfs options with blocks so small that a few files use every kind of block.
const MKFS_OPTIONS: &str = "-b 1024 -J 8";

const FILL: &str = r#"seq 100000 >$top/large
mkdir $top/names
seq -f $top/names/a-name-that-takes-a-lot-of-room-%04.0f 2000 | xargs touch
touch $top/attributed
setfattr -n user.wide -v "$(seq -s , 200)" $top/attributed
echo first >$top/first"#;

/// A shell command that checksums all the files that the corruption test created before flipping a bit.
const SUM: &str =
    "{ cat $top/large $top/first; ls $top/names; getfattr -d --absolute-names $top/attributed; } | cksum";

/// The offset of the last byte of `mh_type` in a metadata block.
const TYPE_OFFSET: u64 = 7;

pub const SUPERBLOCK: Flip = mounting("rw", |_| Ok(SUPERBLOCK_OFFSET + TYPE_OFFSET));
pub const GROUP_INDEX: Flip = mounting("rw", |reader| {
    // The last byte of the first entry's `ri_data0`.
    Ok(content(reader, &reader.system_file("rindex")?)? + 23)
});
pub const STATFS_CHANGE: Flip =
    mounting("rw", |reader| Ok(kind(reader, reader.system_file("per_node/statfs_change0")?.addr)));
pub const QUOTA_CHANGES: Flip = mounting("quota=account", |reader| {
    Ok(content(reader, &reader.system_file("per_node/quota_change0")?)? + TYPE_OFFSET)
});
pub const QUOTAS: Flip = Flip {
    options: "quota=on",
    failing_command: "mkdir $top/new",
    ..writing(|reader| Ok(kind(reader, reader.system_file("quota")?.addr)))
};
pub const GROUP: Flip = writing(|reader| Ok(kind(reader, group_of(reader, "first")?.0)));
pub const BITMAP: Flip = writing(|reader| {
    let (group, part) = group_of(reader, "first")?;
    Ok(kind(reader, group + part))
});
pub const INODE: Flip = reading("cat $top/large", |reader| Ok(kind(reader, reader.path("large")?.addr)));
pub const POINTERS: Flip =
    reading("cat $top/large", |reader| Ok(kind(reader, first(&reader.path("large")?.body))));
pub const HASH_TABLE: Flip = reading("ls $top/names", |reader| {
    // Make the first leaf pointer point far beyond the device.
    Ok(content(reader, &reader.path("names")?)? + HEADER_BYTES as u64)
});
pub const LEAF: Flip =
    reading("ls $top/names", |reader| Ok(kind(reader, first(&reader.content(&reader.path("names")?, 0)?))));
pub const ATTRIBUTES: Flip = reading("getfattr -d $top/attributed", |reader| {
    Ok(kind(reader, reader.path("attributed")?.dinode.eattr.get()))
});

const fn mounting(options: &'static str, find: Find) -> Flip {
    Flip { find, options, before: "", failing_command: "" }
}

const fn reading(failing_command: &'static str, find: Find) -> Flip {
    Flip { find, options: "rw", before: "echo later >$top/later; sync $top/later", failing_command }
}

const fn writing(find: Find) -> Flip {
    Flip { find, options: "rw", before: "", failing_command: "rm $top/first" }
}

fn kind(reader: &Reader<'_>, block: u64) -> u64 {
    (block << reader.geometry.block.shift()) + TYPE_OFFSET
}

/// Decodes the first block pointer in `pointers`.
fn first(pointers: &[u8]) -> u64 {
    U64::read_from_prefix(pointers).map_or(0, |(block, _)| block.get())
}

/// The device offset of the first byte of an inode's content.
fn content(reader: &Reader<'_>, inode: &Inode) -> Result<u64, ReadError> {
    let shift = reader.geometry.block.shift();
    Ok(reader.map(inode, 0)?.map_or((inode.addr << shift) + DINODE_BYTES as u64, |block| block << shift))
}

/// The address of the resource group that contains a file's dinode, and the number of the bitmap block that
/// covers it.
fn group_of(reader: &Reader<'_>, name: &str) -> Result<(u64, u64), ReadError> {
    let addr = reader.path(name)?.addr;
    let groups = reader.resource_groups(&reader.system_file("rindex")?)?;
    let group = groups.into_iter().find(|group| group.contains(addr));
    let group = group.ok_or_else(|| ReadError::NotFound("its resource group".to_owned()))?;
    Ok((group.addr.get(), group.position(addr, &reader.geometry).0.into()))
}

fn find(disk: &Path, what: Find) -> anyhow::Result<u64> {
    let device = FileDevice::open(disk, false)?;
    Ok(what(&Reader::new(&device)?)?)
}

fn flip_bit(disk: &Path, at: u64) -> anyhow::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(disk)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    Ok(file.write_all_at(&[byte[0] ^ 1], at)?)
}

/// Tests corruption: flips a metadata bit while Lockstep uses the disk, then restores the bit and verifies
/// all data with the kernel's GFS2.
pub fn survived(stage: &mut Stage, flip: &Flip) -> anyhow::Result<()> {
    stage.make(64, MKFS_OPTIONS)?;
    let sum = stage.mounted(Implementation::Kernel, "rw", &format!("{FILL}\n{SUM}"))?;
    let disk = stage.disk();
    let at = find(&disk, flip.find)?;
    flip_bit(&disk, at)?;
    let Flip { options, before, failing_command, .. } = flip;
    if failing_command.is_empty() {
        let refused = stage.finish(Implementation::Ours, &format!("attach {options}"))?;
        // The error must name the invalid and the expected value.
        ensure!(refused.status == Some(32) && refused.stderr.contains(", expected "), "{refused:?}");
    } else {
        let script = format!(
            r#"set -e
attach {options}
[ "$(cat $top/first)" = first ]
{before}
if {failing_command} 2>&1 >/dev/null; then echo "it went well"; fi
umount $top
released"#
        );
        let output = stage.run(Implementation::Ours, &script)?;
        ensure!(output.contains("Input/output error"), "{failing_command}: {output}");
    }
    flip_bit(&disk, at)?;
    // After a withdraw, the next mount must replay the journal.
    let found = stage.mounted(
        Implementation::Kernel,
        "rw",
        &format!("{SUM}\n[ -z '{before}' ] || grep -q later $top/later"),
    );
    ensure!(found.context("after restoring the bit")? == sum, "other data has changed");
    stage.check()
}

/// Returns the device offset of a byte to corrupt: one that the checksum covers in the second newest log
/// header of journal 0.
fn committed(reader: &Reader<'_>) -> Result<u64, ReadError> {
    let mut headers = Vec::new();
    for (place, block) in reader.content_blocks(&reader.system_file("jindex/journal0")?)? {
        if let Ok(header) = LogHeader::read(&reader.block(block)?, place as u32) {
            headers.push((header.sequence.get(), kind(reader, block)));
        }
    }
    headers.sort_unstable();
    // The byte after `mh_type` is covered by the header's checksum.
    headers
        .iter()
        .rev()
        .nth(1)
        .map(|(_, at)| at + 1)
        .ok_or_else(|| ReadError::NotFound("a log header".to_owned()))
}

/// Tests that both the kernel's GFS2 and Lockstep refuse to mount when a dirty journal has a corrupt log
/// header.
pub fn journal(stage: &mut Stage) -> anyhow::Result<()> {
    stage.make(64, MKFS_OPTIONS)?;
    stage.run(
        Implementation::Ours,
        "attach\nfor file in one two; do echo kept >$top/$file; sync $top/$file; done",
    )?;
    stage.cut_power(Implementation::Ours)?;
    let disk = stage.disk();
    let at = find(&disk, committed)?;
    flip_bit(&disk, at)?;
    for maker in Implementation::ALL {
        let refused = stage.finish(maker, "attach\nstatus=$?\nreleased\nexit $status")?;
        ensure!(refused.status == Some(32), "{}: {refused:?}", maker.name());
    }
    flip_bit(&disk, at)?;
    stage.mounted(Implementation::Ours, "rw", "grep -q kept $top/one && grep -q kept $top/two")?;
    stage.check()
}
