//! Serves a local directory as a GlusterFS brick. Does the work of upstream's `storage/posix` and the
//! brick-side translators above it, with the same on-disk layout.
//!
//! The crate is blocking code on top of the system calls in [`disk`] and has no sockets or threads. The
//! server passes each decoded request to [`Brick::serve`], from any number of threads, and sends the reply
//! and the upcalls that come back. It also calls [`Brick::tick`] periodically and [`Brick::release_client`]
//! after a disconnect.
//!
//! The process must run with umask 0, because clients send the mode and umask of each new file.

mod acting;
mod answer;
mod arbiter;
mod attributes;
mod contents;
mod copying;
mod creating;
pub mod disk;
mod gate;
mod health;
mod index;
mod interest;
mod leases;
mod listing;
mod locks;
mod naming;
mod notice;
mod object;
mod opened;
mod parked;
mod pending;
mod policy;
mod reclaim;
mod requested;
mod serve;
mod setting;
mod setup;
mod space;
mod statistics;
mod subdirectory;
#[cfg(test)]
mod tests;
mod tree;
mod xattrs;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, RwLock};

use gluster_format::iatt::{Iatt, Times};
use gluster_format::rpc::{CallTime, Caller};
use gluster_format::{Gfid, brick};
use rustix::io::{Errno, Result};

use attributes::{Turns, Whose};
use disk::Fd;
use index::Index;
use interest::Interests;
use leases::{Leases, Preludes};
use object::Object;
use opened::{Files, Opened};
use statistics::Statistics;
use tree::{Directory, Tree};

pub use leases::{Broken, TICK};
pub use locks::{ClientId, Locks, Ticket};
pub use notice::Notice;
pub use opened::OpenFiles;
pub use policy::{Modes, Policy};
pub use serve::Answer;
pub use setup::{Options, SetupError};
pub use space::Reserve;
pub use statistics::{Busy, Busyness};

/// An open brick: its gfid handles, heal index, open files, locks and leases. Shared by all threads that
/// serve requests.
///
/// A path that a client sends is a single name below a directory identified by gfid. No operation follows a
/// symbolic link, so a client cannot reach anything outside the brick.
#[derive(Debug)]
pub struct Brick {
    options: Options,
    policy: RwLock<Arc<Policy>>,
    tree: Tree,
    turns: Turns,
    /// Serializes writes to one inode when the client needs exact pre-op and post-op attributes.
    writes: Turns,
    opened: Opened,
    index: Index,
    locks: Locks,
    leases: Leases,
    interests: Interests,
    statistics: Statistics,
    /// Free space has fallen to `storage.reserve`.
    is_full: AtomicBool,
}

/// The brick's state for one client connection. Its open files, locks and leases last until
/// [`Brick::release_client`].
#[derive(Clone, Debug)]
pub struct Client {
    /// Identifies the connection in the lock and lease tables.
    pub id: ClientId,
    files: Arc<Files>,
    preludes: Arc<Preludes>,
    is_gone: Arc<AtomicBool>,
    /// The gfid of the mounted subdirectory, for a subdirectory mount.
    root: OnceLock<Gfid>,
}

impl Client {
    /// Creates the state for a new connection. `id` must be unique among the brick's clients.
    pub fn new(id: ClientId) -> Self {
        Self {
            id,
            files: Arc::default(),
            preludes: Arc::default(),
            is_gone: Arc::default(),
            root: OnceLock::new(),
        }
    }
}

/// The origin of a request: the caller's credentials and the connection that it arrived on.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// The uid, gids, pid and lock owner from the RPC header.
    pub caller: &'a Caller<'a>,
    pub client: &'a Client,
}

impl Brick {
    /// The path of the brick's root directory.
    pub fn folder(&self) -> &std::path::Path {
        &self.options.directory
    }

    pub fn volume(&self) -> &str {
        &self.options.volume
    }

    /// The number of granted and blocked locks of all kinds.
    pub fn lock_count(&self) -> usize {
        self.locks.total()
    }

    /// Counts the inodes in the heal index, up to `limit`. Reads the index directory from disk.
    pub fn pending_heals(&self, most: usize) -> usize {
        self.index.pending_count(most)
    }

    /// Resolves a gfid, including an unlinked inode that is still open. Fails with ESTALE if the inode no
    /// longer exists, which makes the client repeat its lookup.
    fn inode(&self, gfid: &Gfid) -> Result<Object> {
        match self.tree.object(gfid) {
            Err(Errno::NOENT) => self.opened.object(gfid).ok_or(Errno::STALE),
            other => other,
        }
    }

    /// Resolves a client's file descriptor, or the gfid if the descriptor is anonymous.
    fn inode_of(&self, call: &Call<'_>, fd: i64, gfid: &Gfid) -> Result<Object> {
        if fd == gluster_format::fop::ANONYMOUS_FD {
            return self.inode(gfid);
        }
        call.client.files.get(fd).map(|file| file.object())
    }

    /// Resolves the parent directory for an entry operation. Rejects invalid names (EINVAL) and `.glusterfs`
    /// in the root (EPERM).
    fn parent(&self, gfid: &Gfid, name: &[u8]) -> Result<Arc<Directory>> {
        if !tree::is_name(name) {
            return Err(Errno::INVAL);
        }
        if *gfid == gluster_format::ROOT && name == brick::PRIVATE.as_bytes() {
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
        if self.policy().keeps_times { attributes::times(object) } else { Ok(None) }
    }

    /// Builds the inode's `iatt` as clients see it.
    fn attributes(&self, object: &Object, gfid: Gfid) -> Result<Iatt> {
        Ok(attributes::iatt(Some(gfid), &object.stat()?, self.times(object)?.as_ref()))
    }

    /// Advances the inode's times as the call requests, registers the client for cache invalidation, and
    /// returns the new attributes.
    fn touched(&self, call: &Call<'_>, object: &Object, gfid: Gfid, whose: Whose) -> Result<Iatt> {
        self.seen(call.client.id, gfid);
        self.touched_at(call.caller.time, object, gfid, whose)
    }

    fn touched_at(&self, time: Option<CallTime>, object: &Object, gfid: Gfid, whose: Whose) -> Result<Iatt> {
        if !self.policy().keeps_times {
            return self.attributes(object, gfid);
        }
        attributes::touched(object, gfid, time, whose, &self.turns)
    }

    /// Formats the brick's posix and locks sections of a statedump.
    pub fn dump(&self) -> String {
        let (volume, files) = (&self.options.volume, self.opened.files());
        let mut text = format!(
            "[xlator.storage.posix.{volume}-posix]\nbase_path={}\nopen_files={}\nmax_open_files={}\n\n",
            self.options.directory.display(),
            files.now,
            files.most
        );
        for (gfid, locks) in self.locks.dump() {
            let path = self.path(&gfid).unwrap_or_default();
            let path = String::from_utf8_lossy(&path);
            text += &format!("[xlator.features.locks.{volume}-locks.inode]\npath={path}\n{locks}\n");
        }
        text
    }

    /// Closes the files of a disconnected client and releases its locks and leases. Returns the replies for
    /// other clients' calls that this unblocks.
    pub fn forget(&self, client: &Client) -> Vec<Ticket> {
        client.is_gone.store(true, Ordering::SeqCst);
        client.files.clear(&self.opened);
        let mut turns = self.locks.forget(client.id);
        turns.extend(self.end_leases(client));
        turns
    }
}

/// A file that CREATE has opened, with its gfid.
struct Opening {
    fd: Fd,
    gfid: Gfid,
}
