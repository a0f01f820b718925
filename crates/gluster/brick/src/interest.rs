//! Cache invalidation (`features/upcall`). The brick tracks which clients have accessed each inode and
//! notifies them of changes by other clients, so they can cache metadata for minutes.

use std::num::NonZeroUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use gluster_format::Gfid;
use gluster_format::handshake::CacheInvalidation;
use gluster_format::iatt::{Iatt, OldIatt};
use gluster_format::program::Callback;
use lru::LruCache;
use uuid::Uuid;

use crate::notice::Notice;
use crate::{Brick, ClientId};

/// The `UP_*` flags for a data change: size and times.
pub const WRITTEN: u32 = 0x18;
/// The `UP_*` flags for a metadata change: mode, owner, size and times.
pub const SET: u32 = 0x5e;
/// The `UP_*` flags for a directory that has a new entry.
pub const ENTERED: u32 = 0x10;
/// The `UP_*` flags for an added or removed name: link count, times and the parent's times.
pub const NAMED: u32 = 0x211;
/// The `UP_*` flags for a rename, including both parents' times.
pub const MOVED: u32 = 0x280;
/// The `UP_*` flag that invalidates all cached attributes of the inode.
pub const VOID: u32 = 0x2000;

/// Tells a client that the brick no longer tracks the inode.
const FORGOTTEN: u32 = 0x100;

/// The event type `GF_UPCALL_CACHE_INVALIDATION`.
const EVENT: u32 = 1;

/// How many inodes are tracked. When one is evicted, its clients receive `UP_FORGET`.
const INODES_MAX: NonZeroUsize = NonZeroUsize::new(64 << 10).expect("the constant is nonzero");

/// A client and the time of its last access to an inode.
type Seen = (ClientId, Instant);

#[derive(Debug)]
struct Known {
    seen: LruCache<Gfid, Vec<Seen>>,
    notices: Vec<Notice>,
}

/// Tracks which clients may cache which inodes, and queues the invalidations for them.
#[derive(Debug)]
pub struct Interests(Mutex<Known>);

impl Default for Interests {
    fn default() -> Self {
        Self(Mutex::new(Known { seen: LruCache::sparse(INODES_MAX), notices: Vec::new() }))
    }
}

impl Interests {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the queued invalidations, for the caller to send.
    pub fn take(&self) -> Vec<Notice> {
        std::mem::take(&mut self.known().notices)
    }

    fn see(&self, gfid: Gfid, client: ClientId, lasts: Duration) {
        let (mut known, now) = (self.known(), Instant::now());
        if let Some(seen) = known.seen.get_mut(&gfid) {
            seen.retain(|(other, then)| *other != client && now.duration_since(*then) < lasts);
            return seen.push((client, now));
        }
        if let Some((old, seen)) = known.seen.push(gfid, vec![(client, now)]) {
            let told = seen
                .into_iter()
                .map(|(client, _)| told(client, old, FORGOTTEN, lasts, &Iatt::default(), &[]));
            known.notices.extend(told);
        }
    }
}

fn told(client: ClientId, gfid: Gfid, flags: u32, lasts: Duration, own: &Iatt, parents: &[&Iatt]) -> Notice {
    let parent = |number| parents.get(number).map(|&parent| OldIatt::from(parent)).unwrap_or_default();
    let gfid = Uuid::from_bytes(gfid).to_string().into_bytes();
    let change = CacheInvalidation {
        gfid: gfid.into(),
        event: EVENT,
        flags,
        expire_time_s: lasts.as_secs() as u32,
        attributes: own.into(),
        parent: parent(0),
        old_parent: parent(1),
        ..CacheInvalidation::default()
    };
    Notice::new(client, Callback::CacheInvalidation, &change)
}

impl Brick {
    /// Records that a client may now cache the inode's attributes.
    pub(crate) fn seen(&self, client: ClientId, gfid: Gfid) {
        if let Some(lasts) = self.policy().cached_for {
            self.interests.see(gfid, client, lasts);
        }
    }

    /// Queues an invalidation for every other client that has accessed the inode recently. `parents` holds
    /// the parent directory's attributes, then the old parent's for a rename.
    pub(crate) fn changed_by(&self, client: ClientId, gfid: Gfid, flags: u32, own: &Iatt, parents: &[&Iatt]) {
        let Some(lasts) = self.policy().cached_for else { return };
        let (mut known, now) = (self.interests.known(), Instant::now());
        let Some(seen) = known.seen.peek(&gfid) else { return };
        let others =
            seen.iter().filter(|(other, then)| *other != client && now.duration_since(*then) < lasts);
        let notices: Vec<Notice> =
            others.map(|(other, _)| told(*other, gfid, flags, lasts, own, parents)).collect();
        known.notices.extend(notices);
    }
}
