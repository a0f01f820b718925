//! DHT's locks on a directory's layout and on its names.

use gluster_format::Gfid;
use gluster_format::fop::LockKind;
use gluster_sets::lock::{HeldLocks, Lock};
use gluster_sets::subvolume::Subvolume;

use super::rename::HashedEntry;
use crate::{Errno, Result};

/// The lock domain for a directory's layout (`DHT_LAYOUT_HEAL_DOMAIN`). Layout changes lock it exclusively;
/// operations that place a name take a shared lock.
const LAYOUT_HEAL_DOMAIN: &str = "dht.layout.heal";

/// The lock domain for entry operations that span subvolumes (`DHT_ENTRY_SYNC_DOMAIN`).
pub(super) const ENTRY_SYNC_DOMAIN: &str = "dht.entry.sync";

pub(super) type HeldNames<'a> = [(usize, HeldLocks<'a>)];

type HeldLayout = Vec<(usize, HeldLocks<'static>)>;

#[derive(Clone, Copy)]
pub(crate) struct NamespaceLocks<'v> {
    pub(super) subvolumes: &'v [Subvolume],
}

impl NamespaceLocks<'_> {
    /// The subvolumes in locking order: sorted by name, as upstream does (`dht_lock_request_cmp`), so number
    /// 10 precedes number 2.
    fn in_lock_order(self) -> Vec<usize> {
        let mut all: Vec<usize> = (0..self.subvolumes.len()).collect();
        all.sort_by_key(|at| self.subvolumes[*at].name());
        all
    }

    /// Locks a directory's layout exclusively on all subvolumes but the `absent` ones.
    pub(super) async fn lock_layout(self, absent: &[usize], gfid: Gfid) -> Result<HeldLayout> {
        let mut all = Vec::new();
        for at in self.in_lock_order().into_iter().filter(|at| !absent.contains(at)) {
            let lock = Lock::whole(LAYOUT_HEAL_DOMAIN, gfid);
            match self.subvolumes[at].lock(vec![lock]).await {
                Ok(held) => all.push((at, held)),
                Err(errno) => {
                    self.unlock_layout(all);
                    return Err(errno);
                }
            }
        }
        Ok(all)
    }

    pub(super) fn unlock_layout(self, all: HeldLayout) {
        all.into_iter().for_each(|(at, held)| self.subvolumes[at].unlock(held));
    }

    /// Runs `work` under an ENTRYLK for a layer above DHT. Upstream sends such a lock to one subvolume, which
    /// depends on the directory's layout, so it is taken on all that are connected and have the directory.
    pub async fn with_entry_lock<T>(
        self,
        domain: &str,
        (directory, name): (Gfid, &[u8]),
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut all: Vec<(&Subvolume, HeldLocks<'_>)> = Vec::new();
        let mut error = Errno::NOTCONN;
        for at in self.in_lock_order() {
            let subvolume = &self.subvolumes[at];
            match subvolume.lock(vec![Lock::Entry { domain, directory, name }]).await {
                Ok(held) => all.push((subvolume, held)),
                Err(errno) => error = errno,
            }
        }
        let done = if all.is_empty() { Err(error) } else { work.await };
        all.into_iter().for_each(|(subvolume, held)| subvolume.unlock(held));
        done
    }

    /// Locks a name against concurrent create, remove and rename, and the parent's layout against change
    /// (`dht_protect_namespace`).
    pub(super) async fn protect<'a>(self, at: usize, parent: Gfid, name: &'a [u8]) -> Result<HeldLocks<'a>> {
        let locks = vec![
            Lock::Inode { domain: LAYOUT_HEAL_DOMAIN, gfid: parent, range: (0, 0), kind: LockKind::Read },
            Lock::Entry { domain: ENTRY_SYNC_DOMAIN, directory: parent, name },
        ];
        self.subvolumes[at].lock(locks).await
    }

    pub(super) async fn with_name<T>(
        self,
        at: usize,
        (parent, name): (Gfid, &[u8]),
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let guard = self.protect(at, parent, name).await?;
        let done = work.await;
        self.release(vec![(at, guard)], done)
    }

    /// Takes the namespace locks of two names, in the order that all clients use (`dht_order_rename_lock`).
    pub(super) async fn protect_both<'a>(
        self,
        old: &HashedEntry<'a>,
        new: &HashedEntry<'a>,
    ) -> Result<Vec<(usize, HeldLocks<'a>)>> {
        let order =
            |entry: &HashedEntry<'a>| (self.subvolumes[entry.hashed].name(), entry.parent, entry.name);
        let [first, second] = if order(old) <= order(new) { [old, new] } else { [new, old] };
        let guard = self.protect(first.hashed, first.parent, first.name).await?;
        let other = if (first.hashed, first.parent) == (second.hashed, second.parent) {
            // A second read lock on the layout would queue behind a writer that waits for the first.
            let lock = Lock::Entry { domain: ENTRY_SYNC_DOMAIN, directory: second.parent, name: second.name };
            self.subvolumes[second.hashed].lock(vec![lock]).await
        } else {
            self.protect(second.hashed, second.parent, second.name).await
        };
        match other {
            Ok(other) => Ok(vec![(first.hashed, guard), (second.hashed, other)]),
            Err(errno) => {
                self.subvolumes[first.hashed].unlock(guard);
                Err(errno)
            }
        }
    }

    /// Whether namespace locks have excluded other clients ever since they were taken.
    pub(super) fn holds(self, names: &HeldNames<'_>) -> bool {
        names.iter().all(|(at, held)| self.subvolumes[*at].still_holds(held))
    }

    /// Releases namespace locks, and returns the result of the work that was `done` under them. A success becomes
    /// ENOTCONN if a reconnect has dropped a lock, because another client's heal may have undone part of the work.
    pub(super) fn release<T>(self, names: Vec<(usize, HeldLocks<'_>)>, done: Result<T>) -> Result<T> {
        let was_exclusive = self.holds(&names);
        names.into_iter().rev().for_each(|(at, held)| self.subvolumes[at].unlock(held));
        done.and_then(|result| was_exclusive.then_some(result).ok_or(Errno::NOTCONN))
    }
}
