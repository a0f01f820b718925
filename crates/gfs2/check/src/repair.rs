//! The order of a check: the superblock, the journals, rounds of census and repair, and then the counts.

use std::collections::HashSet;

use std::collections::HashMap;

use block::Device;
use gfs2_format::dinode::Timestamp;
use gfs2_format::resource_group::RindexEntry;
use gfs2_format::{Inum, Superblock};

use crate::bitmaps::Bitmap;
use crate::census::{self, Census};
use crate::directory::Listing;
use crate::discovery::{self, Strays};
use crate::draft::{Draft, Stage};
use crate::error::{Error, Result};
use crate::inode::{Inode, new_generation};
use crate::journal::{self, Ending};
use crate::links::Links;
use crate::plan::Plan;
use crate::report::{Observer, Report};
use crate::shared_blocks::{Copier, reserve_below};
use crate::space::Space;
use crate::system::{Rebuilder, Role, System};
use crate::{bitmaps, groups, statfs, superblock};

/// Each kind of repair takes a round, and the copy of a shared block map one for each of its levels.
const ROUNDS_MAX: usize = 40;

/// Whether the superblock, the system files, the journals and the resource groups' headers need nothing.
///
/// # Errors
/// If the device cannot be read, or has no file system that can be checked.
pub fn is_clean(device: &dyn Device, observer: &dyn Observer) -> Result<bool> {
    let report = Report::new(observer);
    let superblock = superblock::read(device, &report)?;
    let draft = Draft::new(device, superblock.block_size());
    let system = System::locate(&draft, &report, &superblock)?;
    recover(&draft, &report, &system)?;
    report_moved_tops(&report, &superblock, &system);
    if report.count() > 0 || !system.is_complete() {
        return Ok(false);
    }
    let index = read_index(&draft, &system)?;
    let found = groups::locate(&draft, &report, &index, system.total_blocks(&draft)?)?;
    for entry in &found {
        if Bitmap::read(&draft, entry)?.is_damaged() {
            return Ok(false);
        }
    }
    Ok(found.len() == index.len() && found.iter().zip(&index).all(|(one, other)| groups::is_same(one, other)))
}

fn read_index(draft: &Draft<'_>, system: &System) -> Result<Vec<RindexEntry>> {
    system.read(draft, Role::Rindex)?.map_or(Ok(Vec::new()), |it| groups::read_index(draft, &it))
}

/// Checks a file system, and plans its repair. It writes nothing. New inodes get the time `now`.
///
/// # Errors
/// If the device cannot be read, or no plan leads to a consistent file system.
pub fn check<'a>(device: &'a dyn Device, observer: &dyn Observer, now: Timestamp) -> Result<Plan<'a>> {
    let report = &Report::new(observer);
    let superblock = superblock::read(device, report)?;
    let draft = Draft::new(device, superblock.block_size());
    let mut system = System::locate(&draft, report, &superblock)?;
    let endings = recover(&draft, report, &system)?;
    if !draft.versions().is_empty() {
        system = System::locate(&draft, report, &superblock)?;
    }
    report_moved_tops(report, &superblock, &system);
    let index = read_index(&draft, &system)?;
    let space =
        bitmaps::read(&draft, &groups::locate(&draft, report, &index, system.total_blocks(&draft)?)?)?;
    let mut repair = Repair {
        draft: &draft,
        report,
        space,
        system,
        copier: Copier::new(),
        separated: HashSet::new(),
        misplaced: Vec::new(),
        has_searched_groups: false,
        now,
    };
    repair.run_rounds(superblock.has_trusted_attributes())?;
    let next_log_blocks = repair.finish(&endings, superblock)?;
    Ok(Plan::new(draft, report, next_log_blocks))
}

/// Replays the journals, and returns what is left to do to each by its inode.
fn recover(draft: &Draft<'_>, report: &Report<'_>, system: &System) -> Result<HashMap<Inum, Ending>> {
    let mut endings = HashMap::new();
    for jid in system.journal_ids() {
        if let Some(inode) = system.read(draft, Role::Journal(jid))? {
            endings.insert(inode.inum(), journal::recover(draft, report, jid, &inode)?);
        } else if let Some(inode) = system.read_holed_journal(draft, jid)? {
            journal::salvage(draft, report, jid, &inode)?;
        }
    }
    Ok(endings)
}

fn report_moved_tops(report: &Report<'_>, superblock: &Superblock, system: &System) {
    for (role, stated) in [(Role::Master, superblock.master_dir.addr), (Role::Root, superblock.root_dir.addr)]
    {
        if let Some(found) = system.get(role).filter(|found| found.addr != stated) {
            report.damage(format_args!(
                "superblock: {role} is block {}, not {stated}; correcting it",
                found.addr
            ));
        }
    }
}

struct Repair<'a> {
    draft: &'a Draft<'a>,
    report: &'a Report<'a>,
    space: Space,
    system: System,
    copier: Copier,
    /// A census finds only the second owner of a block. The next one names the first, which may be the damaged one.
    separated: HashSet<u64>,
    /// Only the first census finds these, because it takes their marks away.
    misplaced: Vec<u64>,
    has_searched_groups: bool,
    now: Timestamp,
}

impl Repair<'_> {
    fn run_rounds(&mut self, allows_trusted: bool) -> Result {
        for role in self.system.roles() {
            if let Some(mut inode) = self.system.read(self.draft, role)? {
                discovery::adopt(self.draft, self.report, &mut self.space, &mut inode)?;
            }
        }
        for _ in 0..ROUNDS_MAX {
            let separated = std::mem::take(&mut self.separated);
            let census = census::take(
                self.draft,
                self.report,
                &mut self.space,
                &self.system,
                &separated,
                allows_trusted,
            )?;
            if !self.repair_first_fault(&census)? {
                return if census.ledger.is_balanced() { Ok(()) } else { Err(Error::Endless) };
            }
        }
        Err(Error::Endless)
    }

    /// Each kind of repair relies on a census that has found none of the earlier kinds. Returns whether there was any.
    fn repair_first_fault(&mut self, census: &Census) -> Result<bool> {
        let Self { draft, report, now, .. } = *self;
        self.misplaced.extend(&census.misplaced);
        let strays = Strays::find(draft, report, &self.space, census)?;
        let may_hide_inodes = !census.ledger.is_balanced() || !census.damaged.is_empty();
        if may_hide_inodes && discovery::adopt_named(draft, report, &mut self.space, census, &strays)? {
            return Ok(true);
        }
        // A later search would find the inodes that repairs have freed.
        if !std::mem::replace(&mut self.has_searched_groups, true)
            && may_hide_inodes
            && discovery::adopt_unmarked(draft, report, &mut self.space)?
        {
            return Ok(true);
        }
        if !census.damaged.is_empty() || !census.shared.is_empty() {
            reserve_below(draft, &mut self.space, &census.unwalked)?;
            self.rebuild_directories(census, &strays)?;
            self.separated = census.shared.iter().map(|(_, pointer)| pointer.target).collect();
            return self.copier.separate(draft, report, &mut self.space, &census.shared).map(|()| true);
        }
        Ok(discovery::adopt_misplaced(draft, report, &mut self.space, std::mem::take(&mut self.misplaced))?
            || self.rebuilder().repair_directories()?
            || Links::new(draft, report, &mut self.space, &self.system).repair(census, now)?
            || self.rebuilder().make_files()?)
    }

    fn rebuilder(&mut self) -> Rebuilder<'_> {
        Rebuilder {
            draft: self.draft,
            report: self.report,
            space: &mut self.space,
            system: &mut self.system,
            now: self.now,
        }
    }

    fn rebuild_directories(&mut self, census: &Census, strays: &Strays) -> Result {
        // On a full disk, one gets the old blocks of another. So all are read first.
        let mut listings = Vec::new();
        for (addr, fault) in &census.damaged {
            self.report.inode(*addr, format_args!("{fault}; rebuilding the directory"));
            let inode = Inode::read(self.draft, *addr)?.ok_or(Error::Endless)?;
            listings.push(Listing::salvage(self.draft, inode, strays.of(*addr))?);
        }
        listings
            .into_iter()
            .try_for_each(|listing| listing.write(self.draft, &mut self.space, Stage::InPlace))
    }

    /// Returns the block of each journal that a mount writes first.
    fn finish(&self, endings: &HashMap<Inum, Ending>, superblock: Superblock) -> Result<Vec<u64>> {
        let Self { draft, report, space, system, now, .. } = self;
        let read = |role: Role| system.read(draft, role)?.ok_or(Error::Endless);
        let next_log_blocks = system.journal_ids().map(|jid| {
            let inode = read(Role::Journal(jid))?;
            journal::finish(draft, jid, &inode, endings.get(&inode.inum()))
        });
        let next_log_blocks = next_log_blocks.collect::<Result<_>>()?;
        let counts = bitmaps::reconcile(draft, report, space, new_generation(*now) + 1)?;
        let files = std::iter::once(Role::Statfs).chain(system.journal_ids().map(Role::StatfsChange));
        statfs::reconcile(draft, report, files.map(read).collect::<Result<_>>()?, counts)?;
        if report.count() > 0 {
            superblock::write(draft, superblock, read(Role::Master)?.inum(), system.root())?;
        }
        Ok(next_log_blocks)
    }
}
