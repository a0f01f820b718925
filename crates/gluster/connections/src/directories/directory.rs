//! The operations on one directory. All of them act as root, and block.

use std::io;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use gluster_client::{Errno, Inode, SetAttributes};
use gluster_format::quota::{LIMIT, Limit};
use gluster_format::rpc::Caller;

use crate::blocking::Graph;

/// The soft percentage that selects `default-soft-limit`.
const DEFAULT_SOFT_LIMIT: i64 = -1;

/// A removal goes no deeper, so that a tree's depth does not decide how much memory is used.
const DEPTH_MAX: usize = 64;

/// The names that a removal reads at once, and how many files it unlinks in parallel.
const BATCH: usize = 512;
const PARALLELISM: usize = 16;

#[derive(Clone)]
pub struct Directory {
    pub(super) graph: Arc<Graph>,
    pub(super) inode: Arc<Inode>,
}

pub(super) fn absent_as_none<T>(result: Result<T, Errno>) -> Result<Option<T>, Errno> {
    match result {
        Err(Errno::NOENT | Errno::NODATA) => Ok(None),
        result => result.map(Some),
    }
}

impl Directory {
    pub(super) fn root(graph: Arc<Graph>) -> io::Result<Self> {
        let inode = graph.run(graph.file_system.root(&Caller::default()))?;
        Ok(Self { graph, inode })
    }

    /// Looks up a subdirectory. Any other kind of file, a symbolic link included, gives ENOTDIR.
    pub fn child(&self, name: &[u8]) -> io::Result<Option<Self>> {
        self.graph.run(async {
            match absent_as_none(self.graph.file_system.lookup(&Caller::default(), &self.inode, name).await)?
            {
                Some((inode, _)) if !inode.is_directory() => Err(Errno::NOTDIR),
                found => Ok(found.map(|(inode, _)| Self { graph: Arc::clone(&self.graph), inode })),
            }
        })
    }

    /// Like [`Self::child`], but creates a missing subdirectory with `mode`.
    pub fn child_or_new(&self, name: &[u8], mode: u32) -> io::Result<Self> {
        if let Some(existing) = self.child(name)? {
            return Ok(existing);
        }
        match self.new_child(name, mode) {
            Err(why) if why.kind() == io::ErrorKind::AlreadyExists => self.child(name)?.ok_or(why),
            made => made,
        }
    }

    /// Creates a subdirectory. Of several clients that do so at once, all but one fail with EEXIST.
    pub fn new_child(&self, name: &[u8], mode: u32) -> io::Result<Self> {
        let (inode, _) =
            self.graph.run(self.graph.file_system.mkdir(&Caller::default(), &self.inode, name, (mode, 0)))?;
        Ok(Self { graph: Arc::clone(&self.graph), inode })
    }

    /// Whether both are the same directory, and not just one that has taken the other's name.
    pub fn is(&self, other: &Self) -> bool {
        self.inode.gfid == other.inode.gfid
    }

    /// Removes the empty subdirectory `child`, if it still has this name. Another one with that name stays.
    pub fn remove_exactly(&self, name: &[u8], child: &Self) -> io::Result<()> {
        let caller = Caller::default();
        let removal = self.graph.file_system.rmdir_exactly(&caller, &self.inode, name, &child.inode);
        self.graph.run(async { absent_as_none(removal.await) }).map(drop)
    }

    /// Creates a symbolic link. Of several clients that do so at once, all but one fail with EEXIST.
    pub fn new_link(&self, name: &[u8], target: &[u8]) -> io::Result<()> {
        self.graph
            .run(self.graph.file_system.symlink(&Caller::default(), &self.inode, name, target, 0))
            .map(drop)
    }

    /// The target of a symbolic link, if that exists.
    pub fn link_target(&self, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let file_system = &self.graph.file_system;
        let caller = Caller::default();
        self.graph.run(async {
            match absent_as_none(file_system.lookup(&caller, &self.inode, name).await)? {
                Some((link, _)) => absent_as_none(file_system.read_link(&caller, &link).await),
                None => Ok(None),
            }
        })
    }

    /// Removes anything but a subdirectory, if it exists.
    pub fn remove_file(&self, name: &[u8]) -> io::Result<()> {
        let caller = Caller::default();
        let removal = self.graph.file_system.unlink(&caller, &self.inode, name);
        self.graph.run(async { absent_as_none(removal.await) }).map(drop)
    }

    /// Removes an empty subdirectory, if it exists.
    pub fn remove_child(&self, name: &[u8]) -> io::Result<()> {
        let caller = Caller::default();
        let removal =
            async { absent_as_none(self.graph.file_system.rmdir(&caller, &self.inode, name).await) };
        self.graph.run(removal).map(drop)
    }

    pub fn owner(&self) -> io::Result<u32> {
        self.graph
            .run(self.graph.file_system.attributes(&Caller::default(), &self.inode))
            .map(|found| found.uid)
    }

    pub fn set_mode(&self, mode: u32) -> io::Result<()> {
        let changes = SetAttributes { mode: Some(mode), ..SetAttributes::default() };
        self.graph
            .run(self.graph.file_system.set_attributes(&Caller::default(), &self.inode, &changes))
            .map(drop)
    }

    pub fn xattr(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let caller = Caller::default();
        let name = name.as_bytes();
        let read = async { absent_as_none(self.graph.file_system.xattrs(&caller, &self.inode, name).await) };
        Ok(self.graph.run(read)?.into_iter().flatten().find(|(key, _)| key == name).map(|(_, value)| value))
    }

    pub fn set_xattr(&self, name: &str, value: &[u8]) -> io::Result<()> {
        let caller = Caller::default();
        let name = name.as_bytes();
        self.graph.run(self.graph.file_system.set_xattr(&caller, &self.inode, name, Some(value), 0))
    }

    pub fn xattr_names(&self) -> io::Result<Vec<Vec<u8>>> {
        let caller = Caller::default();
        let read = async { absent_as_none(self.graph.file_system.xattrs(&caller, &self.inode, b"").await) };
        Ok(self.graph.run(read)?.into_iter().flatten().map(|(name, _)| name).collect())
    }

    /// Removes an xattr, if it exists.
    pub fn remove_xattr(&self, name: &str) -> io::Result<()> {
        let caller = Caller::default();
        let removal = self.graph.file_system.set_xattr(&caller, &self.inode, name.as_bytes(), None, 0);
        self.graph.run(async { absent_as_none(removal.await) }).map(drop)
    }

    /// Whether the volume has quota enabled.
    pub fn has_quota(&self) -> bool {
        self.graph.executor.run(self.graph.volume.is_counted())
    }

    /// The hard limit of the directory's quota.
    pub fn limit_bytes(&self) -> io::Result<Option<i64>> {
        let found = self.graph.run(self.graph.volume.directory_quota(self.inode.gfid))?;
        Ok(found.limit(LIMIT).map(|limit| limit.hard))
    }

    /// Sets the hard limit, and keeps the soft limit's percentage.
    pub fn set_limit_bytes(&self, hard: i64) -> io::Result<()> {
        let volume = &self.graph.volume;
        let gfid = self.inode.gfid;
        self.graph.run(async {
            let old = volume.directory_quota(gfid).await?.limit(LIMIT);
            let soft_percent = old.map_or(DEFAULT_SOFT_LIMIT, |limit| limit.soft_percent);
            volume.set_quota_limit(gfid, LIMIT, Some(Limit { hard, soft_percent })).await
        })
    }

    /// The size that df(1) shows here.
    pub fn size_bytes(&self) -> io::Result<u64> {
        let found = self.graph.run(self.graph.file_system.statfs(&Caller::default(), &self.inode))?;
        Ok(found.blocks.saturating_mul(found.frsize))
    }

    /// Makes the directory's names and attributes durable.
    pub fn sync(&self) -> io::Result<()> {
        self.graph.run(self.graph.file_system.sync_directory(&self.inode))
    }

    /// Removes everything below the directory.
    pub fn clear(&self) -> io::Result<()> {
        self.clear_within(self, 0)
    }

    /// What is too deep moves up to `top`, whose next listing has it.
    fn clear_within(&self, top: &Self, depth: usize) -> io::Result<()> {
        loop {
            let names = self.graph.run(self.first_names())?;
            if names.is_empty() {
                return Ok(());
            }
            let (subdirectories, removed) = self.graph.run(self.unlink_files(&names))?;
            let mut progress = removed;
            for name in subdirectories {
                let Some(child) = self.child(name)? else { continue };
                if depth < DEPTH_MAX {
                    child.clear_within(top, depth + 1)?;
                    self.remove_child(name)?;
                } else {
                    let unique = uuid::Uuid::from_bytes(child.inode.gfid).to_string();
                    let old = (&*self.inode, name);
                    let new = (&*top.inode, unique.as_bytes());
                    self.graph.run(self.graph.file_system.rename(&Caller::default(), old, new))?;
                }
                progress += 1;
            }
            // A name that is listed and cannot be found would be listed forever.
            if progress == 0 {
                return Ok(());
            }
        }
    }

    /// Up to [`BATCH`] names, each with whether it is a directory's.
    async fn first_names(&self) -> Result<Vec<(Vec<u8>, bool)>, Errno> {
        let file_system = &self.graph.file_system;
        let caller = Caller::default();
        let listing = file_system.open_dir(Arc::clone(&self.inode))?;
        let mut names = Vec::new();
        let mut has_more = Ok(true);
        while has_more == Ok(true) && names.len() < BATCH {
            let read = file_system.read_dir(&caller, &listing, names.len() as u64, |_, entry| {
                names.push((entry.name.clone(), entry.kind == u32::from(libc::DT_DIR)));
                names.len() < BATCH
            });
            has_more = read.await;
        }
        file_system.close_dir(&listing).await;
        has_more.map(|_| names)
    }

    /// Returns the names of the subdirectories, and the number of files removed.
    async fn unlink_files<'n>(&self, names: &'n [(Vec<u8>, bool)]) -> Result<(Vec<&'n [u8]>, usize), Errno> {
        let file_system = &self.graph.file_system;
        let caller = Caller::default();
        let unlink = async |(name, is_directory): &'n (Vec<u8>, bool)| match is_directory {
            true => (&name[..], Err(Errno::ISDIR)),
            false => (&name[..], file_system.unlink(&caller, &self.inode, name).await),
        };
        // All calls are awaited, because one that is dropped would keep its locks.
        let outcomes: Vec<_> = stream::iter(names).map(&unlink).buffer_unordered(PARALLELISM).collect().await;
        let mut subdirectories = Vec::new();
        let mut removed = 0;
        for (name, outcome) in outcomes {
            match outcome {
                Err(Errno::ISDIR) => subdirectories.push(name),
                outcome => removed += usize::from(absent_as_none(outcome)?.is_some()),
            }
        }
        Ok((subdirectories, removed))
    }
}
