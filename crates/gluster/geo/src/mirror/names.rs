//! Makes a name of the secondary lead to the gfid that it has on the primary.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gluster_client::{Errno, FileSystem, Inode, SetAttributes};
use gluster_format::brick::{ANONYMOUS_INODE_DIR_PREFIX, INTERNAL_DIR, TRASH_GFID};
use gluster_format::iatt::Iatt;
use gluster_format::quota::ANCESTRY_PATH;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT, shard};
use rustix::fs::FileType;

use super::removal::{IfDeleted, KEPT, PARKED};
use super::{Mirror, Outcome, Result, Volumes};

/// The inodes whose attributes and contents must be looked at afterwards.
pub type Touched = RefCell<BTreeSet<Gfid>>;

type Entry = (Gfid, Vec<u8>);

/// A directory on the primary and on the secondary.
type Pair = [Arc<Inode>; 2];

/// What a name leads to on the primary and on the secondary.
type Meanings = [Option<(Arc<Inode>, Iatt)>; 2];

/// Each volume keeps these for itself.
fn is_private((parent, name): &Entry) -> bool {
    let is_reserved = [INTERNAL_DIR.as_bytes(), KEPT, PARKED].contains(&&name[..])
        || name.starts_with(ANONYMOUS_INODE_DIR_PREFIX.as_bytes());
    matches!(&name[..], b"" | b"." | b"..")
        || name.contains(&b'/')
        || *parent == ROOT && is_reserved
        || is_private_directory(*parent)
}

fn is_private_directory(gfid: Gfid) -> bool {
    [TRASH_GFID, shard::MARKER_DIRECTORY].contains(&gfid)
}

fn gfids(meanings: &Meanings) -> [Option<Gfid>; 2] {
    meanings.each_ref().map(|found| found.as_ref().map(|(inode, _)| inode.gfid))
}

async fn path_of(volume: &FileSystem, directory: &Inode) -> Result<Vec<Vec<u8>>> {
    let found = volume.xattrs(&Caller::default(), directory, ANCESTRY_PATH.as_bytes()).await?;
    let (_, path) = found.first().ok_or(Errno::NODATA)?;
    Ok(path
        .split(|byte| matches!(byte, b'/' | 0))
        .filter(|name| !name.is_empty())
        .map(<[u8]>::to_vec)
        .collect())
}

impl Mirror<'_> {
    pub(super) async fn mirror_names(
        &self,
        entries: &BTreeSet<Entry>,
        touched: &Touched,
        outcome: &mut Outcome,
    ) -> Result<()> {
        let (private, entries): (Vec<&Entry>, Vec<&Entry>) =
            entries.iter().partition(|entry| is_private(entry));
        outcome.has_met_private |= private.iter().any(|(parent, _)| *parent != shard::MARKER_DIRECTORY);
        let parents =
            self.find_parents(entries.iter().map(|(parent, _)| *parent).collect(), touched, outcome).await?;
        let pair =
            |(parent, _): &Entry| parents.get(parent).ok_or(Errno::STALE)?.as_ref().map_err(|errno| *errno);
        // A directory that is gone is removed through its own name.
        let entries = entries.into_iter().filter(|(parent, _)| parents.contains_key(parent));
        let mut failures: Vec<(&Entry, Errno)> = Vec::new();
        // A new name comes before the removal of the old one, so that a rename copies nothing.
        let (mut directories, mut files, mut absent) =
            (Vec::new(), BTreeMap::<Gfid, Vec<&Entry>>::new(), Vec::new());
        for (entry, meanings) in
            self.each(entries, async |entry| self.meanings(pair(entry)?, &entry.1).await).await?
        {
            let Ok(meanings) = meanings.inspect_err(|errno| failures.push((entry, *errno))) else { continue };
            let [wanted, present] = gfids(&meanings);
            let has_directory = meanings.iter().flatten().any(|(inode, _)| inode.is_directory());
            if wanted.into_iter().chain(present).any(is_private_directory) {
                continue;
            }
            touched.borrow_mut().extend(wanted.into_iter().chain([entry.0]));
            outcome.directories.extend(
                meanings[0].iter().filter(|(inode, _)| inode.is_directory()).map(|(inode, _)| inode.gfid),
            );
            match wanted {
                _ if wanted == present => {}
                Some(_) if has_directory => directories.push(entry),
                Some(gfid) => files.entry(gfid).or_default().push(entry),
                None => absent.push((entry, has_directory)),
            }
        }
        let fix = async |entry: &Entry| self.mirror_name(pair(entry)?, &entry.1, touched).await;
        for entry in directories {
            self.check_running()?;
            let placed = match fix(entry).await {
                // On the secondary, the new parent is still below the directory.
                Err(Errno::INVAL) => {
                    async {
                        self.place(entry.0, touched, &mut outcome.placed).await?;
                        fix(entry).await
                    }
                    .await
                }
                placed => placed,
            };
            match placed {
                Ok(placed) => outcome.placed.extend(placed),
                Err(errno) => failures.push((entry, errno)),
            }
        }
        let (trees, leaves): (Vec<_>, Vec<_>) =
            absent.into_iter().partition(|(_, is_directory)| *is_directory);
        let fix_all = async |names: &Vec<&Entry>| {
            let mut placed = Vec::new();
            for entry in names {
                placed.extend(fix(entry).await?);
            }
            Ok(placed)
        };
        let leaves = leaves.into_iter().map(|(entry, _)| vec![entry]).collect();
        let trees = vec![trees.into_iter().map(|(entry, _)| entry).collect()];
        for jobs in [files.into_values().collect(), leaves, trees] {
            for (names, fixed) in self.each::<Vec<&Entry>, _>(jobs, &fix_all).await? {
                match fixed {
                    Ok(placed) => outcome.placed.extend(placed),
                    Err(errno) => failures.extend(names.into_iter().map(|entry| (entry, errno))),
                }
            }
        }
        outcome.failure = failures.last().map(|((parent, _), errno)| (*parent, *errno));
        outcome.failed.entries.extend(failures.into_iter().map(|(entry, _)| entry.clone()));
        Ok(())
    }

    /// Finds those of the directories that the primary has, and creates them on the secondary if need be.
    async fn find_parents(
        &self,
        gfids: BTreeSet<Gfid>,
        touched: &Touched,
        outcome: &mut Outcome,
    ) -> Result<BTreeMap<Gfid, Result<Pair>>> {
        let (volumes, mut parents) = (self.volumes, BTreeMap::new());
        let find = async |gfid: &Gfid| {
            Ok([volumes.find(volumes.primary, *gfid).await?, volumes.find(volumes.secondary, *gfid).await?])
        };
        for (gfid, found) in self.each(gfids, find).await? {
            let pair = match found {
                Ok([None, _]) => Ok(None),
                Ok([Some(primary), Some(secondary)]) => Ok(Some([primary, secondary])),
                Ok([Some(_), None]) => {
                    let placed = self.place(gfid, touched, &mut outcome.placed).await;
                    placed.inspect(|pair| outcome.has_met_private |= pair.is_none())
                }
                Err(errno) => Err(errno),
            };
            parents.extend(pair.transpose().map(|pair| (gfid, pair)));
        }
        Ok(parents)
    }

    /// Gives a directory and its ancestors their names of the primary, from the root down. Returns `None` if the primary
    /// no longer has the directory, or keeps it for itself.
    async fn place(&self, gfid: Gfid, touched: &Touched, placed: &mut Vec<Gfid>) -> Result<Option<Pair>> {
        let (volumes, caller) = (self.volumes, Caller::default());
        let Some(directory) = volumes.find(volumes.primary, gfid).await? else { return Ok(None) };
        let Some(path) = volumes.if_present(path_of(volumes.primary, &directory)).await? else {
            return Ok(None);
        };
        let mut pair = [volumes.primary.root(&caller).await?, volumes.secondary.root(&caller).await?];
        for name in path {
            self.check_running()?;
            if is_private(&(pair[0].gfid, name.clone())) {
                return Ok(None);
            }
            placed.extend(self.mirror_name(&pair, &name, touched).await?);
            pair = match self.meanings(&pair, &name).await? {
                [Some((primary, _)), _] if is_private_directory(primary.gfid) => return Ok(None),
                [Some((primary, _)), Some((secondary, _))] if primary.gfid == secondary.gfid => {
                    [primary, secondary]
                }
                _ => return Err(Errno::AGAIN),
            };
        }
        if pair[0].gfid == gfid { Ok(Some(pair)) } else { Err(Errno::AGAIN) }
    }

    async fn meanings(&self, parent: &Pair, name: &[u8]) -> Result<Meanings> {
        let volumes = self.volumes;
        Ok([
            volumes.lookup(volumes.primary, &parent[0], name).await?,
            volumes.lookup(volumes.secondary, &parent[1], name).await?,
        ])
    }

    /// Returns the gfid of a directory that it has created or moved.
    async fn mirror_name(&self, parent: &Pair, name: &[u8], touched: &Touched) -> Result<Option<Gfid>> {
        let meanings = self.meanings(parent, name).await?;
        let [wanted, present] = gfids(&meanings);
        if wanted == present || wanted.into_iter().chain(present).any(is_private_directory) {
            return Ok(None);
        }
        touched.borrow_mut().extend(wanted.into_iter().chain([parent[0].gfid]));
        let [wanted, present] = meanings;
        if let Some((_, found)) = present {
            let fate = match (self.options.ignores_deletes, &wanted) {
                (true, None) => IfDeleted::Stays,
                (true, Some(_)) if FileType::from_raw_mode(found.mode).is_dir() => IfDeleted::IsKept,
                _ => IfDeleted::Goes,
            };
            self.evict(&parent[1], name, &found, fate).await?;
        }
        let Some((original, model)) = wanted else { return Ok(None) };
        self.install(&parent[1], name, &original, &model).await?;
        Ok(original.is_directory().then_some(model.gfid))
    }

    async fn install(&self, parent: &Inode, name: &[u8], original: &Inode, model: &Iatt) -> Result<()> {
        let (secondary, caller) = (self.volumes.secondary, &Caller::default());
        match self.volumes.describe(secondary, model.gfid).await? {
            Some((directory, _)) if directory.is_directory() => {
                let (old_parent, old_name) =
                    (secondary.parent(directory.gfid).await?, path_of(secondary, &directory).await?.pop());
                let old_name = old_name.ok_or(Errno::INVAL)?;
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

    async fn create(&self, parent: &Inode, name: &[u8], original: &Inode, model: &Iatt) -> Result<()> {
        let (Volumes { primary, secondary }, caller) = (self.volumes, &Caller::default());
        self.partial_copies.forget(model.gfid);
        let is_link = FileType::from_raw_mode(model.mode).is_symlink();
        let target = if is_link { primary.read_link(caller, original).await? } else { Vec::new() };
        match secondary.create_like(caller, parent, name, model, &target).await {
            Err(Errno::EXIST) if !original.is_directory() => {}
            created => return created.map(drop),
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
