//! Corrupts the metadata of a small GFS2 file system, then shows, mounts, reads, changes and unmounts it.
//!
//! The first input byte selects a clean image or one with a dirty journal. Each following group of eight
//! bytes is one corruption: a metadata block, an offset in it, and four new bytes.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, OnceLock};

use block::Device;
use gfs2_format::resource_group::RgrpHeader;
use gfs2_format::rgrp_plan::{GROUP_MIB_MAX, Stripe};
use gfs2_format::{BlockKind, BlockSize};
use gfs2_fs::EntryName;
use gfs2_fs::{
    Error, FileSystem, FileType, Namespace, NewInode, Options, QuotaMode, RenameMode, SetXattrMode,
};
use gfs2_tools::make::{Image, NewFileSystem};
use gfs2_tools::show;
use parking_lot::Mutex;
use zerocopy::{FromBytes, IntoBytes};

const BLOCK_BYTES: usize = 1024;
const BLOCKS: usize = 16 << 10;

/// Maximum number of directory entries visited per input, so that a cycle in the metadata cannot hang the
/// walk.
const VISITS_MAX: u32 = 400;

struct Template {
    bytes: Vec<u8>,
    /// The byte offsets of all metadata blocks in the image.
    metadata: Vec<usize>,
}

/// An in-memory block device for fuzzing. It reads from a shared GFS2 image and keeps its own copies of the
/// blocks that are written.
#[derive(Clone)]
pub struct Disk {
    below: Arc<Vec<u8>>,
    changed: Arc<Mutex<HashMap<usize, [u8; BLOCK_BYTES]>>>,
}

impl Disk {
    pub fn new(bytes: Vec<u8>) -> Self {
        Self { below: Arc::new(bytes), changed: Arc::default() }
    }

    /// Calls `each` with the block number and in-block range of every block that a byte range touches.
    fn parts(
        &self,
        offset: u64,
        bytes: usize,
        mut each: impl FnMut(usize, std::ops::Range<usize>),
    ) -> io::Result<()> {
        let mut at = offset as usize;
        let end = (offset as usize).saturating_add(bytes);
        if end > self.below.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        while at < end {
            let from = at % BLOCK_BYTES;
            let to = BLOCK_BYTES.min(from + end - at);
            each(at / BLOCK_BYTES, from..to);
            at += to - from;
        }
        Ok(())
    }
}

impl Device for Disk {
    fn size_bytes(&self) -> u64 {
        self.below.len() as u64
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        let changed = self.changed.lock();
        let mut done = 0;
        self.parts(offset, into.len(), |block, part| {
            let from = match changed.get(&block) {
                Some(bytes) => &bytes[..],
                None => &self.below[block * BLOCK_BYTES..][..BLOCK_BYTES],
            };
            into[done..done + part.len()].copy_from_slice(&from[part.clone()]);
            done += part.len();
        })
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        let mut changed = self.changed.lock();
        let mut done = 0;
        self.parts(offset, from.len(), |block, part| {
            let bytes = changed.entry(block).or_insert_with(|| {
                self.below[block * BLOCK_BYTES..][..BLOCK_BYTES].try_into().expect("a block")
            });
            let len = part.len();
            bytes[part].copy_from_slice(&from[done..done + len]);
            done += len;
        })
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn discard(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }
}

fn options() -> Options {
    Options { quota: QuotaMode::On, memory_bytes: 1 << 20, ..Options::default() }
}

/// Returns the two GFS2 images that the fuzzer corrupts: one cleanly unmounted, and one with a dirty journal.
/// They are built on first use.
fn templates() -> &'static [Template; 2] {
    static TEMPLATES: OnceLock<[Template; 2]> = OnceLock::new();
    TEMPLATES.get_or_init(|| {
        let wanted = NewFileSystem {
            block: BlockSize::new(BLOCK_BYTES as u32).expect("a size that GFS2 has"),
            blocks: BLOCKS as u64,
            journals: 1,
            journal_mib: 8,
            quota_change_mib: 1,
            group_mib: GROUP_MIB_MAX,
            stripe: Stripe::default(),
            format: 1802,
            lock_proto: "lock_nolock".to_owned(),
            lock_table: String::new(),
            uuid: [7; 16],
            time_s: 0,
            sequences: vec![0],
            inherits_jdata: false,
        };
        let disk = Disk::new(vec![0; BLOCKS * BLOCK_BYTES]);
        Image::new(&wanted).expect("the file system fits the image").write(&disk, |_| {}).expect("memory");
        let fs = FileSystem::open(Box::new(disk.clone()), &options()).expect("a new one");
        fill(&fs).expect("there is room");
        fs.journal().sync().expect("memory");
        let left = template(&disk);
        fs.close().expect("memory");
        [template(&disk), left]
    })
}

fn new(kind: FileType, target: &[u8]) -> NewInode<'_> {
    NewInode { mode: kind as u32 | 0o755, uid: 1, gid: 2, target, ..NewInode::default() }
}

/// Populates a GFS2 image for fuzzing with a hashed directory, sparse and stuffed files, extended attributes,
/// a symbolic link and an unlinked inode.
fn fill(fs: &FileSystem) -> Result<(), Error> {
    let root = fs.root()?;
    let large = fs.request().create(root, b"large", &new(FileType::Directory, b""))?.ino;
    for number in 0..150 {
        let name = format!("a name that takes some room {number}");
        fs.request().create(large, name.as_bytes(), &new(FileType::Regular, b""))?;
    }
    let deep = fs.request().create(root, b"deep", &new(FileType::Regular, b""))?.ino;
    for offset in [0, 200 << 10, 90 << 20] {
        fs.request().write(deep, offset, &[1; 5000])?;
    }
    let file = fs.request().create(root, b"file", &new(FileType::Regular, b""))?.ino;
    fs.request().write(file, 0, b"stuffed")?;
    for (name, bytes) in [("small", 10), ("large", 3000)] {
        fs.request().set_xattr(file, Namespace::User, name.as_bytes(), &vec![3; bytes], SetXattrMode::Any)?;
    }
    fs.request().create(root, b"link", &new(FileType::Symlink, b"file"))?;
    fs.request().unlink(large, b"a name that takes some room 7", false)?;
    Ok(())
}

fn template(disk: &Disk) -> Template {
    let mut bytes = vec![0; BLOCKS * BLOCK_BYTES];
    disk.read_at(&mut bytes, 0).expect("memory");
    let is_metadata = |at: &usize| BlockKind::of(&bytes[*at..][..BLOCK_BYTES]).is_some();
    let metadata = (0..bytes.len()).step_by(BLOCK_BYTES).filter(is_metadata).collect();
    Template { bytes, metadata }
}

/// Fuzz target: corrupts a GFS2 image as the input directs, then exercises the file system on it. The file
/// system may return errors or withdraw, but must not panic.
pub fn run(input: &[u8]) {
    static BELOW: OnceLock<[Arc<Vec<u8>>; 2]> = OnceLock::new();
    let Some((choice, changes)) = input.split_first() else { return };
    let choice = usize::from(choice % 2);
    let template = &templates()[choice];
    let below = BELOW.get_or_init(|| templates().each_ref().map(|one| Arc::new(one.bytes.clone())));
    let disk = Disk { below: Arc::clone(&below[choice]), changed: Arc::default() };
    for change in changes.as_chunks::<8>().0 {
        let number = |at: usize| usize::from(u16::from_le_bytes([change[at], change[at + 1]]));
        let block = template.metadata[number(0) % template.metadata.len()];
        let place = number(2) % (BLOCK_BYTES - 3);
        disk.write_at(&change[4..8], (block + place) as u64).expect("inside");
        fix_checksum(&disk, block as u64);
        // A read error is an acceptable result.
        let _ = show(&disk, Some(&(block / BLOCK_BYTES).to_string())).map(|page| page.text());
    }
    let Ok(fs) = FileSystem::open(Box::new(disk), &options()) else { return };
    let mut visits_left = VISITS_MAX;
    let _ = fs.root().and_then(|root| walk(&fs, root, &mut visits_left));
    let _ = change(&fs);
    let _ = fs.close();
}

/// Recomputes a resource group header's checksum, which would otherwise reject the corruption immediately.
fn fix_checksum(disk: &Disk, block: u64) {
    let mut bytes = [0; BLOCK_BYTES];
    disk.read_at(&mut bytes, block).expect("inside");
    if BlockKind::of(&bytes) != Some(BlockKind::ResourceGroup) {
        return;
    }
    if let Ok((header, _)) = RgrpHeader::mut_from_prefix(&mut bytes) {
        header.crc = header.checksum().into();
        disk.write_at(header.as_bytes(), block).expect("inside");
    }
}

fn walk(fs: &FileSystem, dir: u64, visits_left: &mut u32) -> Result<(), Error> {
    for entry in fs.request().list(dir, 0, usize::MAX)? {
        if *visits_left == 0 {
            return Ok(());
        }
        *visits_left -= 1;
        let Ok(inode) = fs.request().attributes(entry.ino) else { continue };
        for name in fs.request().xattr_names(entry.ino).unwrap_or_default() {
            if let Some((space, name)) = Namespace::split(&name) {
                let _ = fs.request().xattr(entry.ino, space, name);
            }
        }
        match inode.file_type() {
            Some(FileType::Directory) if !matches!(&entry.name[..], b"." | b"..") => {
                let _ = walk(fs, entry.ino, visits_left);
            }
            Some(FileType::Symlink) => drop(fs.request().read_link(entry.ino)),
            _ => drop(fs.request().read(entry.ino, inode.size.saturating_sub(5000), &mut [0; 6000])),
        }
    }
    Ok(())
}

fn change(fs: &FileSystem) -> Result<(), Error> {
    let root = fs.root()?;
    let made = fs.request().create(root, b"new", &new(FileType::Regular, b""))?;
    fs.request().write(made.ino, 70_000, &[5; 9000])?;
    fs.request().set_xattr(made.ino, Namespace::User, b"x", &[1; 2000], SetXattrMode::Any)?;
    let large = fs.request().lookup(root, b"large")?.ino;
    let _ = fs.request().rename(
        EntryName::new(root, b"new"),
        EntryName::new(large, b"a name that takes some room 9"),
        RenameMode::Replace,
    );
    for name in [&b"deep"[..], b"file"] {
        if let Ok((ino, true)) = fs.request().unlink(root, name, false) {
            let _ = fs.request().delete_unlinked(ino);
        }
    }
    let left = fs.deleter().scan_next_rgrp().ok().flatten();
    left.into_iter().flatten().for_each(|ino| drop(fs.request().delete_unlinked(ino)));
    fs.quotas().sync()
}
