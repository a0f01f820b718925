//! Gives the system inodes their names, and makes those that are missing.

use std::collections::BTreeMap;

use gfs2_format::dinode::{FileType, Flags, Timestamp};
use gfs2_format::quota::{InumRange, Quota, StatfsChange};
use gfs2_format::resource_group::{BlockState, RindexEntry};
use gfs2_format::{BlockKind, Inum};
use zerocopy::IntoBytes;

use super::role::{JOURNAL_BYTES, QUOTA_CHANGE_BYTES, QUOTA_FORMAT, RINDEX_FORMAT};
use super::{Role, System};
use crate::block_map::{self, BlockMap};
use crate::directory::{Listing, Target};
use crate::draft::{Draft, Stage};
use crate::error::{Error, Result};
use crate::inode::{Inode, new_generation};
use crate::report::Report;
use crate::space::Space;
use crate::{groups, journal};

/// The size of a new journal if no other tells it: a share of the file system, up to the default of `gfs2_jadd`.
const JOURNAL_SHARE: u64 = 128;
const JOURNAL_BYTES_DEFAULT: u64 = 128 << 20;

/// The kernel hangs on a journal with a page whose blocks are apart on the disk.
const PAGE_BYTES: u64 = 4096;

/// It works on the claims of the latest census.
pub(crate) struct Rebuilder<'a> {
    pub draft: &'a Draft<'a>,
    pub report: &'a Report<'a>,
    pub space: &'a mut Space,
    pub system: &'a mut System,
    pub now: Timestamp,
}

impl Rebuilder<'_> {
    /// Makes the missing directories, and leaves in them the names of the inodes that fit their roles. Returns whether
    /// anything was wrong.
    pub fn repair_directories(&mut self) -> Result<bool> {
        let before = self.report.count();
        self.system.roles().into_iter().try_for_each(|role| self.check(role))?;
        for role in Role::DIRECTORIES {
            if self.system.get(role).is_none() {
                let inode = self.new_inode(role)?;
                let parent = role.parent().and_then(|parent| self.system.get(parent)).unwrap_or(inode.inum());
                Listing::empty(inode, parent).write(self.draft, self.space, Stage::New)?;
            }
        }
        self.correct_names(true)?;
        Ok(self.report.count() > before)
    }

    /// Makes the missing files, once the blocks of those that they replace are free. Returns whether there were any.
    pub fn make_files(&mut self) -> Result<bool> {
        let missing = Vec::from_iter(self.system.required().filter(|role| self.system.get(*role).is_none()));
        missing.iter().try_for_each(|role| self.make_file(*role))?;
        self.correct_names(false).map(|()| !missing.is_empty())
    }

    fn groups(&self) -> Vec<RindexEntry> {
        self.space.claims().map(|(entry, _)| *entry).collect()
    }

    /// The census may have cleared pointers since the inode got its role.
    fn check(&mut self, role: Role) -> Result {
        let inode = self.system.read(self.draft, role)?;
        let inode = inode.filter(|inode| self.space.marked(inode.addr()) == Some(BlockState::Dinode));
        match inode {
            Some(mut inode) if role.fits(self.draft, &inode)? && self.is_usable(role, &inode)? => {
                let flags = if role.needs_system_flag() { Flags::SYSTEM } else { Flags::default() }
                    | inode.dinode().flags();
                inode.correct("di_flags", |dinode| &mut dinode.flags, flags.0.into());
                inode.save(self.draft, self.report)
            }
            _ => {
                self.system.inodes.remove(&role);
                Ok(())
            }
        }
    }

    /// What is asked of a file only after its content has been used.
    fn is_usable(&self, role: Role, inode: &Inode) -> Result<bool> {
        match role {
            Role::Rindex => self.is_right_index(inode),
            Role::Journal(_) if (self.draft.block_bytes() as u64) < PAGE_BYTES => {
                let map = BlockMap::read(
                    self.draft,
                    inode,
                    self.draft.geometry().blocks(inode.dinode().size.get()),
                )?;
                // Only a damaged pointer leaves a run of blocks and returns to it at once.
                Ok(!map.content.windows(3).any(|three| three[0] + 2 == three[2] && three[0] + 1 != three[1]))
            }
            _ => Ok(true),
        }
    }

    fn is_right_index(&self, rindex: &Inode) -> Result<bool> {
        let listed = groups::read_index(self.draft, rindex)?;
        let groups = self.groups();
        let is_same = listed.iter().zip(&groups).all(|(listed, group)| groups::is_same(listed, group));
        Ok(is_same && listed.len() == groups.len() && rindex.dinode().size == size_of_val(&groups[..]) as u64)
    }

    fn correct_names(&mut self, is_reported: bool) -> Result {
        for directory in [Role::Master, Role::Jindex, Role::PerNode] {
            let mut wanted = BTreeMap::new();
            for role in self.system.roles().into_iter().filter(|role| role.parent() == Some(directory)) {
                wanted.extend(
                    self.system
                        .read(self.draft, role)?
                        .map(|it| (role.to_string().into_bytes(), Target::of(&it))),
                );
            }
            let mut listing =
                Listing::read(self.draft, self.system.read(self.draft, directory)?.ok_or(Error::Endless)?)?;
            // `gfs2_jadd` prepares files in the master directory. In the others, nodes count the entries.
            let is_reserved = |name: &&Vec<u8>| {
                directory != Role::Master
                    || Role::SHARED_FILES.iter().any(|role| role.to_string().as_bytes() == *name)
            };
            let names = listing.names().keys().filter(is_reserved).filter(|name| !wanted.contains_key(*name));
            let mut changes = Vec::from_iter(names.map(|name| (name.clone(), None)));
            wanted.retain(|name, target| listing.names().get(name) != Some(target));
            changes.extend(wanted.into_iter().map(|(name, target)| (name, Some(target))));
            for (name, target) in &changes {
                match target {
                    Some(target) => listing.set(name, *target),
                    None => listing.remove(name),
                }
                if is_reported {
                    let repair = if target.is_some() {
                        "is missing or wrong; setting it"
                    } else {
                        "names no valid system file; removing it"
                    };
                    self.report
                        .damage(format_args!("{directory}: the entry `{}` {repair}", name.escape_ascii()));
                }
            }
            if !changes.is_empty() {
                listing.write(self.draft, self.space, Stage::InPlace)?;
            }
        }
        Ok(())
    }

    fn new_inode(&mut self, role: Role) -> Result<Inode> {
        let loss = match role {
            Role::Quota => ". Set the limits again, and run `lockstep gfs2 quota check --repair`",
            Role::QuotaChange(_) => ". If quotas are in use, run `lockstep gfs2 quota check --repair`",
            Role::Journal(_) => ". Changes that were only in it are lost, unless it was replayed above",
            _ => "",
        };
        self.report.damage(format_args!("{role}: it is missing or damaged; making a new one{loss}"));
        let (kind, permissions, flags) = match role {
            Role::Root => (FileType::Directory, 0o755, Flags::default()),
            Role::Master | Role::Jindex | Role::PerNode => (FileType::Directory, 0o700, Flags::SYSTEM),
            Role::Journal(_) | Role::QuotaChange(_) => (FileType::Regular, 0o600, Flags::SYSTEM),
            _ => (FileType::Regular, 0o600, Flags::SYSTEM | Flags::JDATA),
        };
        let inum = Inum::new(new_generation(self.now), self.space.allocate_inode()?);
        self.system.inodes.insert(role, inum);
        Ok(Inode::new(self.draft.geometry(), inum, kind as u32 | permissions, flags, self.now))
    }

    fn make_file(&mut self, role: Role) -> Result {
        let mut inode = self.new_inode(role)?;
        let draft = self.draft;
        let addr = inode.addr();
        match role {
            Role::Inum => self.store(&mut inode, &new_generation(self.now).to_be_bytes()),
            Role::InumRange(_) => self.store(&mut inode, InumRange::default().as_bytes()),
            Role::Rindex => {
                inode.dinode_mut().payload_format.set(RINDEX_FORMAT);
                self.store(&mut inode, self.groups().as_bytes())
            }
            Role::Quota => {
                inode.dinode_mut().payload_format.set(QUOTA_FORMAT);
                self.store(&mut inode, &[0; 2 * size_of::<Quota>()])
            }
            Role::QuotaChange(_) => self.store_blocks(&mut inode, *QUOTA_CHANGE_BYTES.start(), |_, _| {
                BlockKind::QuotaChange.header(0).as_bytes().to_vec()
            }),
            Role::Journal(_) => {
                let share = (draft.offset(self.space.blocks().end) / JOURNAL_SHARE).next_multiple_of(1 << 20);
                let bytes = self
                    .system
                    .journal_bytes
                    .unwrap_or(share.clamp(*JOURNAL_BYTES.start(), JOURNAL_BYTES_DEFAULT));
                // The markers in `statfs` must not match its sequence numbers.
                let base = new_generation(self.now);
                self.store_blocks(&mut inode, bytes.next_multiple_of(1 << 20), |index, at| {
                    journal::clean_block(draft, addr, base, index, at)
                })
            }
            _ => self.store(&mut inode, StatfsChange::default().as_bytes()),
        }?;
        inode.write(draft, Stage::New)
    }

    fn store(&mut self, inode: &mut Inode, content: &[u8]) -> Result {
        let Some(inside) = inode.body_mut().get_mut(..content.len()) else {
            let blocks = Vec::from_iter(content.chunks(self.draft.block_bytes()));
            return self
                .store_blocks(inode, content.len() as u64, |index, _| blocks[index as usize].to_vec());
        };
        inside.copy_from_slice(content);
        inode.dinode_mut().size.set(content.len() as u64);
        Ok(())
    }

    fn store_blocks(
        &mut self,
        inode: &mut Inode,
        bytes: u64,
        content: impl FnMut(u64, u64) -> Vec<u8>,
    ) -> Result {
        inode.dinode_mut().size.set(bytes);
        let geometry = self.draft.geometry();
        let addresses = self.space.allocate_runs(geometry.blocks(bytes), geometry.blocks(PAGE_BYTES))?;
        block_map::build(self.draft, self.space, inode, &addresses, content)
    }
}
