//! Outdates a file's signature before the file changes.
//!
//! While bitrot detection is off, files change without that. The brick records such a gap, and afterwards begins a
//! new epoch, in which the earlier signatures do not count.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use gluster_format::Gfid;
use gluster_format::bitrot::{QUARANTINE, QUARANTINE_BASE, SIGNATURE, Signature, VERSION};
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{Mode, OFlags, XattrFlags};
use rustix::io::{Errno, Result};

use super::changes::Changes;
use super::marks::{Marks, is_damaged};
use crate::object::Object;
use crate::store::Store;
use crate::striped_locks::StripedLocks;

/// An xattr of the quarantine: the start of the epoch in seconds, and a byte that is 1 during a gap.
const EPOCH: &str = "trusted.lockstep.epoch";

#[derive(Debug)]
pub struct Versioning {
    store: Arc<Store>,
    is_on: AtomicBool,
    epoch_s: AtomicU32,
    changes: Mutex<Changes>,
    /// Held while a file's xattrs are read in order to change them.
    locks: StripedLocks,
}

/// Keeps a file from being signed.
pub struct Change<'a> {
    versioning: &'a Versioning,
    gfid: Gfid,
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        self.versioning.changes().end_change(&self.gfid);
    }
}

impl Versioning {
    pub fn new(store: &Arc<Store>) -> Self {
        let (is_on, epoch_s, changes, locks) = Default::default();
        Self { store: Arc::clone(store), is_on, epoch_s, changes, locks }
    }

    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    pub(super) fn changes(&self) -> MutexGuard<'_, Changes> {
        self.changes.lock()
    }

    pub(super) fn lock(&self, gfid: &Gfid) -> MutexGuard<'_, ()> {
        self.locks.lock(gfid)
    }

    /// Follows the option. After a failure versions keep rising, which is safe in any case.
    pub fn switch(&self, is_on: bool, now: Duration) -> Result<()> {
        let switched = if is_on { self.begin(now) } else { self.interrupt() };
        let was_on = self.is_on.swap(is_on || switched.is_err(), Ordering::AcqRel);
        if !is_on {
            self.changes().forget_all();
        } else if !was_on {
            self.changes().note_unknown_files();
        }
        switched
    }

    fn quarantine(&self) -> Object {
        Object::within(&self.store.tree().root.fd, QUARANTINE.as_bytes())
    }

    /// The start of the epoch, and whether a gap has followed. GlusterFS records neither.
    fn stored_epoch(&self) -> Result<(u32, bool)> {
        Ok(match self.quarantine().xattr(EPOCH)?.as_deref() {
            None => (0, false),
            Some(&[a, b, c, d, gap]) => (u32::from_be_bytes([a, b, c, d]), gap != 0),
            Some(_) => (0, true),
        })
    }

    fn store_epoch(&self, epoch_s: u32, has_gap: bool) -> Result<()> {
        let value = [&epoch_s.to_be_bytes()[..], &[has_gap.into()]].concat();
        self.quarantine().set_xattr(EPOCH, &value, XattrFlags::empty())?;
        self.store.tree().sync_inode(&self.quarantine())
    }

    fn begin(&self, now: Duration) -> Result<()> {
        // Until the epoch is known, no signature counts.
        if !self.is_on() {
            self.epoch_s.store(u32::MAX, Ordering::Release);
        }
        let root = &self.store.tree().root.fd;
        match root.mkdir(QUARANTINE.as_bytes(), Mode::from_raw_mode(0o600)) {
            Ok(()) => self.store.tree().sync_inode(&self.quarantine())?,
            Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno),
        }
        let (mut epoch_s, has_gap) = self.stored_epoch()?;
        if has_gap {
            epoch_s = epoch_s.max(now.as_secs() as u32).saturating_add(1);
            self.store_epoch(epoch_s, false)?;
        }
        self.epoch_s.store(epoch_s, Ordering::Release);
        let base = format!("{QUARANTINE}/{QUARANTINE_BASE}");
        root.open(base.as_bytes(), OFlags::CREATE | OFlags::WRONLY, Mode::empty()).map(drop)
    }

    fn interrupt(&self) -> Result<()> {
        match self.stored_epoch() {
            // No file of this brick was ever signed.
            Err(Errno::NOENT) | Ok((_, true)) => Ok(()),
            stored => self.store_epoch(stored?.0, true),
        }
    }

    /// The signature that the file's contents must match, if it has one.
    pub(super) fn signature(&self, file: &Object) -> Result<Option<Signature>> {
        let marks = Marks::read(file)?;
        let is_of_epoch = marks.version.is_some_and(|it| it.since_s >= self.epoch_s.load(Ordering::Acquire));
        Ok(marks.current().filter(|_| is_of_epoch))
    }

    /// Must precede every change of a file's contents. Fails with EIO if the copy is damaged.
    pub(super) fn begin_change(
        &self,
        gfid: Gfid,
        file: impl FnOnce() -> Result<Object>,
    ) -> Result<Change<'_>> {
        let _guard = self.lock(&gfid);
        let mut changes = self.changes();
        if !changes.contains(&gfid) {
            drop(changes);
            let file = file()?;
            if is_damaged(&file)? {
                return Err(Errno::IO);
            }
            self.outdate(&file)?;
            changes = self.changes();
        }
        changes.begin_change(gfid);
        Ok(Change { versioning: self, gfid })
    }

    /// Raises the version of a signed file. The caller holds the file's lock.
    pub(super) fn outdate(&self, file: &Object) -> Result<()> {
        let marks = Marks::read(file)?;
        if marks.current().is_some() {
            let version = marks.next_version(marks.version.map_or(0, |it| it.since_s));
            file.set_xattr(VERSION, &version.encode(), XattrFlags::empty())?;
        }
        // A process that was killed may have raised the version without flushing it.
        if marks.signature.is_some() { self.store.tree().sync_inode(file) } else { Ok(()) }
    }

    /// Queues a file for the signer if it needs a signature.
    pub(super) fn adopt(&self, gfid: Gfid, file: &Object) -> Result<()> {
        let _guard = self.lock(&gfid);
        if !self.changes().contains(&gfid) && self.signature(file)?.is_none() && !is_damaged(file)? {
            self.outdate(file)?;
            self.changes().add(gfid);
        }
        Ok(())
    }

    /// Signs a file, unless it has changed since the signer began with it. Returns whether it is signed.
    pub(super) fn sign(&self, gfid: &Gfid, file: &Object, digest: [u8; 32]) -> Result<bool> {
        let _guard = self.lock(gfid);
        let epoch_s = self.epoch_s.load(Ordering::Acquire);
        if epoch_s == u32::MAX || !self.changes().end_signing(gfid) {
            return Ok(false);
        }
        // GlusterFS cannot look up a file that has a signature but no version.
        let version = Marks::read(file)?.next_version(epoch_s);
        file.set_xattr(VERSION, &version.encode(), XattrFlags::empty())?;
        let signature = Signature { version: version.number, digest };
        file.set_xattr(SIGNATURE, &signature.encode(), XattrFlags::empty()).map(|()| true)
    }
}
