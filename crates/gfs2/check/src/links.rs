//! Makes entries and inodes agree, and gives every inode a path from the root.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry::{Occupied, Vacant};

use gfs2_format::Inum;
use gfs2_format::dinode::{FileType, Flags, Timestamp};
use gfs2_format::resource_group::BlockState;

use crate::census::Census;
use crate::directory::{self, DIRECTORY, Listing, Target};
use crate::draft::{Draft, Stage};
use crate::error::{Error, Result};
use crate::inode::{Inode, new_generation};
use crate::report::Report;
use crate::space::Space;
use crate::system::System;

const LOST_AND_FOUND: &str = "lost+found";

/// An entry, and the directory that has it.
struct Name {
    directory: Inum,
    name: Vec<u8>,
    target: Target,
}

/// One round of repairs to directories that are sound in themselves.
pub(crate) struct Links<'a> {
    draft: &'a Draft<'a>,
    report: &'a Report<'a>,
    space: &'a mut Space,
    system: &'a System,
    edited: BTreeMap<u64, Listing>,
    orphans: Vec<Target>,
}

impl<'a> Links<'a> {
    pub fn new(
        draft: &'a Draft<'a>,
        report: &'a Report<'a>,
        space: &'a mut Space,
        system: &'a System,
    ) -> Self {
        Self { draft, report, space, system, edited: BTreeMap::new(), orphans: Vec::new() }
    }

    /// Returns whether anything was wrong.
    pub fn repair(mut self, census: &Census, now: Timestamp) -> Result<bool> {
        let before = self.report.count();
        if census.ledger.is_balanced() {
            self.break_cycles(&census.directories)?;
        } else {
            for (addr, names) in self.suspects(census)? {
                self.resolve(addr, names)?;
            }
        }
        self.adopt_orphans(now)?;
        self.edited
            .into_values()
            .try_for_each(|listing| listing.write(self.draft, self.space, Stage::InPlace))?;
        Ok(self.report.count() > before)
    }

    fn inode(&self, addr: u64) -> Result<Option<Inode>> {
        if self.space.marked(addr) == Some(BlockState::Dinode) {
            Inode::read(self.draft, addr)
        } else {
            Ok(None)
        }
    }

    fn edit(&mut self, directory: u64) -> Result<&mut Listing> {
        Ok(match self.edited.entry(directory) {
            Occupied(edited) => edited.into_mut(),
            Vacant(new) => new.insert(Listing::read(
                self.draft,
                Inode::read(self.draft, directory)?.ok_or(Error::Endless)?,
            )?),
        })
    }

    /// The entries for each address at which the ledger suspects a fault.
    fn suspects(&self, census: &Census) -> Result<BTreeMap<u64, Vec<Name>>> {
        let inodes = census.ledger.suspects().flat_map(|range| {
            self.space.marked_as(BlockState::Dinode, range.start).take_while(move |addr| range.contains(addr))
        });
        let mut suspects = BTreeMap::from_iter(inodes.map(|addr| (addr, Vec::new())));
        for (addr, _) in &census.directories {
            self.report.progress("Checking the names", *addr, self.space.blocks().end)?;
            let Some(inode) = self.inode(*addr)? else { continue };
            directory::read(self.draft, &inode, &[], |entry| {
                let target = entry.target;
                let addr = entry.target.inum.addr.get();
                if census.ledger.is_suspect(addr) {
                    suspects.entry(addr).or_default().push(Name {
                        directory: inode.inum(),
                        name: entry.name.to_vec(),
                        target,
                    });
                }
            })?;
        }
        Ok(suspects)
    }

    fn report_entry(&self, name: &Name, text: &str) {
        self.report.inode(
            name.directory.addr.get(),
            format_args!("the entry `{}` {text}", name.name.escape_ascii()),
        );
    }

    fn remove(&mut self, name: &Name, why: &str) -> Result {
        self.report_entry(name, &format!("{why}; removing it"));
        self.edit(name.directory.addr.get()).map(|listing| listing.remove(&name.name))
    }

    fn resolve(&mut self, addr: u64, mut names: Vec<Name>) -> Result {
        let Some(mut inode) = self.inode(addr)? else {
            return names
                .iter()
                .try_for_each(|name| self.remove(name, &format!("names block {addr}, which is no inode")));
        };
        let right = Target::of(&inode);
        let is_directory = inode.dinode().is_directory();
        let parent =
            if is_directory { directory::read(self.draft, &inode, &[], |_| {})?.parent } else { None };
        names.sort_by_key(|name| (name.target.inum != right.inum, Some(name.directory) != parent));
        let mut kept: Vec<Name> = Vec::new();
        for name in names {
            // An entry with another generation stands in only for one that is missing.
            let belongs = match (name.target.inum == right.inum, is_directory) {
                _ if !self.system.allows_name(addr, name.directory.addr.get(), &name.name) => false,
                (true, false) => true,
                (false, false) => {
                    name.target.kind == right.kind && kept.len() < inode.dinode().nlink.get() as usize
                }
                (is_exact, true) => {
                    kept.is_empty()
                        && name.directory != right.inum
                        && (is_exact || Some(name.directory) == parent)
                }
            };
            if !belongs {
                self.remove(&name, &format!("is no name of inode {addr}"))?;
                continue;
            }
            if name.target != right {
                self.report_entry(&name, "has a wrong type or generation; correcting it");
                self.edit(name.directory.addr.get())?.set(&name.name, right);
            }
            kept.push(name);
        }
        if !is_directory {
            inode.correct("di_nlink", |dinode| &mut dinode.nlink, (kept.len().max(1) as u32).into());
            inode.save(self.draft, self.report)?;
        }
        match kept.first().map(|name| name.directory).or(self.system.is_top(addr).then_some(right.inum)) {
            None => self.abandon(&inode),
            Some(container) if is_directory && Some(container) != parent => {
                self.report.inode(
                    addr,
                    format_args!("`..` does not name its directory {}; correcting it", container.addr),
                );
                self.edit(addr)?.set_parent(container);
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn abandon(&mut self, inode: &Inode) {
        let dinode = inode.dinode();
        let is_replaced = inode.has_flag(Flags::SYSTEM) && !dinode.is_directory();
        if is_replaced || dinode.size == 0 && dinode.blocks == 1 {
            let what = if is_replaced { "a system file" } else { "an empty file" };
            self.report.inode(inode.addr(), format_args!("{what} has no name; freeing it"));
            self.space.release(inode.addr());
        } else {
            self.orphans.push(Target::of(inode));
        }
    }

    /// `directories` has each one's parent, which has an entry for it.
    fn break_cycles(&mut self, directories: &[(u64, u64)]) -> Result {
        // For each directory, the number of the first walk towards the root that has passed it.
        let mut walks: Vec<Option<u32>> = vec![None; directories.len()];
        for (start, walk) in (0..directories.len()).zip(0..) {
            let mut next = Some(start);
            while let Some(index) = next.filter(|index| walks[*index].is_none()) {
                walks[index] = Some(walk);
                let (addr, parent) = directories[index];
                next = directories
                    .binary_search_by_key(&parent, |(addr, _)| *addr)
                    .ok()
                    .filter(|_| parent != addr || !self.system.is_top(addr));
                if next.is_some_and(|next| walks[next] == Some(walk)) {
                    self.detach(addr, parent)?;
                }
            }
        }
        Ok(())
    }

    fn detach(&mut self, addr: u64, parent: u64) -> Result {
        let listing = self.edit(parent)?;
        let Some((name, target)) = listing.names().iter().find(|(_, target)| target.inum.addr == addr) else {
            return Ok(());
        };
        let name = Name { directory: listing.inum(), name: name.clone(), target: *target };
        self.orphans.push(name.target);
        self.remove(&name, "closes a cycle of directories")
    }

    fn adopt_orphans(&mut self, now: Timestamp) -> Result {
        if self.orphans.is_empty() {
            return Ok(());
        }
        let shelter = self.lost_and_found(now)?;
        for orphan in std::mem::take(&mut self.orphans) {
            let addr = orphan.inum.addr.get();
            let listing = self.edit(shelter.addr.get())?;
            let name = unused_name(listing, &format!("lost_{}_{addr}", type_name(orphan.kind)), |_| false);
            listing.set(name.as_bytes(), orphan);
            self.report.inode(addr, format_args!("it has no name; linking it as {LOST_AND_FOUND}/{name}"));
            if orphan.kind == DIRECTORY {
                self.edit(addr)?.set_parent(shelter);
            }
        }
        Ok(())
    }

    fn lost_and_found(&mut self, now: Timestamp) -> Result<Inum> {
        let root = self.system.root().addr.get();
        let listing = self.edit(root)?;
        let name = unused_name(listing, LOST_AND_FOUND, |target| target.kind == DIRECTORY);
        if let Some(existing) = listing.names().get(name.as_bytes()) {
            return Ok(existing.inum);
        }
        let inum = Inum::new(new_generation(now), self.space.allocate_inode()?);
        let inode = Inode::new(
            self.draft.geometry(),
            inum,
            FileType::Directory as u32 | 0o700,
            Flags::default(),
            now,
        );
        self.edit(root)?.set(name.as_bytes(), Target::of(&inode));
        // It must exist before the root names it.
        Listing::empty(inode, self.system.root()).write(self.draft, self.space, Stage::New).map(|()| inum)
    }
}

/// Returns `name`, or else the first of `name.1`, `name.2` and so on that is unused or `is_usable`.
fn unused_name(listing: &Listing, name: &str, is_usable: impl Fn(&Target) -> bool) -> String {
    let mut names =
        std::iter::once(name.to_owned()).chain((1_u64..).map(|number| format!("{name}.{number}")));
    names
        .find(|name| listing.names().get(name.as_bytes()).is_none_or(&is_usable))
        .expect("a directory is finite")
}

/// The word that gfs2-utils has for a type in the names of lost+found.
fn type_name(kind: u16) -> &'static str {
    match FileType::from_mode(u32::from(kind) << 12) {
        Some(FileType::Directory) => "dir",
        Some(FileType::Symlink) => "link",
        Some(FileType::BlockDevice) => "blkdev",
        Some(FileType::CharacterDevice) => "chrdev",
        Some(FileType::Fifo) => "fifo",
        Some(FileType::Socket) => "socket",
        Some(FileType::Regular) | None => "file",
    }
}
