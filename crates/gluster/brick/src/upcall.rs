//! Cache invalidation (`features/upcall`). The brick tracks which clients have accessed each inode and
//! notifies them of changes by other clients, so they can cache metadata for minutes.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use gluster_format::Gfid;
use gluster_format::fop::PrePost;
use gluster_format::handshake::CacheInvalidation;
use gluster_format::iatt::{Iatt, OldIatt};
use gluster_format::program::Callback;
use gluster_format::rpc::ATIME;
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::Stat;
use rustix::io::Result;
use uuid::Uuid;

use crate::attributes::{self, TimeScope};
use crate::callback::Upcall;
use crate::client::{Call, ClientId};
use crate::object::Object;
use crate::policy::CurrentPolicy;
use crate::statistics::Statistics;
use crate::store::Store;

/// The `UP_*` flags for a data change: size and times.
pub const UP_WRITE_FLAGS: u32 = 0x18;
/// The `UP_*` flags for a metadata change: mode, owner, size and times.
pub const UP_ATTR_FLAGS: u32 = 0x5e;
/// The `UP_*` flags for a directory that has a new entry.
pub const UP_TIMES: u32 = 0x10;
/// The `UP_*` flags for an added or removed name: link count, times and the parent's times.
pub const UP_NLINK_FLAGS: u32 = 0x211;
/// The `UP_*` flags for a rename, including both parents' times.
pub const UP_RENAME_FLAGS: u32 = 0x280;
/// The `UP_*` flags for a changed and a removed xattr. Without names, they invalidate all cached xattrs.
pub const UP_XATTR: u32 = 0x400;
pub const UP_XATTR_RM: u32 = 0x800;
/// The `UP_*` flag that invalidates all cached attributes of the inode.
pub const UP_INVAL_ATTR: u32 = 0x2000;

/// Tells a client that the brick no longer tracks the inode.
const UP_FORGET: u32 = 0x100;

/// The profile's counters of invalidations, each with the flags that it counts.
const COUNTERS: [(&str, u32); 5] = [
    ("CI_IATT", 0x3f),
    ("CI_XATTR", UP_XATTR | UP_XATTR_RM),
    ("CI_RENAME", 0x80),
    ("CI_UNLINK", 0x1),
    ("CI_FORGET", UP_FORGET),
];

/// The event type `GF_UPCALL_CACHE_INVALIDATION`.
const CACHE_INVALIDATION_EVENT: u32 = 1;

/// How many inodes are tracked. When one is evicted, its clients receive `UP_FORGET`.
const INODES_MAX: NonZeroUsize = NonZeroUsize::new(64 << 10).expect("the constant is nonzero");

/// A client and the time of its last access to an inode.
type LastAccess = (ClientId, Instant);

#[derive(Debug)]
struct RegistryState {
    accesses: LruCache<Gfid, Vec<LastAccess>>,
    upcalls: Vec<Upcall>,
}

/// Tracks which clients may cache which inodes, and queues the invalidations for them.
#[derive(Debug)]
struct UpcallRegistry(Mutex<RegistryState>);

impl Default for UpcallRegistry {
    fn default() -> Self {
        Self(Mutex::new(RegistryState { accesses: LruCache::sparse(INODES_MAX), upcalls: Vec::new() }))
    }
}

impl UpcallRegistry {
    fn state(&self) -> MutexGuard<'_, RegistryState> {
        self.0.lock()
    }

    /// Returns the number of clients that are told to forget an evicted inode.
    fn record_access(&self, gfid: Gfid, client: ClientId, timeout: Duration) -> usize {
        let mut state = self.state();
        let now = Instant::now();
        if let Some(seen) = state.accesses.get_mut(&gfid) {
            seen.retain(|(other, accessed_at)| {
                *other != client && now.duration_since(*accessed_at) < timeout
            });
            seen.push((client, now));
            return 0;
        }
        let Some((old, seen)) = state.accesses.push(gfid, vec![(client, now)]) else { return 0 };
        let forget =
            |(client, _): &LastAccess| invalidation(*client, old, UP_FORGET, timeout, &Iatt::default(), &[]);
        state.upcalls.extend(seen.iter().map(forget));
        seen.len()
    }

    /// Queues an upcall for every client but `client` that has accessed the inode within `timeout`. Returns
    /// their number.
    fn notify_others(
        &self,
        gfid: Gfid,
        client: ClientId,
        timeout: Duration,
        upcall: impl Fn(ClientId) -> Upcall,
    ) -> usize {
        let mut state = self.state();
        let now = Instant::now();
        let Some(seen) = state.accesses.peek(&gfid) else { return 0 };
        let others = seen
            .iter()
            .filter(|(other, accessed_at)| *other != client && now.duration_since(*accessed_at) < timeout);
        let upcalls: Vec<Upcall> = others.map(|(other, _)| upcall(*other)).collect();
        let count = upcalls.len();
        state.upcalls.extend(upcalls);
        count
    }
}

fn invalidation(
    client: ClientId,
    gfid: Gfid,
    flags: u32,
    timeout: Duration,
    attributes: &Iatt,
    parents: &[&Iatt],
) -> Upcall {
    let parent = |number| parents.get(number).map(|&parent| OldIatt::from(parent)).unwrap_or_default();
    let gfid = Uuid::from_bytes(gfid).to_string().into_bytes();
    let change = CacheInvalidation {
        gfid: gfid.into(),
        event: CACHE_INVALIDATION_EVENT,
        flags,
        expire_time_s: timeout.as_secs() as u32,
        attributes: attributes.into(),
        parent: parent(0),
        old_parent: parent(1),
        ..CacheInvalidation::default()
    };
    Upcall::new(client, Callback::CacheInvalidation, &change)
}

/// Gives out attributes, and invalidates the copies that other clients have cached.
#[derive(Debug)]
pub struct ClientCaches {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    statistics: Arc<Statistics>,
    registry: UpcallRegistry,
}

impl ClientCaches {
    pub fn new(store: &Arc<Store>, policy: &Arc<CurrentPolicy>, statistics: &Arc<Statistics>) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            statistics: Arc::clone(statistics),
            registry: UpcallRegistry::default(),
        }
    }

    /// Advances the inode's times as the call requests, registers the client for cache invalidation, and
    /// returns the new attributes.
    pub fn touch(&self, call: &Call<'_>, object: &Object, gfid: Gfid, scope: TimeScope) -> Result<Iatt> {
        self.record_access(call.client.id, gfid);
        Ok(self.store.touch_at(call.caller.time, object, gfid, scope)?.1)
    }

    /// Like [`Self::touch`], after a change of an inode that was `before`. This spares a second read of its times.
    pub fn touch_changed(
        &self,
        call: &Call<'_>,
        object: &Object,
        gfid: Gfid,
        before: &Stat,
    ) -> Result<PrePost> {
        self.record_access(call.client.id, gfid);
        let (times, post) = self.store.touch_at(call.caller.time, object, gfid, TimeScope::Inode)?;
        Ok(PrePost { pre: attributes::iatt(Some(gfid), before, times.as_ref()), post })
    }

    /// Updates the atime on open if the client asks for it (`ctime.noatime off`).
    pub fn touch_on_open(&self, call: &Call<'_>, object: &Object, gfid: Gfid) -> Result<()> {
        // The opens that are steps of another operation carry that one's flags.
        if call.caller.time.is_some_and(|time| time.changes == ATIME) {
            self.touch(call, object, gfid, TimeScope::Inode)?;
        }
        Ok(())
    }

    /// Takes the queued invalidations, for the caller to send.
    pub fn take_upcalls(&self) -> Vec<Upcall> {
        std::mem::take(&mut self.registry.state().upcalls)
    }

    /// Records that a client may now cache the inode's attributes.
    pub fn record_access(&self, client: ClientId, gfid: Gfid) {
        if let Some(timeout) = self.policy.get().invalidation_timeout {
            self.count_invalidations(UP_FORGET, self.registry.record_access(gfid, client, timeout));
        }
    }

    /// Queues an invalidation for every other client that has accessed the inode recently. `parents` holds
    /// the parent directory's attributes, then the old parent's for a rename.
    pub fn invalidate_others(
        &self,
        client: ClientId,
        gfid: Gfid,
        flags: u32,
        attributes: &Iatt,
        parents: &[&Iatt],
    ) {
        let Some(timeout) = self.policy.get().invalidation_timeout else { return };
        let upcall = |other| invalidation(other, gfid, flags, timeout, attributes, parents);
        self.count_invalidations(flags, self.registry.notify_others(gfid, client, timeout, upcall));
    }

    /// Tells the other clients that have the source of a finished migration open to move their descriptors. It does
    /// not depend on `features.cache-invalidation`, because only a descriptor on the destination keeps the file.
    pub fn announce_migration(&self, client: ClientId, gfid: Gfid) {
        let notice = |holder| {
            invalidation(holder, gfid, CacheInvalidation::MIGRATED, Duration::ZERO, &Iatt::default(), &[])
        };
        let holders = self.store.open_inodes().holders(&gfid).into_iter().filter(|holder| *holder != client);
        self.registry.state().upcalls.extend(holders.map(notice));
    }

    fn count_invalidations(&self, flags: u32, count: usize) {
        for (name, _) in COUNTERS.iter().filter(|(_, counted)| count > 0 && flags & counted != 0) {
            self.statistics.record_upcalls(name, count as u64);
        }
    }
}
