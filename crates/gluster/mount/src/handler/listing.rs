//! READDIR and READDIRPLUS.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use fuse::abi::{EntryOut, ReadIn};
use fuse::{Answer, Directory, Entry, Errno};
use gluster_client::{DirEntry, DirStream, FileSystem, Inode};
use gluster_format::rpc::Caller;

use super::{Handler, Open, Outcome, to_fuse_errno};
use crate::kernel_cache::PendingReply;

/// The entries at the first two offsets of every directory.
pub(super) const DOTS: [&str; 2] = [".", ".."];

/// The inode number of an entry whose inode is not known (`FUSE_UNKNOWN_INO`).
const UNKNOWN_INO: u64 = 0xffff_ffff;

/// How often one request starts the listing again after it has lost a brick.
pub(super) const RESTARTS_MAX: usize = 2;

/// The extra context of a READDIRPLUS: the pending reply, and the directory's node ID and inode.
type Plus<'a> = (&'a PendingReply, u64, &'a Inode);

/// Those of `.` and `..` that follow an offset.
pub(super) fn dots_after(offset: u64) -> impl Iterator<Item = Entry<'static>> {
    let ino = UNKNOWN_INO;
    let kind = libc::DT_DIR.into();
    let dots = DOTS.into_iter().zip(1..).filter(move |(_, next_offset)| *next_offset > offset);
    dots.map(move |(name, next_offset)| Entry { ino, next_offset, kind, name: OsStr::new(name) })
}

impl Handler {
    pub(super) fn open_directory(&self, volume: &FileSystem, inode: Arc<Inode>) -> Result<DirStream, Errno> {
        let stream = volume.open_dir(inode).map_err(to_fuse_errno)?;
        Ok(if self.options.lists_attributes { stream } else { stream.names_only() })
    }

    /// The open directory for the FUSE handle `fh`. It is reopened first if it is from the previous daemon process, or
    /// from an earlier graph, which may lack a subvolume.
    async fn directory(
        &self,
        volume: &Arc<FileSystem>,
        node: u64,
        fh: u64,
    ) -> Result<Arc<Open<DirStream>>, Errno> {
        if self.directories.inherited(fh).is_some() || !Arc::ptr_eq(&self.directories.get(fh)?.volume, volume)
        {
            self.reopen_directory(volume, node, fh).await?;
        }
        self.directories.get(fh)
    }

    /// Lists the directory from the start again, without the names that the kernel already has.
    async fn reopen_directory(&self, volume: &Arc<FileSystem>, node: u64, fh: u64) -> Result<(), Errno> {
        let handle = self.open_directory(volume, self.inode(volume, node).await?)?;
        if let Ok(old) = self.directories.get(fh) {
            old.volume.close_dir(&old.handle).await;
        }
        self.directories.replace(fh, Open { volume: Arc::clone(volume), handle });
        self.positions.lock().restart(fh);
        Ok(())
    }

    pub(super) async fn release_directory(&self, fh: u64) {
        self.positions.lock().close(fh);
        if let Some(listing) = self.directories.remove(fh) {
            listing.volume.close_dir(&listing.handle).await;
        }
    }

    /// Serves READDIR, or READDIRPLUS if `plus` is given.
    pub(super) async fn list(
        &self,
        caller: &Caller<'_>,
        volume: &Arc<FileSystem>,
        (node, read): (u64, &ReadIn),
        plus: Option<Plus<'_>>,
    ) -> Outcome {
        let mut out = Directory::new(read.size);
        let mut restarts = 0;
        loop {
            match self.fill(caller, volume, (node, read), plus, &mut out).await {
                // The next request meets the error again.
                Err(_) if !out.as_bytes().is_empty() => break,
                // Another replica has the entries, or the subvolume has returned.
                Err(Errno::NOTCONN)
                    if restarts < RESTARTS_MAX && volume.health().unavailable_subvolumes().is_empty() =>
                {
                    restarts += 1;
                    Box::pin(self.reopen_directory(volume, node, read.fh)).await?;
                }
                outcome => break self.end_listing(volume, outcome)?,
            }
        }
        Ok(Answer::Bytes(out.into_bytes()))
    }

    /// What the reader of a directory learns of a listing's outcome.
    pub(super) fn end_listing(&self, volume: &FileSystem, outcome: Result<(), Errno>) -> Result<(), Errno> {
        match outcome {
            Err(Errno::NOTCONN)
                if self.options.allows_partial_listings && volume.health().has_available_subvolume() =>
            {
                Ok(())
            }
            // readdir(3) would take ENOENT for the end of the directory.
            Err(Errno::NOENT) => Err(Errno::STALE),
            outcome => outcome,
        }
    }

    /// A file that was put on a brick has no gfid until its first lookup, and readdir(3) skips inode 0.
    pub(super) fn listed_ino(&self, named: &DirEntry) -> u64 {
        Some(self.ino(&named.attributes.gfid)).filter(|ino| *ino != 0).unwrap_or(UNKNOWN_INO)
    }

    /// Adds entries to `out` until it is full or the directory ends.
    async fn fill(
        &self,
        caller: &Caller<'_>,
        volume: &Arc<FileSystem>,
        (node, read): (u64, &ReadIn),
        plus: Option<Plus<'_>>,
        out: &mut Directory,
    ) -> Result<(), Errno> {
        let listing = self.directory(volume, node, read.fh).await?;
        let mut push = |entry: &Entry<'_>, known: &EntryOut| {
            if plus.is_some() { out.push_plus(known, entry) } else { out.push(entry) }
        };
        let mut has_room = dots_after(read.offset).all(|dot| push(&dot, &EntryOut::default()));
        let start = read.offset.saturating_sub(DOTS.len() as u64);
        let mut resumed = self.positions.lock().seek(read.fh, start);
        if listing.handle.has_passed(start - resumed.base).await {
            let mut positions = self.positions.lock();
            positions.restart(read.fh);
            resumed = positions.seek(read.fh, start);
        }
        let mut index = start - resumed.base;
        while has_room {
            let mut next = None;
            let take = |_, named: &DirEntry| next.replace(named.clone()).is_some();
            volume.read_dir(caller, &listing.handle, index, take).await.map_err(to_fuse_errno)?;
            let Some(named) = next else { break };
            let position = resumed.base + index;
            index += 1;
            if resumed.skips(&named.name) {
                continue;
            }
            let known = match plus {
                Some(plus) => self.entry_of(caller, volume, plus, &named).await.unwrap_or_default(),
                None => EntryOut::default(),
            };
            let ino = self.listed_ino(&named);
            let next_offset = DOTS.len() as u64 + position + 1;
            has_room = push(
                &Entry { ino, next_offset, kind: named.kind, name: OsStr::from_bytes(&named.name) },
                &known,
            );
            if has_room {
                self.positions.lock().deliver(read.fh, position, &named.name);
            } else {
                self.nodes.forget(known.nodeid, 1);
            }
        }
        Ok(())
    }

    /// The attributes to return with a directory entry in a READDIRPLUS reply, or `None` if they might be
    /// stale. Returning them raises the kernel's lookup count of the inode.
    async fn entry_of(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        (pending, node, directory): Plus<'_>,
        named: &DirEntry,
    ) -> Option<EntryOut> {
        let mut entry = if named.is_leased {
            // The listing may be as old as the directory handle, so look the name up in the current lease
            // cache.
            let (inode, found) = volume.lookup(caller, directory, &named.name).await.ok()?;
            self.entry(inode, &found)
        } else if self.connections.has_leases() {
            return None;
        } else {
            let (inode, found) = volume.resolve_entry(named)?;
            self.entry(inode, &found)
        };
        self.set_timeouts(pending, node, OsStr::from_bytes(&named.name), &mut entry);
        Some(entry)
    }
}
