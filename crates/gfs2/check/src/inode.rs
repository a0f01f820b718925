//! Recognizes a dinode, and corrects the fields on which everything else about it depends.

use gfs2_format::dinode::{DINODE_BYTES, Dinode, FileType, Flags, MODE_TYPE, Timestamp};
use gfs2_format::directory::Dirent;
use gfs2_format::{BlockKind, Geometry, Inum};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::draft::{Draft, Stage};
use crate::error::Result;
use crate::report::Report;

/// A dinode block whose type, height and size agree.
#[derive(Clone)]
pub(crate) struct Inode<B = Vec<u8>> {
    block: B,
    corrections: Vec<String>,
}

fn fields(block: &[u8]) -> &Dinode {
    Dinode::from_block(block).expect("a dinode fits into the smallest block")
}

impl Inode {
    pub fn new(geometry: &Geometry, inum: Inum, mode: u32, flags: Flags, time: Timestamp) -> Self {
        let mut dinode = Dinode { header: BlockKind::Dinode.header(0), num: inum, ..Dinode::new_zeroed() };
        dinode.mode = mode.into();
        dinode.flags = flags.0.into();
        dinode.nlink = 1.into();
        dinode.blocks = 1.into();
        dinode.goal_meta = inum.addr;
        dinode.goal_data = inum.addr;
        dinode.generation = inum.formal_ino;
        dinode.set_atime(time);
        dinode.set_mtime(time);
        dinode.set_ctime(time);
        let mut block = dinode.as_bytes().to_vec();
        block.resize(geometry.block.bytes(), 0);
        Self { block, corrections: Vec::new() }
    }

    /// Reads a block that the bitmap, or an earlier look, has shown to be an inode.
    pub fn read(draft: &Draft<'_>, addr: u64) -> Result<Option<Self>> {
        Ok(Self::recognize(draft.read(addr)?, addr, draft.geometry()))
    }

    /// Reads the inode that an entry names, without the bitmap's word for it. The entry makes up for a wrong address in
    /// the inode, unless that is the copy of another.
    pub fn named(draft: &Draft<'_>, inum: Inum) -> Result<Option<Self>> {
        let addr = inum.addr.get();
        let mut block = draft.read(inum.addr.get())?;
        let stated = fields(&block).num;
        if stated.addr == addr {
            return Ok(Self::recognize(block, addr, draft.geometry()).filter(|_| stated == inum));
        }
        if BlockKind::of(&block) != Some(BlockKind::Dinode) {
            return Ok(None);
        }
        // Generations are not unique, so a damaged address can lead to an inode with the same one.
        let other = draft.read(stated.addr.get())?;
        if fields(&other).num == stated && (stated.formal_ino != inum.formal_ino || other == block) {
            return Ok(None);
        }
        Dinode::mut_from_prefix(&mut block).expect("it has been read above").0.num = inum;
        let mut inode = Self::recognize(block, addr, draft.geometry());
        inode.iter_mut().for_each(|inode| inode.corrections.push(wrong("di_num.no_addr", stated.addr, addr)));
        Ok(inode)
    }

    /// Reads an inode with a wrong address for which only the bitmap speaks, unless it may be the copy of another.
    pub fn misplaced(draft: &Draft<'_>, addr: u64) -> Result<Option<Self>> {
        let stated = fields(&draft.read(addr)?).num;
        if fields(&draft.read(stated.addr.get())?).num == stated {
            return Ok(None);
        }
        Self::named(draft, Inum::new(stated.formal_ino.get(), addr))
    }
}

fn wrong(field: &str, found: impl std::fmt::Display, right: impl std::fmt::Display) -> String {
    format!("{field} is {found}; setting it to {right}")
}

impl<B: AsRef<[u8]> + AsMut<[u8]>> Inode<B> {
    /// Takes a block for an inode if it records its own address, and has either a dinode's header or a valid type.
    pub fn recognize(block: B, addr: u64, geometry: &Geometry) -> Option<Self> {
        let has_header = BlockKind::of(block.as_ref()) == Some(BlockKind::Dinode);
        let dinode = fields(block.as_ref());
        if addr == 0 || dinode.num.addr != addr || !has_header && dinode.file_type().is_none() {
            return None;
        }
        let mut inode = Self { block, corrections: Vec::new() };
        if !has_header {
            inode.dinode_mut().header = BlockKind::Dinode.header(0);
            inode.corrections.push("the header is damaged; restoring it".to_owned());
        }
        if inode.inum().formal_ino == 0 {
            inode.correct("di_num.no_formal_ino", |dinode| &mut dinode.num.formal_ino, addr.into());
        }
        if inode.dinode().nlink == 0 {
            inode.correct("di_nlink", |dinode| &mut dinode.nlink, 1.into());
        }
        inode.correct_type(geometry);
        if !inode.dinode().is_directory() {
            inode.correct_shape(geometry);
        }
        Some(inode)
    }

    /// Only a directory counts entries, and no user can set that field. Only a regular file has contents that are not the
    /// target of a link.
    fn correct_type(&mut self, geometry: &Geometry) {
        let dinode = *self.dinode();
        let starts_with_dot =
            Dirent::ref_from_prefix(self.body()).is_ok_and(|(first, _)| first.inum == dinode.num);
        let has_entries = dinode.entries != 0;
        let is_like_directory = dinode.flags().contains(Flags::EXHASH) || starts_with_dot;
        // With a wrong size or height, a link still has no block of data.
        let is_like_target = || {
            let has_data_blocks = dinode.height != 0 && dinode.blocks > 1 + u64::from(dinode.eattr != 0);
            !has_data_blocks || dinode.size <= geometry.stuffed_bytes_max as u64
        };
        let kind =
            match dinode.file_type() {
                _ if has_entries && is_like_directory => FileType::Directory,
                Some(FileType::Directory) if !has_entries && !is_like_directory => FileType::Regular,
                Some(FileType::Symlink) if !is_like_target() => FileType::Regular,
                Some(
                    FileType::Fifo | FileType::Socket | FileType::CharacterDevice | FileType::BlockDevice,
                ) if dinode.size != 0 && self.body().iter().any(|byte| *byte != 0) => FileType::Regular,
                stated => stated.unwrap_or(FileType::Regular),
            };
        self.correct(
            "di_mode",
            |dinode| &mut dinode.mode,
            (dinode.mode.get() & !MODE_TYPE | kind as u32).into(),
        );
    }

    fn correct_shape(&mut self, geometry: &Geometry) {
        let dinode = *self.dinode();
        let height = usize::from(dinode.height.get());
        let size = dinode.size.get();
        let fits_inside = size <= geometry.stuffed_bytes_max as u64;
        let has_content_blocks = dinode.blocks > 1 + u64::from(dinode.eattr != 0);
        if height >= geometry.height_bytes.len() || height == 0 && !fits_inside {
            let height = if has_content_blocks && !fits_inside { geometry.height_for(size) } else { 0 };
            self.correct("di_height", |dinode| &mut dinode.height, height.into());
        }
        let height = usize::from(self.dinode().height.get());
        if height == 0 && !fits_inside || i64::try_from(size).is_err() {
            let size = geometry.height_bytes[height].min(i64::MAX as u64);
            self.correct("di_size", |dinode| &mut dinode.size, size.into());
        }
        self.correct("di_flags", |dinode| &mut dinode.flags, dinode.flags().without(Flags::EXHASH).0.into());
        self.correct("di_depth", |dinode| &mut dinode.depth, 0.into());
    }

    /// Sets a field, and notes a correction if that changes it.
    pub fn correct<T: Copy + PartialEq + std::fmt::Display>(
        &mut self,
        name: &str,
        field: impl FnOnce(&mut Dinode) -> &mut T,
        right: T,
    ) {
        let found = std::mem::replace(field(self.dinode_mut()), right);
        if found != right {
            self.corrections.push(wrong(name, found, right));
        }
    }

    /// Notes a change that the caller has made to the block.
    pub fn note(&mut self, correction: String) {
        self.corrections.push(correction);
    }

    pub fn dinode(&self) -> &Dinode {
        fields(self.block.as_ref())
    }

    pub fn dinode_mut(&mut self) -> &mut Dinode {
        Dinode::mut_from_prefix(self.block.as_mut()).expect("a dinode fits into the smallest block").0
    }

    pub fn inum(&self) -> Inum {
        self.dinode().num
    }

    pub fn addr(&self) -> u64 {
        self.inum().addr.get()
    }

    /// The type as a directory entry records it.
    pub fn kind(&self) -> u16 {
        self.dinode().file_type().map_or(0, FileType::dirent_kind)
    }

    pub fn has_flag(&self, flag: Flags) -> bool {
        self.dinode().flags().contains(flag)
    }

    /// What follows the fields: data, pointers or entries.
    pub fn body(&self) -> &[u8] {
        &self.block.as_ref()[DINODE_BYTES..]
    }

    pub fn body_mut(&mut self) -> &mut [u8] {
        &mut self.block.as_mut()[DINODE_BYTES..]
    }

    pub fn write(&self, draft: &Draft<'_>, stage: Stage) -> Result {
        draft.write(stage, self.addr(), self.block.as_ref())
    }

    /// Reports and writes the corrections, if there are any.
    pub fn save(&mut self, draft: &Draft<'_>, report: &Report<'_>) -> Result {
        if self.corrections.is_empty() {
            return Ok(());
        }
        std::mem::take(&mut self.corrections).iter().for_each(|text| report.inode(self.addr(), text));
        self.write(draft, Stage::InPlace)
    }
}

/// A generation that no earlier inode is likely to have had, because a resource group counts them from zero.
pub(crate) fn new_generation(now: Timestamp) -> u64 {
    now.s.unsigned_abs().max(1)
}
