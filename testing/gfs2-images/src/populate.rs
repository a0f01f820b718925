//! Makes file systems with Lockstep's own code, and fills them with every kind of file and block.

use block::Device;
use gfs2_format::BlockSize;
use gfs2_fs::{
    EntryName, FileRequest, FileSystem, FileType, Namespace, NewInode, Options, RenameMode, SetXattrMode,
    Stripe,
};
use gfs2_tools::make::{self, NewFileSystem};

use crate::disk::Disk;

/// gfs2-utils replaces a lost journal with one of 128 MiB.
pub const DISK_BYTES: u64 = 176 << 20;
/// gfs2-utils finds a lost block size only from a resource group with several bitmap blocks.
pub const GROUP_MIB: u32 = 96;
const FULL_DISK_BYTES: u64 = 16 << 20;
/// How many blocks a full file system has left.
const SPARE_BLOCKS: u64 = 8;

#[derive(Clone, Copy, Debug)]
pub struct Recipe {
    pub block_bytes: u32,
    pub journals: u32,
    /// The later half of the files is only in the journal.
    pub is_dirty: bool,
    pub is_full: bool,
}

pub struct Image {
    pub disk: Disk,
    /// The same after an unmount.
    pub unmounted: Disk,
}

impl Recipe {
    pub const PLAIN: Self = Self { block_bytes: 4096, journals: 1, is_dirty: false, is_full: false };

    pub fn format(self, device: &dyn Device, group_mib: u32) -> anyhow::Result<()> {
        let block = BlockSize::new(self.block_bytes)?;
        let wanted = NewFileSystem {
            block,
            blocks: device.size_bytes() >> block.shift(),
            journals: self.journals,
            journal_mib: if device.size_bytes() > DISK_BYTES { 128 } else { make::JOURNAL_MIB_MIN },
            quota_change_mib: 1,
            group_mib,
            stripe: Stripe::default(),
            format: 1802,
            lock_proto: "lock_nolock".to_owned(),
            lock_table: String::new(),
            uuid: [0x5a; 16],
            time_s: 1_700_000_000,
            sequences: Vec::new(),
            inherits_jdata: false,
        };
        Ok(make::Image::new(&wanted)?.write(device, drop)?)
    }

    pub fn make(self) -> anyhow::Result<Image> {
        let disk = Disk::new(if self.is_full { FULL_DISK_BYTES } else { DISK_BYTES });
        self.format(&disk, GROUP_MIB)?;
        let mount = || FileSystem::open(Box::new(disk.clone()), &Options::default());
        let fs = mount()?;
        Filler::new(&fs, self.block_bytes, 1).fill(fs.root()?, "early")?;
        fs.close()?;
        drop(fs);
        let fs = mount()?;
        let mut filler = Filler::new(&fs, self.block_bytes, 2);
        filler.fill(fs.root()?, "late")?;
        if self.is_full {
            let ballast = filler.create(fs.root()?, "ballast", FileType::Regular, b"")?;
            for offset in (0..).step_by(self.block_bytes as usize) {
                if fs.statfs()?.free <= SPARE_BLOCKS
                    || filler.write(ballast, offset, self.block_bytes as usize).is_err()
                {
                    break;
                }
            }
        }
        drop(filler);
        fs.journal().sync()?;
        let dirty = disk.copy();
        fs.close()?;
        Ok(Image { disk: if self.is_dirty { dirty } else { disk.copy() }, unmounted: disk.copy() })
    }
}

/// Every inode gets an owner of its own, by which it is recognized under another name.
struct Filler<'a> {
    files: FileRequest<'a>,
    block_bytes: usize,
    rng: fastrand::Rng,
    next_uid: u32,
}

impl<'a> Filler<'a> {
    fn new(fs: &'a FileSystem, block_bytes: u32, seed: u32) -> Self {
        let rng = fastrand::Rng::with_seed(seed.into());
        Self { files: fs.request(), block_bytes: block_bytes as usize, rng, next_uid: seed * 10_000 }
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        (0..length).map(|_| self.rng.u8(..)).collect()
    }

    fn create(&mut self, directory: u64, name: &str, kind: FileType, target: &[u8]) -> anyhow::Result<u64> {
        self.next_uid += 1;
        let new = NewInode { mode: kind as u32 | 0o755, uid: self.next_uid, target, ..NewInode::default() };
        Ok(self.files.create(directory, name.as_bytes(), &new)?.ino)
    }

    fn write(&mut self, file: u64, offset: u64, length: usize) -> anyhow::Result<()> {
        let bytes = self.bytes(length);
        Ok(self.files.write(file, offset, &bytes)?)
    }

    fn set_xattrs(&mut self, inode: u64, count: usize, length: usize) -> anyhow::Result<()> {
        (0..count).try_for_each(|number| {
            let name = format!("x{length}-{number}");
            let value = self.bytes(length);
            Ok(self.files.set_xattr(inode, Namespace::User, name.as_bytes(), &value, SetXattrMode::Create)?)
        })
    }

    fn fill(&mut self, root: u64, name: &str) -> anyhow::Result<()> {
        let block = self.block_bytes;
        let top = self.create(root, name, FileType::Directory, b"")?;
        let mut directory = top;
        for depth in 0..4 {
            directory = self.create(directory, &format!("level{depth}"), FileType::Directory, b"")?;
            for (number, length) in [0, 100, 3 * block + 5].into_iter().enumerate() {
                let file = self.create(directory, &format!("file{number}"), FileType::Regular, b"")?;
                self.write(file, 0, length)?;
                self.set_xattrs(file, number, 20)?;
            }
        }
        let sparse = self.create(top, "sparse", FileType::Regular, b"")?;
        [0, 3 << 20, 5 << 20, 3 << 30]
            .into_iter()
            .try_for_each(|offset| self.write(sparse, offset, 2 * block))?;
        self.files.link(sparse, directory, b"second name")?;
        let long = self.create(top, "long", FileType::Regular, b"")?;
        self.write(long, 0, 70 * block)?;
        self.set_xattrs(long, 3, block / 2)?;
        self.set_xattrs(long, 1, 2 * block)?;
        self.set_xattrs(top, 2, 30)?;
        self.create(top, "link", FileType::Symlink, b"level0/file1")?;
        self.create(top, "fifo", FileType::Fifo, b"")?;
        self.fill_hashed(top)
    }

    /// With small blocks, its hash table outgrows the dinode. Removed entries and deleted inodes stay behind on the disk.
    fn fill_hashed(&mut self, top: u64) -> anyhow::Result<()> {
        let many = self.create(top, "many", FileType::Directory, b"")?;
        let name = |number: usize| format!("{number:0width$}", width = 1 + number * 7 % 120);
        for number in 0..110 {
            let kind = if number % 25 == 3 { FileType::Directory } else { FileType::Regular };
            let inode = self.create(many, &name(number), kind, b"")?;
            if kind == FileType::Regular {
                self.write(inode, 0, 40 + number % 4 / 3 * self.block_bytes)?;
            }
        }
        for number in (0..110).step_by(10) {
            let (inode, _) = self.files.unlink(many, name(number).as_bytes(), false)?;
            self.files.delete_unlinked(inode)?;
        }
        let old = name(1);
        let from = EntryName { dir: many, name: old.as_bytes() };
        let to = EntryName { dir: top, name: b"moved" };
        Ok(self.files.rename(from, to, RenameMode::Replace).map(drop)?)
    }
}

/// Creates `count` empty files, a thousand to a directory.
pub fn fill_with_empty_files(device: Box<dyn Device>, count: u64) -> anyhow::Result<()> {
    let fs = FileSystem::open(device, &Options::default())?;
    let create = |directory: u64, number: u64, kind: FileType| {
        let new = NewInode { mode: kind as u32 | 0o755, ..NewInode::default() };
        fs.request().create(directory, format!("name-{number}").as_bytes(), &new).map(|created| created.ino)
    };
    for first in (0..count).step_by(1000) {
        let directory = create(fs.root()?, first, FileType::Directory)?;
        (first..count.min(first + 1000))
            .try_for_each(|number| create(directory, number, FileType::Regular).map(drop))?;
    }
    Ok(fs.close()?)
}
