//! Takes names away on the secondary.
//!
//! An inode that the primary still has under another name is *parked* until that name's turn, so that it need not be
//! copied again.

use std::sync::Arc;

use gluster_client::{Errno, Inode};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_format::shard;
use rustix::fs::FileType;
use uuid::Uuid;

use super::{Mirror, Result, unless_missing};

/// The names of two directories in the secondary's root.
pub const PARKED: &[u8] = b".lockstep-geo-moving";
pub const KEPT: &[u8] = b".lockstep-geo-kept";

const NAME_BYTES_MAX: usize = 255;

/// How many names of one directory are held in memory.
const PART: usize = 1024;

fn is_directory(found: &Iatt) -> bool {
    FileType::from_raw_mode(found.mode).is_dir()
}

/// What becomes of a name whose inode the primary no longer has.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum IfDeleted {
    Goes,
    Stays,
    /// It moves to [`KEPT`].
    IsKept,
}

impl Mirror<'_> {
    pub(super) async fn evict(
        &self,
        parent: &Inode,
        name: &[u8],
        found: &Iatt,
        fate: IfDeleted,
    ) -> Result<()> {
        let has_other_name = !is_directory(found) && found.nlink > 1;
        match self.volumes.describe(self.volumes.primary, found.gfid).await? {
            None if fate == IfDeleted::Stays || self.may_belong_to_kept_file(parent, name, found).await? => {
                Ok(())
            }
            None if fate == IfDeleted::IsKept || self.keeps_extras => {
                self.set_aside(KEPT, parent, name, found).await
            }
            Some(_) if !has_other_name => {
                self.has_parked.set(true);
                self.set_aside(PARKED, parent, name, found).await
            }
            _ => self.remove(parent, name, found).await,
        }
    }

    /// A file that has been set aside needs its shards where they are. Only a comparison finds those.
    async fn may_belong_to_kept_file(&self, parent: &Inode, name: &[u8], found: &Iatt) -> Result<bool> {
        let volumes = self.volumes;
        let base = shard::base_of(name).filter(|_| parent.gfid == shard::DIRECTORY);
        if self.comparison.is_none() || base.is_none() && found.gfid != shard::DIRECTORY {
            return Ok(false);
        }
        let root = volumes.secondary.root(&Caller::default()).await?;
        if !self.keeps_extras && volumes.lookup(volumes.secondary, &root, KEPT).await?.is_none() {
            return Ok(false);
        }
        let Some(base) = base else { return Ok(true) };
        Ok(volumes.describe(volumes.primary, base).await?.is_none()
            && volumes.describe(volumes.secondary, base).await?.is_some())
    }

    async fn set_aside(&self, place: &[u8], parent: &Inode, name: &[u8], found: &Iatt) -> Result<()> {
        let (secondary, caller) = (self.volumes.secondary, &Caller::default());
        let root = secondary.root(caller).await?;
        let directory = match secondary.mkdir(caller, &root, place, (0o700, 0)).await {
            Err(Errno::EXIST) => secondary.lookup(caller, &root, place).await,
            made => made,
        };
        let prefix = format!("{}-", Uuid::from_bytes(found.gfid));
        let unique = [prefix.as_bytes(), name.strip_prefix(prefix.as_bytes()).unwrap_or(name)].concat();
        secondary
            .rename(caller, (parent, name), (&directory?.0, &unique[..unique.len().min(NAME_BYTES_MAX)]))
            .await?;
        // A rename between two names of one file does nothing.
        match unless_missing(secondary.lookup(caller, parent, name).await)? {
            Some((inode, _)) if inode.gfid == found.gfid => secondary.unlink(caller, parent, name).await,
            _ => Ok(()),
        }
    }

    async fn remove(&self, parent: &Inode, name: &[u8], found: &Iatt) -> Result<()> {
        let (volumes, caller) = (self.volumes, &Caller::default());
        if !is_directory(found) {
            return volumes.secondary.unlink(caller, parent, name).await;
        }
        let Some(directory) = volumes.find(volumes.secondary, found.gfid).await? else { return Ok(()) };
        let evict = async |name: &Vec<u8>, found: Iatt| {
            Box::pin(self.evict(&directory, name, &found, IfDeleted::Goes)).await.map(|()| true)
        };
        while self.visit(&directory, evict).await? {}
        volumes.secondary.rmdir(caller, parent, name).await
    }

    /// Passes the first names of a directory to `job`: files side by side, directories in turn. Returns whether `job`
    /// has returned true for any.
    async fn visit(
        &self,
        directory: &Arc<Inode>,
        job: impl AsyncFn(&Vec<u8>, Iatt) -> Result<bool>,
    ) -> Result<bool> {
        let (secondary, caller) = (self.volumes.secondary, &Caller::default());
        let (listing, mut names, mut has_more) =
            (secondary.open_dir(Arc::clone(directory))?, Vec::new(), Ok(true));
        while has_more == Ok(true) && names.len() < PART {
            let read = secondary.read_dir(caller, &listing, names.len() as u64, |_, entry| {
                names.push((entry.name.clone(), entry.kind == FileType::Directory.as_raw_mode() >> 12));
                true
            });
            has_more = read.await;
        }
        secondary.close_dir(&listing).await;
        has_more?;
        names.retain(|(name, _)| !matches!(&name[..], b"." | b".."));
        let run = async |(name, _): &(Vec<u8>, bool)| match self
            .volumes
            .lookup(secondary, directory, name)
            .await?
        {
            Some((_, found)) => job(name, found).await,
            None => Ok(false),
        };
        let (subdirectories, files): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|(_, is_directory)| *is_directory);
        let mut is_any = false;
        for (_, outcome) in self.each(files, &run).await? {
            is_any |= outcome?;
        }
        for subdirectory in &subdirectories {
            is_any |= run(subdirectory).await?;
        }
        Ok(is_any)
    }

    /// Removes the parked inodes that have got their new names or have been deleted. With `is_idle`, no record is
    /// outstanding, so a file that still waits has gone to the primary's trash.
    ///
    /// # Errors
    /// If a volume fails.
    pub async fn clear_parking(&self, is_idle: bool) -> Result<()> {
        if !self.has_parked.get() {
            return Ok(());
        }
        let (volumes, caller) = (self.volumes, &Caller::default());
        let root = volumes.secondary.root(caller).await?;
        if let Some((parking, _)) = volumes.lookup(volumes.secondary, &root, PARKED).await? {
            let clear = async |name: &Vec<u8>, found: Iatt| {
                let is_spare = !is_directory(&found) && (is_idle || found.nlink > 1);
                if !is_spare && volumes.describe(volumes.primary, found.gfid).await?.is_some() {
                    return Ok(false);
                }
                if self.options.ignores_deletes && (is_directory(&found) || found.nlink == 1) {
                    return self.set_aside(KEPT, &parking, name, &found).await.map(|()| true);
                }
                self.remove(&parking, name, &found).await.map(|()| true)
            };
            while self.visit(&parking, clear).await? {}
            match volumes.secondary.rmdir(caller, &root, PARKED).await {
                Err(Errno::NOTEMPTY) => return Ok(()),
                removed => removed?,
            }
            self.mirror_inode(root.gfid, &[]).await?;
        }
        self.has_parked.set(false);
        Ok(())
    }
}
