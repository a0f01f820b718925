//! The commands of `gluster volume heal VOLNAME split-brain`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_client::Volume;
use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_sets::inode::DIRECTORY;
use gluster_sets::operation::Loc;
use gluster_sets::replicate::{LosingDirectory, Replicate};
use gluster_sets::session::NAME_BYTES_MAX;
use gluster_sets::{Errno, Resolution, ResolveError, Result};
use uuid::Uuid;

/// How many disputed names of a directory each replica set reports.
const NAMES_SHOWN_MAX: usize = 20;

/// The file argument of a split-brain command.
#[derive(Clone, Copy, Debug)]
pub enum FileName<'a> {
    Path(&'a [u8]),
    /// A gfid, written as `gfid:…` on the command line.
    Gfid(Gfid),
}

impl FileName<'_> {
    async fn identify(self, on: &Replicate) -> Result<(Gfid, u32)> {
        match self {
            Self::Path(path) => on.identify_path(path).await,
            Self::Gfid(gfid) => on.identify(Loc::Inode(gfid)).await,
        }
    }
}

/// Combines the subvolumes' results for one file. A source brick is in only one of them, so "invalid brick"
/// from the others is ignored.
fn combined(outcomes: Vec<Result<(), ResolveError>>) -> Result<(), ResolveError> {
    let rank = |outcome: &Result<(), ResolveError>| match outcome {
        Err(ResolveError::NotSplit) => 0,
        Err(ResolveError::Brick) => 1,
        Ok(()) => 2,
        Err(_) => 3,
    };
    outcomes.into_iter().max_by_key(rank).unwrap_or(Err(ResolveError::NotSplit))
}

/// All replica sets must give a directory's name to the same inode, so the latest of their choices counts.
async fn winner_of(
    disputes: &[(&Arc<Replicate>, Gfid)],
    name: &[u8],
    by: Resolution<'_>,
) -> Result<Gfid, ResolveError> {
    let mut choices = Vec::new();
    for (subvolume, directory) in disputes {
        choices.push(subvolume.winner_of(*directory, name, by).await);
    }
    if let Some(latest) = choices.iter().flatten().max_by_key(|choice| (choice.mtime, choice.mtime_nsec)) {
        return Ok(latest.gfid);
    }
    combined(choices.into_iter().map(|choice| choice.map(drop)).collect()).and(Err(ResolveError::NotSplit))
}

/// `NAME.split-brain-` and the beginning of the gfid. A long name is shortened.
fn kept_name(name: &[u8], gfid: Gfid) -> Vec<u8> {
    let suffix = format!(".split-brain-{:08x}", Uuid::from_bytes(gfid).as_fields().0);
    [&name[..name.len().min(NAME_BYTES_MAX - suffix.len())], suffix.as_bytes()].concat()
}

/// Inspects and resolves split-brains. A dispersed volume has none.
#[derive(Clone, Copy)]
pub struct SplitBrainAdmin<'v> {
    volume: &'v Volume,
}

impl<'v> SplitBrainAdmin<'v> {
    pub const fn of(volume: &'v Volume) -> Self {
        Self { volume }
    }

    fn replica_sets(self) -> impl Iterator<Item = &'v Arc<Replicate>> {
        self.volume.replica_sets()
    }

    /// Whether `file` is a directory. Heals nothing, and works in a data or metadata split-brain.
    /// Fails with EIO if a name on the path is in gfid or type split-brain; ENOENT, ESTALE or ENOTCONN.
    pub async fn names_directory(self, file: FileName<'_>) -> Result<bool> {
        let mut outcome = Err(Errno::NOTCONN);
        for subvolume in self.replica_sets() {
            outcome = match file.identify(subvolume).await {
                Ok((_, kind)) => Ok(kind == DIRECTORY),
                Err(Errno::IO) => return Err(Errno::IO),
                Err(errno) => outcome.map_err(|earlier| earlier.higher(errno)),
            };
        }
        outcome
    }

    /// Resolves a data or metadata split-brain, and heals the file.
    pub async fn resolve(self, file: FileName<'_>, by: Resolution<'_>) -> Result<(), ResolveError> {
        let mut outcomes = Vec::new();
        for subvolume in self.replica_sets() {
            if let Ok((gfid, _)) = file.identify(subvolume).await {
                outcomes.push(subvolume.resolve_split_brain(gfid, by).await);
            }
        }
        combined(outcomes)
    }

    /// The gfid of `file` if it is sharded. Its further blocks are healed, and resolved, by themselves.
    pub async fn sharded_gfid(self, file: FileName<'_>) -> Option<Gfid> {
        for subvolume in self.replica_sets() {
            if let Ok((gfid, _)) = file.identify(subvolume).await
                && subvolume.is_sharded(gfid).await
            {
                return Some(gfid);
            }
        }
        None
    }

    /// Some of the names in `directory` that are in gfid or type split-brain.
    pub async fn disputed_names(self, directory: FileName<'_>) -> BTreeSet<Vec<u8>> {
        let mut names = BTreeSet::new();
        for subvolume in self.replica_sets() {
            if let Ok((gfid, _)) = directory.identify(subvolume).await {
                names.extend(subvolume.disputed_names(gfid, NAMES_SHOWN_MAX).await.unwrap_or_default());
            }
        }
        names
    }

    /// Resolves the gfid or type split-brain of `name` in the directory at path `parent`. A directory that loses the name
    /// stays in `parent` under another, which is passed to `on_kept`.
    pub async fn resolve_name(
        self,
        parent: &[u8],
        name: &[u8],
        by: Resolution<'_>,
        on_kept: impl FnMut(&[u8]),
    ) -> Result<(), ResolveError> {
        let disputes = self.disputes(parent, name).await;
        let Some(&(_, directory)) = disputes.first() else { return Err(ResolveError::NotSplit) };
        let mut directories = BTreeMap::new();
        for subvolume in self.replica_sets() {
            for found in subvolume.directories_named(directory, name).await? {
                directories.insert(found.gfid, found);
            }
        }
        let mut outcomes = Vec::new();
        if !directories.is_empty() {
            let winner = winner_of(&disputes, name, by).await?;
            directories.remove(&winner);
            if self.keep(directories.into_values(), (directory, name), winner, on_kept).await? {
                outcomes.push(Ok(()));
            }
        }
        for (subvolume, directory) in self.disputes(parent, name).await {
            outcomes.push(subvolume.resolve_name(directory, name, by).await);
        }
        combined(outcomes)
    }

    /// The replica sets whose bricks disagree about a name, each with the gfid of the directory at path `parent`.
    async fn disputes(self, parent: &[u8], name: &[u8]) -> Vec<(&'v Arc<Replicate>, Gfid)> {
        let mut disputes = Vec::new();
        for subvolume in self.replica_sets() {
            if let Ok((directory, _)) = subvolume.identify_path(parent).await
                && subvolume.identify(Loc::Name(directory, name)).await == Err(Errno::IO)
            {
                disputes.push((subvolume, directory));
            }
        }
        disputes
    }

    /// Moves directories out of the way of `winner`, on all replica sets alike. Returns whether any has moved.
    async fn keep(
        self,
        losers: impl Iterator<Item = Iatt>,
        (parent, name): (Gfid, &[u8]),
        winner: Gfid,
        mut on_kept: impl FnMut(&[u8]),
    ) -> Result<bool> {
        let mut has_kept = false;
        for attributes in losers {
            let kept_name = &kept_name(name, attributes.gfid);
            let loser = LosingDirectory { attributes: &attributes, parent, name, kept_name, winner };
            let named = join_all(self.replica_sets().map(|set| set.has_other_name(loser))).await;
            if named.contains(&true) {
                continue;
            }
            for subvolume in self.replica_sets() {
                subvolume.keep_directory(loser).await?;
            }
            on_kept(kept_name);
            has_kept = true;
        }
        Ok(has_kept)
    }
}
