//! A local file system as a brick of a GlusterFS volume: what `storage/posix` and the translators above it do, with the same files.
//!
//! Straight-line code above system calls (`disk`). Whoever serves clients gives it requests, and sends what it answers. The process must have a
//! umask of 0: which permissions new files get is the clients' business.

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

/// A brick that is served.
#[derive(Debug)]
pub struct Brick {
    options: Options,
    policy: RwLock<Arc<Policy>>,
    tree: Tree,
    turns: Turns,
    /// Writes between whose attributes before and after there is to be no other.
    writes: Turns,
    opened: Opened,
    index: Index,
    locks: Locks,
    leases: Leases,
    interests: Interests,
    statistics: Statistics,
    /// Its disk has no more room than what is to be kept free.
    is_full: AtomicBool,
}

/// One of those who use a brick. What it has open and has locked ends with it: `Brick::forget`.
#[derive(Clone, Debug)]
pub struct Client {
    /// Tells its locks from those of others.
    pub id: ClientId,
    files: Arc<Files>,
    preludes: Arc<Preludes>,
    is_gone: Arc<AtomicBool>,
    /// The subdirectory that it has mounted, if any.
    root: OnceLock<Gfid>,
}

impl Client {
    /// Somebody who has nothing open yet. No two may have the same number.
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

/// Who wants something, and through which connection.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    /// On whose behalf.
    pub caller: &'a Caller<'a>,
    /// The connection's owner.
    pub client: &'a Client,
}

impl Brick {
    /// Its root.
    pub fn folder(&self) -> &std::path::Path {
        &self.options.directory
    }

    /// The name of its volume.
    pub fn volume(&self) -> &str {
        &self.options.volume
    }

    /// Locks that are held or waited for.
    pub fn lock_count(&self) -> usize {
        self.locks.total()
    }

    /// Inodes whose changes another replica has missed, so many at most. Reads the index on the disk.
    pub fn pending_heals(&self, most: usize) -> usize {
        self.index.pending_count(most)
    }

    /// An inode by its gfid, also one that has lost all its names and is open. If it is gone, the client has to look again.
    fn inode(&self, gfid: &Gfid) -> Result<Object> {
        match self.tree.object(gfid) {
            Err(Errno::NOENT) => self.opened.object(gfid).ok_or(Errno::STALE),
            other => other,
        }
    }

    /// An inode by an open file, or by its gfid if it was opened by nobody.
    fn inode_of(&self, call: &Call<'_>, fd: i64, gfid: &Gfid) -> Result<Object> {
        if fd == gluster_format::fop::ANONYMOUS_FD {
            return self.inode(gfid);
        }
        call.client.files.get(fd).map(|file| file.object())
    }

    /// A directory in which something is to be named.
    fn parent(&self, gfid: &Gfid, name: &[u8]) -> Result<Arc<Directory>> {
        if !tree::is_name(name) {
            return Err(Errno::INVAL);
        }
        if *gfid == gluster_format::ROOT && name == brick::PRIVATE.as_bytes() {
            return Err(Errno::PERM);
        }
        self.directory(gfid)
    }

    /// A directory by its gfid. If it is gone, the client has to look again.
    fn directory(&self, gfid: &Gfid) -> Result<Arc<Directory>> {
        match self.tree.directory(gfid) {
            Err(Errno::NOENT) => Err(Errno::STALE),
            other => other,
        }
    }

    /// The times that clients keep of an inode; none if they never did, or are not to.
    fn times(&self, object: &Object) -> Result<Option<Times>> {
        if self.policy().keeps_times { attributes::times(object) } else { Ok(None) }
    }

    /// All attributes of an inode.
    fn attributes(&self, object: &Object, gfid: Gfid) -> Result<Iatt> {
        Ok(attributes::iatt(Some(gfid), &object.stat()?, self.times(object)?.as_ref()))
    }

    /// Attributes of an inode that a call has changed.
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

    /// Its state as a part of a statedump.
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

    /// A client is gone: its files are closed, its locks are free, and those who waited for them have them.
    pub fn forget(&self, client: &Client) -> Vec<Ticket> {
        client.is_gone.store(true, Ordering::SeqCst);
        client.files.clear(&self.opened);
        let mut turns = self.locks.forget(client.id);
        turns.extend(self.end_leases(client));
        turns
    }
}

/// A file that is opened for a client, and what it is.
struct Opening {
    fd: Fd,
    gfid: Gfid,
}
