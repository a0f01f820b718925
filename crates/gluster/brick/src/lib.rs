//! Serves a local directory as a GlusterFS brick. Does the work of upstream's `storage/posix` and the
//! brick-side translators above it, with the same on-disk layout.
//!
//! The crate is blocking code on top of the system calls in [`disk`] and has no sockets. The
//! server passes each decoded request to [`Brick::serve`], from any number of threads, and sends the reply
//! and the upcalls that come back. It also calls [`Brick::tick`], [`Brick::expire_leases`] and
//! [`Brick::retry_locked_io`] periodically and [`Brick::release_client`] after a disconnect, and runs [`Brick::serve_quota_waiters`] on a thread of its own.
//!
//! The process must run with umask 0, because clients send the mode and umask of each new file.

mod admission;
mod arbiter;
mod attributes;
mod callback;
mod client;
mod create;
mod create_echo;
mod credentials;
mod data_ops;
mod debugging;
mod deferral;
pub mod disk;
mod dispatch;
mod entry_ops;
mod fd_table;
mod handle;
mod health;
mod index;
mod leases;
mod locked_io;
mod locks;
mod mandatory;
mod migration;
mod object;
mod outcome;
mod parents;
mod parked;
mod payload;
mod policy;
mod quota;
mod readdir;
mod reclaim;
mod removed_directories;
mod retention;
mod setattr;
mod setup;
mod space;
mod statistics;
mod striped_locks;
mod subdirectory;
#[cfg(test)]
mod test_brick;
#[cfg(test)]
mod tests;
mod thin_arbiter;
mod trash;
mod upcall;
mod write_locks;
mod xattr_fill;
mod xattrop;
mod xattrs;

use std::sync::Arc;

use gluster_format::iatt::{Iatt, Times};
use gluster_format::rpc::CallTime;
use gluster_format::{Gfid, brick};
use rustix::io::{Errno, Result};

use attributes::TimeScope;
use debugging::Debugging;
use fd_table::OpenInodes;
use handle::{Directory, HandleTree};
use index::Index;
use leases::Leases;
use locked_io::LockedIo;
use mandatory::MandatoryLocking;
use migration::HeldFiles;
use object::Object;
use policy::CurrentPolicy;
use quota::Quota;
use removed_directories::RemovedDirectories;
use space::ReserveState;
use statistics::Statistics;
use striped_locks::StripedLocks;
use upcall::UpcallRegistry;
use write_locks::WriteLocks;

pub use callback::Upcall;
pub use client::{Call, Client};
pub use debugging::{DebugPolicy, DelayPolicy, ErrorPolicy, Fault, Operations, TracePolicy};
pub use dispatch::Response;
pub use fd_table::{OpenFileCount, Opener};
pub use health::LANDFILL_INTERVAL;
pub use leases::{CompoundError, TICK};
pub use locks::{ClientId, Locks, PendingReply};
pub use mandatory::MandatoryPolicy;
pub use parked::UNLINK_DIRECTORY;
pub use payload::Payload;
pub use policy::{Modes, Policy};
pub use quota::{QuotaPolicy, QuotaReport};
pub use retention::RetentionPolicy;
pub use setup::{BrickConfig, SetupError};
pub use space::Reserve;
pub use statistics::{TopOp, TopScore};
pub use trash::TrashPolicy;

/// An open brick: its gfid handles, heal index, open files, locks and leases. Shared by all threads that
/// serve requests. Each part keeps its state private to its module.
///
/// A path that a client sends is a single name below a directory identified by gfid. No operation follows a
/// symbolic link, so a client cannot reach anything outside the brick.
#[derive(Debug)]
pub struct Brick {
    config: BrickConfig,
    policy: CurrentPolicy,
    tree: HandleTree,
    /// Serializes read-modify-write sequences on an inode's xattrs.
    inode_locks: StripedLocks,
    write_locks: WriteLocks,
    open_inodes: OpenInodes,
    index: Index,
    locks: Locks,
    leases: Leases,
    removed_directories: RemovedDirectories,
    upcall_registry: UpcallRegistry,
    statistics: Statistics,
    reserve: ReserveState,
    quota: Quota,
    mandatory: MandatoryLocking,
    locked_io: LockedIo,
    held_files: HeldFiles,
    debugging: Debugging,
}

/// The inodes that a brick holds in memory. It resolves all others on the disk for each request.
#[derive(Clone, Copy, Debug)]
pub struct InodeCounts {
    /// Files and directories that clients have open.
    pub open: usize,
    pub cached_directories: usize,
    pub cached_directories_max: usize,
}

impl Brick {
    /// The path of the brick's root directory.
    pub fn root_path(&self) -> &std::path::Path {
        &self.config.directory
    }

    pub fn volume(&self) -> &str {
        &self.config.volume
    }

    /// The number of granted and blocked locks of all kinds.
    pub fn lock_count(&self) -> usize {
        self.locks.total()
    }

    pub fn inode_counts(&self) -> InodeCounts {
        let (cached_directories, cached_directories_max) = self.tree.cache_size();
        InodeCounts { open: self.open_inodes.inode_count(), cached_directories, cached_directories_max }
    }

    /// Counts the inodes in the heal index, up to `limit`. Reads the index directory from disk.
    pub fn pending_heals(&self, limit: usize) -> usize {
        self.index.pending_count(limit)
    }

    /// Resolves a gfid, including an unlinked inode that is still open. Fails with ESTALE if the inode no
    /// longer exists, which makes the client repeat its lookup.
    fn inode(&self, gfid: &Gfid) -> Result<Object> {
        match self.tree.object(gfid) {
            Err(Errno::NOENT) => self.open_inodes.object(gfid).ok_or(Errno::STALE),
            other => other,
        }
    }

    /// Resolves a client's file descriptor, or the gfid if the descriptor is anonymous.
    fn inode_of_fd(&self, call: &Call<'_>, fd: i64, gfid: &Gfid) -> Result<Object> {
        if fd == gluster_format::fop::ANONYMOUS_FD {
            return self.inode(gfid);
        }
        call.client.fd_table.get(fd).map(|file| file.object())
    }

    /// Resolves the parent directory for an entry operation. Rejects invalid names (EINVAL) and `.glusterfs`
    /// in the root (EPERM).
    fn parent(&self, gfid: &Gfid, name: &[u8]) -> Result<Arc<Directory>> {
        if !handle::is_valid_name(name) {
            return Err(Errno::INVAL);
        }
        if *gfid == gluster_format::ROOT && name == brick::INTERNAL_DIR.as_bytes() {
            return Err(Errno::PERM);
        }
        self.directory(gfid)
    }

    /// Resolves a directory's gfid. Fails with ESTALE if the directory no longer exists, which makes the
    /// client repeat its lookup.
    fn directory(&self, gfid: &Gfid) -> Result<Arc<Directory>> {
        match self.tree.directory(gfid) {
            Err(Errno::NOENT) => Err(Errno::STALE),
            other => other,
        }
    }

    /// The inode's times from `trusted.glusterfs.mdata`, or `None` if the xattr is missing or
    /// `features.ctime` is off.
    fn times(&self, object: &Object) -> Result<Option<Times>> {
        if self.policy().stores_times { attributes::times(object) } else { Ok(None) }
    }

    /// Builds the inode's `iatt` as clients see it.
    fn attributes(&self, object: &Object, gfid: Gfid) -> Result<Iatt> {
        Ok(attributes::iatt(Some(gfid), &object.stat()?, self.times(object)?.as_ref()))
    }

    /// Advances the inode's times as the call requests, registers the client for cache invalidation, and
    /// returns the new attributes.
    fn touch(&self, call: &Call<'_>, object: &Object, gfid: Gfid, scope: TimeScope) -> Result<Iatt> {
        self.record_access(call.client.id, gfid);
        self.touch_at(call.caller.time, object, gfid, scope)
    }

    fn touch_at(
        &self,
        time: Option<CallTime>,
        object: &Object,
        gfid: Gfid,
        scope: TimeScope,
    ) -> Result<Iatt> {
        if !self.policy().stores_times {
            return self.attributes(object, gfid);
        }
        attributes::touch(object, gfid, time, scope, &self.inode_locks)
    }

    /// Formats the brick's posix, index, inode, locks and debugging sections of a statedump.
    pub fn statedump(&self) -> String {
        let (volume, files) = (&self.config.volume, self.open_inodes.file_count());
        let mut text = format!(
            "[xlator.storage.posix.{volume}-posix]\nbase_path={}\nopen_files={}\nmax_open_files={}\n\n",
            self.config.directory.display(),
            files.current,
            files.peak
        );
        let pending = self.index.pending_count(usize::MAX);
        text += &format!("[xlator.features.index.{volume}-index]\nxattrop-pending-count={pending}\n\n");
        for ((gfid, count), number) in self.open_inodes.counts().into_iter().zip(1..) {
            let (directory, gfid) = (self.config.directory.display(), uuid::Uuid::from_bytes(gfid));
            text +=
                &format!("[conn.1.bound_xl.{directory}.active.{number}]\ngfid={gfid}\nfd-count={count}\n\n");
        }
        for (gfid, locks) in self.locks.dump() {
            let path = self.path(&gfid).unwrap_or_default();
            let path = String::from_utf8_lossy(&path);
            text += &format!("[xlator.features.locks.{volume}-locks.inode]\npath={path}\n{locks}\n");
        }
        text + &self.debugging.dump(&self.policy().debugging, volume)
    }

    /// Closes the files of a disconnected client and releases its locks and leases. Returns the replies for
    /// other clients' calls that this unblocks.
    pub fn release_client(&self, client: &Client) -> Vec<PendingReply> {
        let closed = client.disconnect(&self.open_inodes);
        if let Some(retention) = &self.policy().retention {
            closed.iter().for_each(|file| self.close_for_retention(retention, file));
        }
        drop(closed);
        let mut unblocked = self.locks.remove_client(client.id);
        unblocked.extend(self.release_leases(client));
        unblocked
    }
}
