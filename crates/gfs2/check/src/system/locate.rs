//! Finds the system inodes by their names, and by their content where a name is lost.

use std::collections::BTreeMap;

use gfs2_format::dinode::Flags;
use gfs2_format::resource_group::BlockState;
use gfs2_format::{Inum, Superblock};

use super::role::JOURNAL_BYTES;
use super::{Role, System};
use crate::bitmaps::{self, Bitmap};
use crate::draft::Draft;
use crate::error::{Error, Result};
use crate::inode::Inode;
use crate::report::Report;
use crate::{directory, groups};

/// More than any cluster has. It bounds the files that are made for a damaged directory.
const JOURNALS_MAX: u32 = 1024;

impl System {
    pub fn locate(draft: &Draft<'_>, report: &Report<'_>, superblock: &Superblock) -> Result<Self> {
        let system = Self {
            inodes: BTreeMap::new(),
            journals: 1,
            journal_bytes: None,
            holed_journals: BTreeMap::new(),
        };
        let mut locator = Locator { draft, report, system, shown: None };
        locator.find_top(Role::Master, superblock.master_dir)?;
        let mut names = locator.names(Role::Master)?;
        // The search for the others needs the resource groups.
        let files = [Role::Rindex, Role::Jindex, Role::PerNode, Role::Quota, Role::Inum, Role::Statfs];
        files.into_iter().try_for_each(|role| locator.find(role, &names))?;
        locator.find_top(Role::Root, superblock.root_dir)?;
        names = locator.names(Role::Jindex)?;
        names.append(&mut locator.names(Role::PerNode)?);
        let has_any = |jid: &u32| {
            Role::of_node(*jid).iter().any(|role| names.contains_key(role.to_string().as_bytes()))
        };
        locator.system.journals = (1..JOURNALS_MAX).take_while(has_any).count() as u32 + 1;
        let roles = Vec::from_iter(locator.system.journal_ids().flat_map(Role::of_node));
        // A journal that has kept its name must not be taken for one that has lost it.
        roles.iter().try_for_each(|role| locator.take_named(*role, &names))?;
        roles.iter().try_for_each(|role| locator.take_shown(*role))?;
        Ok(locator.system)
    }
}

type Names = BTreeMap<Vec<u8>, Inum>;

struct Locator<'a> {
    draft: &'a Draft<'a>,
    report: &'a Report<'a>,
    system: System,
    /// The inodes whose content shows a role, once they have been searched for.
    shown: Option<Vec<(Role, Inum)>>,
}

impl Locator<'_> {
    fn names(&self, role: Role) -> Result<Names> {
        let mut names = Names::new();
        if let Some(inode) = self.system.read(self.draft, role)? {
            directory::read(self.draft, &inode, &[], |entry| {
                _ = names.insert(entry.name.to_vec(), entry.target.inum)
            })?;
        }
        Ok(names)
    }

    /// Gives a role to an inode, unless either is taken or they do not fit.
    fn take(&mut self, role: Role, inode: &Inode) -> Result {
        if let (Role::Journal(_), size) = (role, inode.dinode().size.get())
            && JOURNAL_BYTES.contains(&size)
        {
            self.system.journal_bytes.get_or_insert(size);
        }
        if self.system.get(role).is_none()
            && self.system.role_of(inode.addr()).is_none()
            && role.fits(self.draft, inode)?
        {
            self.system.inodes.insert(role, inode.inum());
        }
        Ok(())
    }

    /// The kernel ignores the generations in the superblock.
    fn find_top(&mut self, role: Role, stated: Inum) -> Result {
        let inode = Inode::read(self.draft, stated.addr.get())?
            .map_or_else(|| Inode::named(self.draft, stated), |it| Ok(Some(it)))?;
        let Some(inode) = inode else { return self.take_shown(role) };
        if Role::shown_by(self.draft, &inode)? != Some(role) {
            self.take_shown(role)?;
        }
        if self.system.get(role).is_none() && inode.inum() == stated
            || Role::shown_by(self.draft, &inode)? == Some(role)
        {
            self.take(role, &inode)?;
        }
        Ok(())
    }

    fn find(&mut self, role: Role, names: &Names) -> Result {
        self.take_named(role, names).and_then(|()| self.take_shown(role))
    }

    /// A damaged entry can name a user's file, which a repair must not overwrite.
    fn take_named(&mut self, role: Role, names: &Names) -> Result {
        let named = names
            .get(role.to_string().as_bytes())
            .map_or(Ok(None), |inum| Inode::named(self.draft, *inum))?;
        let Some(inode) = named else { return Ok(()) };
        let is_credible = !role.needs_system_flag()
            || inode.has_flag(Flags::SYSTEM)
            || Role::DIRECTORIES.contains(&role)
            || Role::shown_by(self.draft, &inode)? == Some(shown_as(role));
        if !is_credible {
            return Ok(());
        }
        self.take(role, &inode)?;
        if let Role::Journal(jid) = role
            && self.system.role_of(inode.addr()).is_none()
            && JOURNAL_BYTES.contains(&inode.dinode().size.get())
        {
            self.system.holed_journals.insert(jid, inode.inum());
        }
        Ok(())
    }

    fn take_shown(&mut self, role: Role) -> Result {
        let can_show = matches!(role, Role::Rindex | Role::Quota | Role::Journal(_))
            || Role::DIRECTORIES.contains(&role);
        if self.system.get(role).is_some() || !can_show {
            return Ok(());
        }
        let shown = self.shown.take().map_or_else(|| self.search(), Ok)?;
        for (_, inum) in shown.iter().filter(|(shown, _)| *shown == shown_as(role)) {
            Inode::named(self.draft, *inum)?.map_or(Ok(()), |inode| self.take(role, &inode))?;
        }
        self.shown = Some(shown);
        Ok(())
    }

    /// Reads the inodes that the bitmaps mark, and every block of a resource group whose bitmap is damaged.
    fn search(&self) -> Result<Vec<(Role, Inum)>> {
        let rindex = self.system.read(self.draft, Role::Rindex)?;
        let index = rindex.map_or(Ok(Vec::new()), |rindex| groups::read_index(self.draft, &rindex))?;
        let groups =
            match groups::locate(self.draft, self.report, &index, self.system.total_blocks(self.draft)?) {
                Err(Error::NoGroups) => Vec::new(),
                groups => groups?,
            };
        let mut shown = Vec::new();
        for group in groups {
            let is_damaged = Bitmap::read(self.draft, &group)?.is_damaged();
            let space = bitmaps::read(self.draft, &[group])?;
            for addr in
                space.blocks().filter(|addr| is_damaged || space.marked(*addr) == Some(BlockState::Dinode))
            {
                self.report.progress("Searching for the system files", addr, self.draft.blocks().end)?;
                let inode = Inode::read(self.draft, addr)?;
                if let Some(inode) =
                    inode.filter(|it| it.has_flag(Flags::SYSTEM) || it.dinode().is_directory())
                {
                    shown.extend(Role::shown_by(self.draft, &inode)?.map(|role| (role, inode.inum())));
                }
            }
        }
        Ok(shown)
    }
}

const fn shown_as(role: Role) -> Role {
    if matches!(role, Role::Journal(_)) { Role::Journal(0) } else { role }
}
