//! Records that an application has written to the secondary of geo-replication.
//!
//! A session stamps the secondary's root. The first change by an application under each stamp is stored as a
//! [`ForeignWrite`] before it is acknowledged, so a session finds out about a failover however long it was away.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use gluster_format::dict::Dict;
use gluster_format::fop::{Effect, Request};
use gluster_format::journal::{FOREIGN_WRITE_XATTR, ForeignWrite, STAMP_XATTR};
use gluster_format::{ROOT, brick, shard};
use parking_lot::Mutex;
use rustix::fs::XattrFlags;
use rustix::io::Result;

use crate::client::Call;
use crate::disk::SyncScope;
use crate::request::{GID, INTERNAL_FOP, MODE, MTIME, MTIME_NOW, UID, gfid_request};
use crate::response::Response;
use crate::store::Store;

/// Mounts with `no-root-squash` send this pid. So do healers, which never send CREATE.
const NO_ROOT_SQUASH_PID: i32 = -4;

/// The bits of a SETATTR for the mode, the owner, the group and the mtime. A mere reader sets the atime.
const OWNERSHIP_OR_MTIME: i32 = MODE | UID | GID | MTIME | MTIME_NOW;

#[derive(Debug)]
pub struct ForeignWrites {
    store: Arc<Store>,
    /// The next change by an application may have to be recorded. It spares all other changes the lock.
    is_armed: AtomicBool,
    /// The latest record, as long as the disk has not accepted it. The lock also orders the writes of the xattr.
    unstored: Mutex<Option<ForeignWrite>>,
}

/// Whether a client sets this xattr for its own purposes, such as a layout or the times.
fn is_bookkeeping(name: &[u8]) -> bool {
    name.starts_with(b"trusted.glusterfs.") || name == b"set-ctime-mdata"
}

/// Whether a request changes what applications see. A client that only reads also repairs directories, link files and shards.
fn is_visible(request: &Request<'_>) -> bool {
    let is_repair = |xdata: &Dict<'_>| {
        xdata.contains(INTERNAL_FOP)
            || xdata.contains(brick::LINK_TO)
            || gfid_request(xdata).is_some_and(shard::is_internal_directory)
    };
    match request {
        Request::XattrOp(_) | Request::FXattrOp(_) | Request::Lease(_) => false,
        Request::MkNod(r) => r.parent != shard::DIRECTORY && !is_repair(&r.xdata),
        Request::MkDir(r) => !is_repair(&r.xdata),
        Request::Unlink(r) => !r.xdata.contains("unlink-only-if-dht-linkto-file"),
        Request::SetAttr(r) => r.valid & OWNERSHIP_OR_MTIME != 0 && !is_repair(&r.xdata),
        Request::FSetAttr(r) => r.valid & OWNERSHIP_OR_MTIME != 0,
        Request::SetXattr(r) => {
            !is_repair(&r.xdata) && r.values.pairs.iter().any(|(name, _)| !is_bookkeeping(name))
        }
        Request::RemoveXattr(r) => !is_bookkeeping(&r.name),
        request => request.footprint().is_some_and(|footprint| footprint.effect == Effect::Changes),
    }
}

impl ForeignWrites {
    pub fn new(store: &Arc<Store>) -> Self {
        Self { store: Arc::clone(store), is_armed: true.into(), unstored: Mutex::default() }
    }

    /// Must follow the execution of a request, and precede its reply.
    pub fn note(&self, call: &Call<'_>, request: &Request<'_>, response: &Response) {
        if matches!(request, Request::SetXattr(r) if r.gfid == ROOT && r.values.contains(STAMP_XATTR)) {
            let _order = self.unstored.lock();
            self.is_armed.store(true, Ordering::Release);
            return;
        }
        if !self.is_armed.load(Ordering::Acquire) {
            return;
        }
        let pid = call.caller.pid;
        let is_application = pid >= 0 || pid == NO_ROOT_SQUASH_PID && matches!(request, Request::Create(_));
        if !is_application || !is_visible(request) || response.has_failed() {
            return;
        }
        let mut unstored = self.unstored.lock();
        // After a failure the brick answers from memory, and the next change tries the disk again.
        if self.record(&mut unstored).is_ok() {
            *unstored = None;
            self.is_armed.store(false, Ordering::Release);
        }
    }

    fn record(&self, unstored: &mut Option<ForeignWrite>) -> Result<()> {
        let root = &self.store.tree().root;
        let Some(stamp) = root.object().xattr(STAMP_XATTR)? else { return Ok(()) };
        if unstored.is_none()
            && ForeignWrite::decode(&self.stored()?).is_some_and(|earlier| earlier.stamp == stamp)
        {
            return Ok(());
        }
        unstored.take_if(|earlier| earlier.stamp != stamp);
        let time_s = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let bytes = unstored.get_or_insert(ForeignWrite { time_s, stamp }).encode();
        root.object().set_xattr(FOREIGN_WRITE_XATTR, &bytes, XattrFlags::empty())?;
        root.fd.open_directory(b".")?.sync(SyncScope::Inode)
    }

    fn stored(&self) -> Result<Vec<u8>> {
        Ok(self.store.tree().root.object().xattr(FOREIGN_WRITE_XATTR)?.unwrap_or_default())
    }

    /// What a client reads: the latest record, or a NUL if there is none.
    pub fn xattr(&self) -> Result<Vec<u8>> {
        let mut value = match &*self.unstored.lock() {
            Some(write) => write.encode(),
            None => self.stored()?,
        };
        if value.is_empty() {
            value.push(0);
        }
        Ok(value)
    }
}
