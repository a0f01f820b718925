//! Determines the role of any block address from the resource group index, the bitmaps and the journals.

use gfs2_format::resource_group::{BlockState, RindexEntry, state};
use gfs2_format::{BlockKind, SUPERBLOCK_OFFSET};

use gfs2_reader::{Inode, ReadError, Reader};

/// The path and dinode address of a GFS2 system file or directory, such as `rindex` or a journal.
#[derive(Clone, Debug)]
pub struct SystemFile {
    /// The path relative to the master directory.
    pub path: String,
    /// The block address of the system file's dinode.
    pub addr: u64,
}

/// The resource groups and system files of a file system. Damaged ones are omitted.
pub struct DiskMap<'a> {
    pub reader: Reader<'a>,
    /// The valid `rindex` entries, sorted by address.
    pub groups: Vec<RindexEntry>,
    /// The master and root directories, and all system files.
    pub system_files: Vec<SystemFile>,
}

/// The role of a block address in the file system's layout.
#[derive(Clone, Debug)]
pub enum BlockRole {
    /// The block is at the superblock's fixed position on the device.
    Superblock,
    /// A resource group's header (part 0) or one of its further bitmap blocks.
    RgrpHeader(RindexEntry, u32),
    /// A block of a journal, with the journal's path and the block's number in it.
    Journal(String, u32),
    /// An allocatable block, with its bitmap state, or `None` if the bitmap is damaged.
    Block(RindexEntry, Option<BlockState>),
    /// A block outside all resource groups.
    Unused,
}

impl<'a> DiskMap<'a> {
    /// Reads the system directories and `rindex`, skipping whatever is damaged.
    pub fn new(reader: Reader<'a>) -> Self {
        let mut map = Self { reader, groups: Vec::new(), system_files: Vec::new() };
        map.system_files = map.find_system_files().unwrap_or_default();
        map.groups = map.read_groups().unwrap_or_default();
        map
    }

    fn find_system_files(&self) -> Result<Vec<SystemFile>, ReadError> {
        let superblock = &self.reader.superblock;
        let named = |path: &str, addr| SystemFile { path: path.to_owned(), addr };
        let mut found = vec![
            named("master", superblock.master_dir.addr.get()),
            named("root", superblock.root_dir.addr.get()),
        ];
        for (name, inum) in self.reader.names(&self.reader.inode(superblock.master_dir.addr.get())?)? {
            if matches!(&*name, "." | "..") {
                continue;
            }
            found.push(named(&name, inum.addr.get()));
            // Skip the files below a damaged directory.
            let Ok(directory) = self.reader.inode(inum.addr.get()) else { continue };
            if directory.dinode.is_directory() {
                let names = self.reader.names(&directory).unwrap_or_default();
                let names = names.into_iter().filter(|(name, _)| !matches!(&**name, "." | ".."));
                found.extend(names.map(|(file, inum)| named(&format!("{name}/{file}"), inum.addr.get())));
            }
        }
        Ok(found)
    }

    fn read_groups(&self) -> Result<Vec<RindexEntry>, ReadError> {
        let geometry = &self.reader.geometry;
        let blocks = self.reader.device_blocks();
        let mut groups = self.reader.resource_groups(&self.reader.system_file("rindex")?)?;
        groups.retain(|entry| entry.check(geometry, blocks).is_ok());
        groups.sort_by_key(|entry| entry.addr.get());
        Ok(groups)
    }

    /// Returns the system file whose dinode is at `addr`, if any.
    pub fn system_file(&self, addr: u64) -> Option<&SystemFile> {
        self.system_files.iter().find(|file| file.addr == addr)
    }

    /// Iterates over the journals, each with the result of reading its inode.
    pub fn journals(&self) -> impl Iterator<Item = (&SystemFile, Result<Inode, ReadError>)> {
        let is_journal = |file: &&SystemFile| file.path.starts_with("jindex/");
        self.system_files.iter().filter(is_journal).map(|file| (file, self.reader.inode(file.addr)))
    }

    pub fn role(&self, addr: u64) -> BlockRole {
        if addr == SUPERBLOCK_OFFSET >> self.reader.geometry.block.shift() {
            return BlockRole::Superblock;
        }
        let after = self.groups.partition_point(|group| group.addr <= addr);
        let Some(group) = self.groups[..after].last().filter(|group| addr < group.end()) else {
            return BlockRole::Unused;
        };
        if !group.contains(addr) {
            return BlockRole::RgrpHeader(*group, (addr - group.addr.get()) as u32);
        }
        for (file, journal) in self.journals() {
            let blocks = journal.and_then(|journal| self.reader.content_blocks(&journal)).unwrap_or_default();
            if let Some((at, _)) = blocks.iter().find(|(_, block)| *block == addr) {
                return BlockRole::Journal(file.path.clone(), *at as u32);
            }
        }
        BlockRole::Block(*group, self.state(group, addr))
    }

    /// Returns whether `addr` is an allocatable block of some resource group.
    pub fn is_allocatable(&self, addr: u64) -> bool {
        let after = self.groups.partition_point(|group| group.addr <= addr);
        self.groups[..after].last().is_some_and(|group| group.contains(addr))
    }

    fn state(&self, group: &RindexEntry, addr: u64) -> Option<BlockState> {
        let (part, pair) = group.position(addr, &self.reader.geometry);
        let kind = if part == 0 { BlockKind::ResourceGroup } else { BlockKind::ResourceBitmap };
        let bytes = self.reader.block(group.addr.get() + u64::from(part)).ok()?;
        kind.check(&bytes).ok()?;
        let (_, bitmap) = group.bitmap_part(part, &self.reader.geometry);
        Some(state(&bytes[bitmap], pair))
    }
}

impl BlockRole {
    /// The type of GFS2 metadata that a block with this role must contain, or `None` if any content is
    /// possible.
    pub fn kind(&self) -> Option<BlockKind> {
        match self {
            Self::Superblock => Some(BlockKind::Superblock),
            Self::RgrpHeader(_, 0) => Some(BlockKind::ResourceGroup),
            Self::RgrpHeader(..) => Some(BlockKind::ResourceBitmap),
            Self::Block(_, Some(BlockState::Dinode | BlockState::Unlinked)) => Some(BlockKind::Dinode),
            _ => None,
        }
    }

    /// Describes the block's role in the file system, for the `place` field that `lockstep gfs2 show` prints.
    pub fn describe(&self) -> String {
        let of = |group: &RindexEntry| format!("resource group at {}", group.addr);
        match self {
            Self::Superblock => "the superblock's".to_owned(),
            Self::RgrpHeader(group, 0) => format!("{}: its header", of(group)),
            Self::RgrpHeader(group, part) => format!("{}: bitmap, part {part}", of(group)),
            Self::Journal(journal, at) => format!("{journal}, block {at} of it"),
            Self::Block(group, state) => {
                let state = match state {
                    Some(BlockState::Free) => "free",
                    Some(BlockState::Used) => "in use",
                    Some(BlockState::Unlinked) => "an inode without a name",
                    Some(BlockState::Dinode) => "an inode",
                    None => "its bitmap is damaged",
                };
                format!("{}: {state}", of(group))
            }
            Self::Unused => "outside of resource groups".to_owned(),
        }
    }
}
