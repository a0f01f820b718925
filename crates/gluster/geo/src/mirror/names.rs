//! Makes a name of the secondary lead to the gfid that it has on the primary.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gluster_client::{Errno, Inode, SetAttributes};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, shard};
use rustix::fs::FileType;

use super::replacement::Replacement;
use super::{Mirror, Origin};
use crate::batch::Entry;
use crate::decision::Occasion;
use crate::error::{During, Result, Step};
use crate::paths::{is_private, is_private_directory, paths_of};
use crate::volumes::Found;

/// A directory on both volumes.
#[derive(Clone)]
pub struct Pair {
    pub primary: Arc<Inode>,
    pub secondary: Arc<Inode>,
}

/// A name in a directory that both volumes have.
pub struct Name {
    pub parent: Pair,
    pub entry: Entry,
}

/// What a name leads to.
pub struct Meanings {
    pub wanted: Option<Found>,
    pub present: Option<Found>,
}

impl Meanings {
    fn gfids(&self) -> [Option<Gfid>; 2] {
        [&self.wanted, &self.present].map(|found| found.as_ref().map(|(inode, _)| inode.gfid))
    }

    fn is_private(&self) -> bool {
        self.gfids().into_iter().flatten().any(is_private_directory)
    }

    fn has_directory(&self) -> bool {
        self.wanted.iter().chain(&self.present).any(|(inode, _)| inode.is_directory())
    }
}

/// The changes of names that wait for the contents of the batch's files.
#[derive(Default)]
pub struct Postponed {
    pub replacements: Vec<Replacement>,
    /// The names that the primary lacks, by their files. Directories are under `None`.
    pub removals: BTreeMap<Option<Gfid>, Vec<Name>>,
}

impl Postponed {
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        let replaced = self.replacements.iter().map(|replacement| &replacement.name);
        replaced.chain(self.removals.values().flatten()).map(|name| &name.entry)
    }

    pub fn directories(&self) -> BTreeSet<Gfid> {
        self.entries().map(|(directory, _)| *directory).collect()
    }

    /// Drops the changes of some names, and returns those names.
    pub fn withdraw(&mut self, is_meant: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let withdrawn = self.entries().filter(|entry| is_meant(entry)).cloned().collect();
        self.replacements.retain(|replacement| !is_meant(&replacement.name.entry));
        for names in self.removals.values_mut() {
            names.retain(|name| !is_meant(&name.entry));
        }
        withdrawn
    }
}

/// A name that must lead to another file.
struct NewFile {
    name: Name,
    wanted: Found,
    /// The file that has the name on the secondary.
    old: Option<Gfid>,
}

/// The names that need a new inode.
#[derive(Default)]
struct Additions {
    /// Those that lead to a directory on either volume.
    directories: Vec<Name>,
    /// The others, by their files on the primary.
    files: BTreeMap<Gfid, Vec<NewFile>>,
}

impl Mirror<'_> {
    /// Creates the names that the secondary lacks. A new name comes before the removal of the old one, so that a rename
    /// copies nothing.
    pub(super) async fn add_names(&self, entries: &BTreeSet<Entry>, postponed: &mut Postponed) -> Result<()> {
        let mut additions = Additions::default();
        let names = self.find_parents(entries).await?;
        let examine = async |Name { parent, entry: (directory, name) }: &Name| {
            let meanings = self.meanings(parent, name).await?;
            let [wanted, present] = meanings.gfids();
            if *directory == shard::DIRECTORY
                && wanted != present
                && let Some(file) = shard::base_of(name)
            {
                Box::pin(self.protect_shard_name(file, wanted.is_some())).await?;
            }
            Ok(meanings)
        };
        for (name, meanings) in self.each(names, examine).await? {
            match meanings {
                Ok(meanings) => self.sort(name, meanings, &mut additions, postponed),
                Err(error) => self.fail_name(&name.entry, error),
            }
        }
        for name in additions.directories {
            self.watch.check().await?;
            if let Err(error) = self.add_directory(&name).await {
                self.fail_name(&name.entry, error);
            }
        }
        let add_file = async |names: &Vec<NewFile>| {
            for NewFile { name, wanted, old } in names {
                match old {
                    Some(_) => self.stage(&name.entry.1, wanted).await?,
                    None => self.mirror_name(&name.parent, &name.entry.1).await?,
                }
            }
            Ok(())
        };
        for (names, added) in self.each(additions.files.into_values(), add_file).await? {
            for NewFile { name, wanted: (new, _), old } in names {
                match (added, old) {
                    (Err(error), _) => self.fail_name(&name.entry, error),
                    (Ok(()), Some(old)) => postponed.replacements.push(Replacement::new(name, old, new)),
                    (Ok(()), None) => {}
                }
            }
        }
        Ok(())
    }

    fn sort(&self, name: Name, meanings: Meanings, additions: &mut Additions, postponed: &mut Postponed) {
        if meanings.is_private() {
            return;
        }
        let [wanted, present] = meanings.gfids();
        if self.origin == Origin::Crawl && present.is_some() && wanted != present {
            self.outcome.borrow_mut().findings.extras.insert(name.entry);
            return;
        }
        self.touched.borrow_mut().extend(wanted.into_iter().chain([name.entry.0]));
        if let Some((inode, _)) = &meanings.wanted
            && inode.is_directory()
        {
            self.outcome.borrow_mut().directories.push(inode.gfid);
        }
        let has_directory = meanings.has_directory();
        match meanings.wanted {
            _ if wanted == present => {}
            Some(_) if has_directory => additions.directories.push(name),
            Some(file) => additions.files.entry(file.0.gfid).or_default().push(NewFile {
                name,
                wanted: file,
                old: present,
            }),
            None if has_directory => postponed.removals.entry(None).or_default().push(name),
            None => postponed.removals.entry(present).or_default().push(name),
        }
    }

    async fn add_directory(&self, name: &Name) -> Result<()> {
        match self.mirror_name(&name.parent, &name.entry.1).await {
            // On the secondary, the new parent is still below the directory.
            Err(error) if error.errno == Errno::INVAL => {
                self.place(name.entry.0, &mut BTreeMap::new()).await?;
                self.mirror_name(&name.parent, &name.entry.1).await
            }
            placed => placed,
        }
    }

    /// The names of one file go in turn, so that the last one is seen to be the last. So do all directories.
    pub(super) async fn remove_names(&self, mut removals: BTreeMap<Option<Gfid>, Vec<Name>>) -> Result<()> {
        let remove = async |names: &Vec<Name>| {
            for name in names {
                self.watch.check().await?;
                if let Err(error) = self.mirror_name(&name.parent, &name.entry.1).await {
                    self.fail_name(&name.entry, error);
                }
            }
            Ok(())
        };
        let directories = removals.remove(&None).unwrap_or_default();
        let is_shards = |names: &Vec<Name>| names.iter().all(|name| name.entry.0 == shard::DIRECTORY);
        let (shards, files): (Vec<_>, Vec<_>) = removals.into_values().partition(is_shards);
        for jobs in [files, vec![directories], shards] {
            for (_, removed) in self.each(jobs, &remove).await? {
                removed?;
            }
        }
        Ok(())
    }

    /// Finds the directories of those names that are replicated, and creates them on the secondary if need be. A
    /// directory that is gone is removed through its own name.
    async fn find_parents(&self, entries: &BTreeSet<Entry>) -> Result<Vec<Name>> {
        let volumes = self.volumes;
        let (private, public): (Vec<&Entry>, Vec<&Entry>) =
            entries.iter().partition(|entry| is_private(entry));
        if private.iter().any(|(parent, _)| *parent != shard::MARKER_DIRECTORY) {
            self.outcome.borrow_mut().has_met_private = true;
        }
        let find = async |gfid: &Gfid| {
            let original = volumes.find(volumes.primary, *gfid).await?;
            match volumes.find(volumes.secondary, *gfid).await? {
                Some(copy) if original.is_some() && self.is_kept(&copy).await? => Ok([original, None]),
                copy => Ok([original, copy]),
            }
        };
        let gfids: BTreeSet<Gfid> = public.iter().map(|(parent, _)| *parent).collect();
        let mut parents = BTreeMap::new();
        let mut ancestors = BTreeMap::new();
        let found = self.each(gfids, find).await?;
        let shared = found.iter().filter_map(|(gfid, found)| match found.clone() {
            Ok([Some(primary), Some(secondary)]) => Some((*gfid, Pair { primary, secondary })),
            _ => None,
        });
        let mut shared = shared.collect();
        Box::pin(self.create_directories(entries, &mut shared)).await?;
        for (gfid, found) in found {
            let pair = match found {
                _ if let Some(pair) = shared.remove(&gfid) => Ok(Some(pair)),
                Ok([None, _]) => Ok(None),
                Ok([Some(_), _]) => {
                    let placed = self.place(gfid, &mut ancestors).await;
                    self.outcome.borrow_mut().has_met_private |= matches!(placed, Ok(None));
                    placed
                }
                Err(error) => Err(error),
            };
            parents.insert(gfid, pair);
        }
        let mut names = Vec::new();
        for entry in public {
            match &parents[&entry.0] {
                Ok(Some(parent)) => names.push(Name { parent: parent.clone(), entry: entry.clone() }),
                Ok(None) => {}
                Err(error) => self.fail_name(entry, *error),
            }
        }
        Ok(names)
    }

    /// Gives a directory and its ancestors their names of the primary, from the root down. Returns `None` if the primary
    /// no longer has the directory, or keeps it for itself.
    ///
    /// `settled` has the names that earlier calls have placed, about which the secondary is not asked again.
    async fn place(&self, gfid: Gfid, settled: &mut BTreeMap<Entry, Pair>) -> Result<Option<Pair>> {
        let volumes = self.volumes;
        let caller = &Caller::default();
        let Some(directory) = volumes.find(volumes.primary, gfid).await? else { return Ok(None) };
        let Some(mut paths) = volumes.if_present(paths_of(volumes.primary, &directory)).await? else {
            return Ok(None);
        };
        let mut pair = Pair {
            primary: volumes.primary.root(caller).await?,
            secondary: volumes.secondary.root(caller).await?,
        };
        for name in paths.pop().ok_or(Errno::NODATA)? {
            self.watch.check().await?;
            let entry = (pair.primary.gfid, name);
            if is_private(&entry) {
                return Ok(None);
            }
            if let Some(known) = settled.get(&entry)
                && let Some((wanted, _)) = volumes.lookup(volumes.primary, &pair.primary, &entry.1).await?
                && wanted.gfid == known.primary.gfid
            {
                pair = known.clone();
                continue;
            }
            let mut meanings = self.meanings(&pair, &entry.1).await?;
            if let [wanted, present] = meanings.gfids()
                && wanted != present
            {
                // What loses the name may have settled directories below it.
                if present.is_some() {
                    settled.clear();
                }
                let placed_before = self.outcome.borrow().placed.len();
                self.mirror_meanings(&pair, &entry.1, meanings).await?;
                if self.outcome.borrow().placed.len() > placed_before {
                    self.note_unrecorded(entry.clone());
                }
                meanings = self.meanings(&pair, &entry.1).await?;
            }
            pair = match (meanings.wanted, meanings.present) {
                (Some((primary, _)), _) if is_private_directory(primary.gfid) => return Ok(None),
                (Some((primary, _)), Some((secondary, _))) if primary.gfid == secondary.gfid => {
                    Pair { primary, secondary }
                }
                _ => return Err(Errno::AGAIN.into()),
            };
            settled.insert(entry, pair.clone());
        }
        if pair.primary.gfid == gfid { Ok(Some(pair)) } else { Err(Errno::AGAIN.into()) }
    }

    pub(super) async fn meanings(&self, parent: &Pair, name: &[u8]) -> Result<Meanings> {
        let volumes = self.volumes;
        Ok(Meanings {
            wanted: volumes.lookup(volumes.primary, &parent.primary, name).await.during(Step::ReadPrimary)?,
            present: volumes
                .lookup(volumes.secondary, &parent.secondary, name)
                .await
                .during(Step::ReadSecondary)?,
        })
    }

    /// Mirrors a name at once, unless one file replaces another.
    async fn mirror_name(&self, parent: &Pair, name: &[u8]) -> Result<()> {
        let meanings = self.meanings(parent, name).await?;
        self.mirror_meanings(parent, name, meanings).await
    }

    pub(super) async fn mirror_meanings(&self, parent: &Pair, name: &[u8], meanings: Meanings) -> Result<()> {
        let [wanted, present] = meanings.gfids();
        if wanted == present || meanings.is_private() {
            return Ok(());
        }
        if self.origin == Origin::Crawl && present.is_some() {
            // A record that has yet to be read may explain the difference, and the inode would be kept for want of it.
            self.outcome.borrow_mut().findings.extras.insert((parent.primary.gfid, name.to_vec()));
            return Err(Errno::AGAIN).during(Step::Replace);
        }
        if wanted.is_some() && present.is_some() && !meanings.has_directory() {
            // The name has changed since it was examined. The next attempt makes it a replacement.
            return Err(Errno::AGAIN).during(Step::Replace);
        }
        self.touched.borrow_mut().extend(wanted.into_iter().chain([parent.primary.gfid]));
        if let Some(old) = &meanings.present {
            let occasion = match wanted {
                None => Occasion::Absent,
                Some(_) if old.0.is_directory() => Occasion::TreeReplaced,
                Some(_) => Occasion::FileReplaced,
            };
            let proof = self.proof(parent, name, &old.1).await?;
            self.evict(&parent.secondary, name, old, occasion, proof).await?;
            // An interrupted rename between subvolumes can leave a second file, which appears when the first has gone.
            let secondary = self.volumes.secondary;
            if secondary.is_distributed()
                && let Some((next, _)) = self.volumes.lookup(secondary, &parent.secondary, name).await?
                && next.gfid != old.0.gfid
            {
                return Err(Errno::AGAIN).during(Step::Remove);
            }
        }
        let Some((original, model)) = &meanings.wanted else { return Ok(()) };
        Box::pin(self.release(model.gfid)).await?;
        self.install(&parent.secondary, name, original, model).await.during(Step::Create)?;
        if original.is_directory() {
            self.outcome.borrow_mut().placed.push(model.gfid);
        }
        Ok(())
    }

    async fn install(
        &self,
        parent: &Inode,
        name: &[u8],
        original: &Inode,
        model: &Iatt,
    ) -> Result<(), Errno> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        match self.volumes.describe(secondary, model.gfid).await? {
            Some((directory, _)) if directory.is_directory() => {
                let old_parent = secondary.parent(directory.gfid).await?;
                let old_path = paths_of(secondary, &directory).await?.pop();
                let old_name = old_path.and_then(|mut path| path.pop()).ok_or(Errno::INVAL)?;
                // The secondary's bricks may have a stale path.
                if secondary.lookup(caller, &old_parent, &old_name).await?.0.gfid != directory.gfid {
                    return Err(Errno::AGAIN);
                }
                secondary.rename(caller, (&old_parent, &old_name), (parent, name)).await
            }
            Some((file, _)) => secondary.link(caller, &file, parent, name).await.map(drop),
            None => self.create(parent, name, original, model).await,
        }
    }

    pub(super) async fn create(
        &self,
        parent: &Inode,
        name: &[u8],
        original: &Inode,
        model: &Iatt,
    ) -> Result<(), Errno> {
        let secondary = self.volumes.secondary;
        let caller = &Caller::default();
        self.memory.partial_copies.forget(model.gfid);
        let is_link = FileType::from_raw_mode(model.mode).is_symlink();
        let target =
            if is_link { self.volumes.primary.read_link(caller, original).await? } else { Vec::new() };
        match secondary.create_like(caller, parent, name, model, &target).await {
            Err(Errno::EXIST) if !original.is_directory() => {}
            Err(errno) => return Err(errno),
            Ok(_) => {
                self.witness(model.gfid, false);
                return Ok(());
            }
        }
        // A brick's crash can leave an inode without a name, which keeps its gfid from being used again.
        let remnant = self.volumes.find(secondary, model.gfid).await?.ok_or(Errno::EXIST)?;
        if !is_link {
            let unfinished = SetAttributes { mode: Some(0), ..SetAttributes::default() };
            secondary.set_attributes(caller, &remnant, &unfinished).await?;
        }
        secondary.link(caller, &remnant, parent, name).await.map(drop)
    }
}
