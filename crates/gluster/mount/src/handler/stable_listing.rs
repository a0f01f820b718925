//! Listings for NFS servers, which open a directory anew for each reply and continue at the offset that the client sends.
//!
//! An ordinary offset counts entries, so it would skip names after a removal, and mean something else on another
//! replica. A stable offset is the hash of a name, and holds on every mount.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Instant;

use fuse::abi::{EntryOut, ReadIn};
use fuse::{Answer, Directory, Entry, Errno, Operation, Request};
use gluster_client::{DirEntry, DirStream, FileSystem, Inode};
use gluster_format::rpc::Caller;

use super::listing::{DOTS, RESTARTS_MAX, dots_after};
use super::sorted_names::{Part, STABLE, Target};
use super::{Handler, Outcome, to_fuse_errno};

/// The offset after which the first name follows.
const START: u64 = DOTS.len() as u64;

impl Handler {
    pub(super) fn needs_stable_offsets(&self, request: &Request<'_>, read: &ReadIn) -> bool {
        read.offset >= STABLE
            || read.offset <= START && (self.options.has_stable_offsets || request.is_from_nfsd())
    }

    /// Serves READDIR and READDIRPLUS. The entries have no attributes, because an NFS server looks each one up.
    pub(super) async fn list_stably(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        directory: &Arc<Inode>,
        request: &Request<'_>,
        read: &ReadIn,
    ) -> Outcome {
        let mut out = Directory::new(read.size);
        let mut push = |entry: &Entry<'_>| match request.operation {
            Operation::Readdirplus(_) => out.push_plus(&EntryOut::default(), entry),
            _ => out.push(entry),
        };
        let mut next = dots_after(read.offset).all(|dot| push(&dot)).then_some(read.offset.max(START));
        while let Some(offset) = next {
            let recent = (offset >= STABLE)
                .then(|| self.recent_parts.lock().find(directory.gfid, offset, Instant::now()));
            let (part, is_fresh) = match recent.flatten() {
                Some(part) => (part, false),
                None => (self.read_part(caller, volume, directory, offset).await?, true),
            };
            next = part.continuation();
            for (next_offset, name, Target { ino, kind }) in part.after(offset) {
                // NFS-Ganesha fails a listing that has a name which it cannot look up.
                if !is_fresh
                    && matches!(
                        volume.lookup(caller, directory, name).await,
                        Err(gluster_client::Errno::NOENT)
                    )
                {
                    continue;
                }
                if !push(&Entry { ino, next_offset, kind, name: OsStr::from_bytes(name) }) {
                    next = None;
                    break;
                }
            }
        }
        Ok(Answer::Bytes(out.into_bytes()))
    }

    /// Reads a whole directory for the names that follow an offset.
    async fn read_part(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        directory: &Arc<Inode>,
        after: u64,
    ) -> Result<Arc<Part>, Errno> {
        let mut part = Part::new(directory.gfid, after, Instant::now());
        let mut restarts = 0;
        loop {
            let stream = self.open_directory(volume, Arc::clone(directory))?;
            let outcome = self.read_into(caller, volume, &stream, &mut part).await;
            volume.close_dir(&stream).await;
            match outcome {
                Err(Errno::NOTCONN)
                    if restarts < RESTARTS_MAX && volume.health().unavailable_subvolumes().is_empty() =>
                {
                    restarts += 1;
                }
                outcome => break self.end_listing(volume, outcome)?,
            }
        }
        let part = Arc::new(part);
        self.recent_parts.lock().keep(&part, Instant::now());
        Ok(part)
    }

    async fn read_into(
        &self,
        caller: &Caller<'_>,
        volume: &FileSystem,
        stream: &DirStream,
        part: &mut Part,
    ) -> Result<(), Errno> {
        let mut count = 0;
        loop {
            let first = count;
            let take = |_, named: &DirEntry| {
                part.add(&named.name, Target { ino: self.listed_ino(named), kind: named.kind });
                count += 1;
                true
            };
            if !volume.read_dir(caller, stream, first, take).await.map_err(to_fuse_errno)? {
                return Ok(());
            }
        }
    }
}
