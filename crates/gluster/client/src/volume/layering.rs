//! What a layer above DHT needs beyond the file system operations: xattrs with each lookup, counters in xattrs,
//! and locks of its own. All of them follow a file through migrations, and reach it after it was unlinked while
//! open.

use gluster_format::Gfid;
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::errno::{ensure, optional};
use gluster_sets::inode::{Fds, Inode, RequestedXattrs};
use gluster_sets::lock::{HeldLocks, Lock};
use gluster_sets::operation::{CounterUpdate, Loc, LookupResult, MetadataLock, MetadataTarget};

use super::Volume;
use super::lookup::ATTEMPTS_MAX;
use crate::{Errno, LogicalTime, Result};

/// What a name must refer to for an unlink or rename to proceed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Expected {
    Anything,
    /// This inode, or nothing.
    Exactly(Option<Gfid>),
}

impl Expected {
    pub(super) fn check(self, found: Option<&Inode>) -> Result<()> {
        match self {
            Self::Exactly(gfid) if gfid != found.map(|inode| inode.gfid) => Err(Errno::AGAIN),
            _ => Ok(()),
        }
    }
}

/// A file's current attributes and requested xattrs.
#[derive(Clone, Debug)]
pub(crate) struct Inspection {
    pub attributes: Iatt,
    pub xattrs: RequestedXattrs,
    /// The length of the longest copy that is not blamed. An interrupted write may have reached only that one.
    pub longest: u64,
    /// The descriptors through which the file was reached, if it is unlinked.
    fds: Option<Fds>,
}

impl Inspection {
    fn new(found: LookupResult, fds: Option<Fds>) -> Self {
        Self { attributes: found.attributes, xattrs: found.requested, longest: found.longest, fds }
    }
}

/// An exclusive INODELK on a whole file. It is not released on drop: pass it to [`Volume::unlock_file`].
pub(crate) struct FileLock<'a> {
    at: usize,
    held: HeldLocks<'a>,
}

/// A moment at which this client had leases on a file, and no change of it in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watch {
    at: usize,
    epoch: u64,
    since: LogicalTime,
}

impl Volume {
    /// Returns `None` if leases would not reveal every later change of the file.
    pub(crate) fn watch_file(&self, inode: &Inode) -> Option<Watch> {
        let watch = Watch { at: inode.subvolume(), epoch: self.transport.epoch(), since: LogicalTime::now() };
        self.is_unchanged(inode, watch).then_some(watch)
    }

    /// Whether it is certain that no client has changed the file, and no brick has come or gone.
    pub(crate) fn is_unchanged(&self, inode: &Inode, Watch { at, epoch, since }: Watch) -> bool {
        (at, epoch) == (inode.subvolume(), self.transport.epoch())
            && self.subvolumes[at].is_unchanged_since(&inode.gfid, since)
    }

    /// Whether another client can have buffered changes of the file, which [`Self::inspect_file`] would wait for.
    pub(crate) fn may_be_delegated(&self, inode: &Inode) -> bool {
        self.subvolumes[inode.subvolume()].delegations().are_offered()
    }

    /// Releases this client's eager lock on a file that it has written through anonymous descriptors.
    pub(crate) async fn finish_writes(&self, inode: &Inode) {
        self.subvolumes[inode.subvolume()].finish_writes(inode).await;
    }

    async fn lookup_file(&self, at: usize, gfid: Gfid, fds: Option<&Fds>) -> Result<LookupResult> {
        let found = match fds {
            Some(fds) => Box::pin(self.subvolumes[fds.subvolume].lookup_open(gfid, fds)).await,
            None => self.subvolumes[at].lookup(&Caller::default(), Loc::Inode(gfid)).await,
        }?;
        if found.has_stale_metadata { Err(Errno::NOTCONN) } else { Ok(found) }
    }

    /// Reads a file's attributes and requested xattrs. Under a lease this needs no call.
    pub(crate) async fn inspect_file(&self, inode: &Inode) -> Result<Inspection> {
        let look = async |at: usize| {
            let found = self.lookup_file(at, inode.gfid, None).await?;
            let seen = found.attributes.clone();
            Ok((Inspection::new(found, None), Some(seen)))
        };
        let errno = match self.at_current_location(inode, look).await {
            Err(errno @ (Errno::NOENT | Errno::STALE)) => errno,
            found => return found,
        };
        let fds = inode.open_fds().ok_or(errno)?;
        let found = self.lookup_file(fds.subvolume, inode.gfid, Some(&fds)).await?;
        if found.is_link_file() {
            // The descriptors refer to the emptied source of a migration.
            return Err(Errno::STALE);
        }
        Ok(Inspection::new(found, Some(fds)))
    }

    pub(crate) async fn is_healed(&self, inode: &Inode) -> Result<bool> {
        self.subvolumes[inode.subvolume()].healer().is_healed(inode).await
    }

    /// Whether a file still has the name under which this client last saw it.
    pub(crate) async fn keeps_name(&self, inode: &Inode) -> Result<bool> {
        let Some((parent, name)) = inode.name() else { return Ok(false) };
        self.inode_on(inode.subvolume(), inode.gfid).has_name(parent, &name).await
    }

    /// Like [`Self::keeps_name`], but first waits for a rename that is in progress. A create takes no namespace
    /// lock, so that rename may replace the file without knowing of it.
    pub(crate) async fn keeps_name_after_renames(&self, inode: &Inode) -> Result<bool> {
        let Some((parent, name)) = inode.name() else { return Ok(false) };
        let root = &Caller::default();
        let directory = match self.inodes.find(&parent) {
            Some(directory) => directory,
            None => self.lookup_directory_gfid(root, parent).await?.0,
        };
        let hashed = self.entry(root, &directory, &name).await?.hashed;
        self.namespace().with_name(hashed, (parent, &name), self.keeps_name(inode)).await
    }

    /// Locks a whole file in `domain`, and inspects it under the lock.
    pub(crate) async fn lock_file<'a>(
        &self,
        domain: &'a str,
        inode: &Inode,
    ) -> Result<(FileLock<'a>, Inspection)> {
        let gfid = inode.gfid;
        let mut fds = inode.unlinked_fds();
        for _ in 0..ATTEMPTS_MAX {
            let (at, lock) = match fds.take() {
                Some(fds) => (fds.subvolume, Lock::Open { domain, gfid, start: 0, fds }),
                None => (inode.subvolume(), Lock::whole(domain, gfid)),
            };
            let held = optional(self.subvolumes[at].lock_without_delaying_unlink(lock).await)?;
            let lock = held.map(|held| FileLock { at, held });
            let found = self.inspect_file(inode).await;
            match (lock, found) {
                (Some(lock), Ok(found)) if found.fds.is_some() || inode.subvolume() == at => {
                    return Ok((lock, found));
                }
                (Some(lock), found) => {
                    self.unlock_file(lock).await;
                    found?;
                }
                (None, found) => fds = found?.fds,
            }
        }
        Err(Errno::STALE)
    }

    /// Fails with ENOTCONN if a reconnect has released the lock.
    pub(crate) fn check_file_lock(&self, lock: &FileLock<'_>) -> Result<()> {
        ensure(self.subvolumes[lock.at].still_holds(&lock.held), Errno::NOTCONN)
    }

    /// Whether the lock has kept other clients out so far. It stays behind when a rebalance moves the file.
    pub(crate) fn has_excluded_others(&self, lock: &FileLock<'_>, inode: &Inode) -> bool {
        self.check_file_lock(lock).is_ok() && inode.subvolume() == lock.at
    }

    pub(crate) async fn unlock_file(&self, lock: FileLock<'_>) {
        self.subvolumes[lock.at].unlock_before_close(lock.held).await;
    }

    /// Updates the requested xattr `key`, an array of 64-bit counters, in a metadata transaction. `update`
    /// computes the new counters from what the copies have.
    /// `seen` is a recent inspection of the file.
    pub(crate) async fn update_counters<const N: usize>(
        &self,
        (inode, seen): (&Inode, &Inspection),
        key: &str,
        update: impl Fn(&RequestedXattrs) -> Result<[u64; N]>,
    ) -> Result<[u64; N]> {
        let gfid = inode.gfid;
        let fds: Option<&Fds> = seen.fds.as_ref();
        let run = async |at: usize| {
            let at = fds.map_or(at, |fds| fds.subvolume);
            let held = if fds.is_none() && self.can_migrate(inode) {
                Box::pin(self.lock_outside_switch(inode, at)).await?
            } else {
                self.subvolumes[at].lock_metadata(gfid, fds).await?
            };
            let change = async {
                let found = self.lookup_file(at, gfid, fds).await?;
                let new = update(&found.requested)?;
                let after = self.set_counters((at, &held), fds, found, (key, new)).await?;
                let Some(to) = self.migration_destination(inode, at, &after).await? else {
                    return Ok((new, Some(after)));
                };
                // A destination that has disappeared belonged to an aborted migration.
                let mirrored = optional(Box::pin(self.mirror_counters(to, gfid, (key, new))).await)?;
                Ok((new, mirrored.is_none().then_some(after)))
            };
            let done = change.await;
            self.subvolumes[at].unlock_before_close(held).await;
            done
        };
        self.at_current_location(inode, run).await
    }

    async fn mirror_counters<const N: usize>(
        &self,
        to: usize,
        gfid: Gfid,
        counters: (&str, [u64; N]),
    ) -> Result<()> {
        let held = self.subvolumes[to].lock_metadata(gfid, None).await?;
        let change = async {
            self.set_counters((to, &held), None, self.lookup_file(to, gfid, None).await?, counters).await
        };
        let done = change.await;
        self.subvolumes[to].unlock(held);
        done.map(drop)
    }

    /// Brings the counters from the values that were `found` under the metadata lock to `new`. Returns the
    /// file's attributes, with its mode at that moment.
    async fn set_counters<const N: usize>(
        &self,
        (at, held): (usize, &HeldLocks<'_>),
        fds: Option<&Fds>,
        found: LookupResult,
        (key, new): (&str, [u64; N]),
    ) -> Result<Iatt> {
        ensure(!found.readable.is_split_brain(), Errno::IO)?;
        let lock = MetadataLock::Caller(held);
        let good = found.readable.metadata;
        let target = MetadataTarget { fds, lock, good, ..MetadataTarget::of(found.attributes.gfid) };
        self.subvolumes[at].set_counters(target, CounterUpdate { key, new: &new, found: &found }).await
    }
}
