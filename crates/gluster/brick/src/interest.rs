//! Who has seen what (`features/upcall`): clients may believe for minutes what they know of an inode, if they are told when others change it.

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

/// `UP_*`: size and times.
pub const WRITTEN: u32 = 0x18;
/// Permissions, owner, size and times.
pub const SET: u32 = 0x5e;
/// An entry was made in the directory.
pub const ENTERED: u32 = 0x10;
/// The inode has a name more or less, and its directory has changed.
pub const NAMED: u32 = 0x211;
/// The inode has another name, and the directories have changed.
pub const MOVED: u32 = 0x280;
/// What was known of the inode counts no more.
pub const VOID: u32 = 0x2000;

/// `UP_FORGET`.
const FORGOTTEN: u32 = 0x100;

/// `GF_UPCALL_CACHE_INVALIDATION`.
const EVENT: u32 = 1;

/// Inodes of which it is known who has seen them. Of others nothing more is told, and clients hear that.
const INODES_MAX: NonZeroUsize = NonZeroUsize::new(64 << 10).expect("not 0");

/// A client, and when it last had to do with an inode.
type Seen = (ClientId, Instant);

#[derive(Debug)]
struct Known {
    seen: LruCache<Gfid, Vec<Seen>>,
    notices: Vec<Notice>,
}

/// All that was seen, and what is to be told of it.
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

    /// What is to be told now.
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
    /// A client has seen the attributes of an inode.
    pub(crate) fn seen(&self, client: ClientId, gfid: Gfid) {
        if let Some(lasts) = self.policy().cached_for {
            self.interests.see(gfid, client, lasts);
        }
    }

    /// A client has changed an inode, or a name of it; `parents` are its directory and the one where it was before.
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
