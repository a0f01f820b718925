//! Which inode has each role: the root directory, and the system files below the master directory.

mod locate;
mod rebuild;
mod role;

use std::collections::BTreeMap;

use gfs2_format::Inum;

use crate::draft::Draft;
use crate::error::Result;
use crate::inode::Inode;
use crate::statfs;
pub(crate) use rebuild::Rebuilder;
pub(crate) use role::Role;

/// *Invariant:* no inode has two roles.
pub(crate) struct System {
    inodes: BTreeMap<Role, Inum>,
    journals: u32,
    /// The size of the journals, if any has told it.
    journal_bytes: Option<u64>,
    /// The journals that get no role because their block maps have holes, by ID. They may still hold changes.
    holed_journals: BTreeMap<u32, Inum>,
}

impl System {
    pub fn get(&self, role: Role) -> Option<Inum> {
        self.inodes.get(&role).copied()
    }

    /// The root directory, once [`Rebuilder::repair_directories`] has run.
    pub fn root(&self) -> Inum {
        self.get(Role::Root).unwrap_or_default()
    }

    pub fn read(&self, draft: &Draft<'_>, role: Role) -> Result<Option<Inode>> {
        self.get(role).map_or(Ok(None), |inum| Inode::named(draft, inum))
    }

    pub fn read_holed_journal(&self, draft: &Draft<'_>, jid: u32) -> Result<Option<Inode>> {
        self.holed_journals.get(&jid).map_or(Ok(None), |inum| Inode::named(draft, *inum))
    }

    /// The size of the file system according to its `statfs` file, if that has been found.
    pub fn total_blocks(&self, draft: &Draft<'_>) -> Result<Option<u64>> {
        Ok(self.read(draft, Role::Statfs)?.and_then(|file| statfs::total_blocks(&file)))
    }

    /// The roles that have an inode.
    pub fn roles(&self) -> Vec<Role> {
        self.inodes.keys().copied().collect()
    }

    pub fn journal_ids(&self) -> std::ops::Range<u32> {
        0..self.journals
    }

    /// All roles that need an inode.
    fn required(&self) -> impl Iterator<Item = Role> {
        Role::DIRECTORIES
            .into_iter()
            .chain(Role::SHARED_FILES)
            .chain(self.journal_ids().flat_map(Role::of_node))
    }

    pub fn is_complete(&self) -> bool {
        self.required().all(|role| self.inodes.contains_key(&role))
    }

    /// The directories that no entry names.
    pub fn tops(&self) -> impl Iterator<Item = Inum> {
        [Role::Root, Role::Master].into_iter().filter_map(|role| self.get(role))
    }

    pub fn is_top(&self, addr: u64) -> bool {
        self.tops().any(|top| top.addr == addr)
    }

    fn role_of(&self, addr: u64) -> Option<Role> {
        self.inodes.iter().find(|(_, inum)| inum.addr == addr).map(|(role, _)| *role)
    }

    /// An inode with a role has only that role's name.
    pub fn allows_name(&self, addr: u64, directory: u64, name: &[u8]) -> bool {
        self.role_of(addr).is_none_or(|role| {
            let parent = role.parent().and_then(|parent| self.get(parent));
            parent.is_some_and(|parent| parent.addr == directory) && name == role.to_string().as_bytes()
        })
    }
}
