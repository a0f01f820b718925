//! Keeps the kernel's attribute and dentry caches coherent across nodes.

use std::cell::RefCell;
use std::sync::PoisonError;

use gfs2_format::dinode::Dinode;

use super::{Held, LockKind, LockName};
use crate::file_system::FileSystem;
use crate::transaction::Core;

/// Callbacks through which the file system invalidates the kernel's caches before it releases a glock.
pub trait Listener: Send + Sync {
    /// Invalidates an inode's cached attributes and, for a directory, its cached entries. Another node may
    /// change the inode once this returns.
    fn forget(&self, ino: u64, is_directory: bool);

    /// Writes back and invalidates an inode's cached pages. Other threads continue to read and write the file
    /// meanwhile.
    fn forget_pages(&self, ino: u64);

    /// Asks the kernel to drop the inode as soon as it is unused, because another node is waiting to delete
    /// it.
    fn let_go(&self, ino: u64);
}

/// Maximum number of inodes whose glocks stay cached after the kernel has forgotten them.
pub(super) const IDLE_MAX: usize = 10_000;

thread_local! {
    /// The glocks held for this thread's reply, or `None` outside the scope of a `ReplyGuard`.
    static REPLY_GLOCKS: RefCell<Option<Covered>> = const { RefCell::new(None) };
}

/// The glocks that protect the result of a thread's last operation until its reply is sent.
#[derive(Default)]
struct Covered {
    names: Vec<LockName>,
    /// No other node is waiting for any of the glocks, so the kernel may cache the reply.
    is_lasting: bool,
}

/// Holds the glocks of this thread's last operation until dropped, so that no other node changes the result
/// before the FUSE reply is sent.
pub struct Told<'a>(&'a FileSystem);

impl Held {
    /// Releases the previous operation's glocks in `reply` and holds those in `used` instead. Returns whether
    /// waiting threads must be woken.
    fn cover(&mut self, covered: &mut Covered, used: &mut Vec<LockName>) -> bool {
        let mut is_awaited = false;
        for name in covered.names.drain(..) {
            is_awaited |= self.unpin(name, 1);
        }
        covered.is_lasting = true;
        used.sort_unstable();
        used.dedup();
        // Replies never reveal resource group or quota state.
        for name in used.drain(..).filter(|name| matches!(name.kind, LockKind::Inode | LockKind::Open)) {
            let is_wanted = self.wanted.contains_key(&name);
            let holding = self.all.get_mut(&name).expect("the operation held the glock");
            holding.pins += 1;
            holding.is_told = true;
            covered.is_lasting &= !holding.is_wanted && !is_wanted;
            covered.names.push(name);
        }
        is_awaited
    }
}

impl Drop for Told<'_> {
    fn drop(&mut self) {
        if self.0.locks.is_some() {
            self.0.uncover();
            REPLY_GLOCKS.take();
        }
    }
}

impl FileSystem {
    /// Installs the cache invalidation callbacks. Must be called at most once, before the first reply to the
    /// kernel.
    pub fn set_listener(&self, listener: impl Listener + 'static) {
        assert!(self.listener.set(Box::new(listener)).is_ok(), "the invalidator is set only once");
    }

    /// Starts holding the glocks of this thread's operations for a reply. Drop the guard only after the
    /// kernel has received the reply.
    pub fn telling(&self) -> Told<'_> {
        if self.locks.is_some() {
            REPLY_GLOCKS.set(Some(Covered::default()));
        }
        Told(self)
    }

    /// Returns whether the kernel may cache the result of this thread's last operation until it is
    /// invalidated.
    pub fn is_lasting(&self) -> bool {
        REPLY_GLOCKS.with_borrow(|told| told.as_ref().is_none_or(|covered| covered.is_lasting))
    }

    /// Adds holders to the glocks that the finished attempt used, if this thread has a `ReplyGuard`.
    pub(crate) fn cover(&self, core: &mut Core) {
        let Some(held) = core.held.as_mut() else { return };
        let is_awaited = REPLY_GLOCKS
            .with_borrow_mut(|told| told.as_mut().is_some_and(|covered| held.cover(covered, &mut core.used)));
        if is_awaited {
            self.locks_changed.notify_all();
        }
    }

    /// Releases the glocks held for this thread's reply. Must precede any wait for other glocks, to preserve
    /// the lock order.
    pub(crate) fn uncover(&self) {
        let names = REPLY_GLOCKS.with_borrow_mut(|told| told.as_mut().map(std::mem::take)).unwrap_or_default().names;
        if names.is_empty() {
            return;
        }
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let held = core.held.as_mut();
        let is_awaited =
            held.is_some_and(|held| names.into_iter().fold(false, |any, name| held.unpin(name, 1) | any));
        drop(core);
        if is_awaited {
            self.locks_changed.notify_all();
        }
    }

    /// Counts a kernel lookup of an inode that this thread's last operation returned. No node deletes the
    /// inode until `dec_lookup_count` has balanced all lookups.
    pub fn introduced(&self, ino: u64) {
        if self.locks.is_none() {
            return;
        }
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(held) = core.held.as_mut() {
            held.all.get_mut(&LockName::open(ino)).expect("the operation holds the iopen glock").pins += 1;
        }
    }

    /// Handles a FUSE FORGET of `times` lookups. Returns true if none remain and another node was waiting to
    /// delete the inode. That node may have failed since, so the caller should try to delete the inode.
    pub fn forgotten(&self, ino: u64, times: u64) -> bool {
        if self.locks.is_none() {
            return false;
        }
        let name = LockName::open(ino);
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(held) = core.held.as_mut() else { return false };
        let mut is_awaited = held.unpin(name, times);
        let is_unknown = held.all.get(&name).is_some_and(|holding| holding.pins == 0);
        if is_unknown {
            held.idle.push_back(ino);
            is_awaited |= held.idle.len() > IDLE_MAX;
        }
        let is_wanted = is_unknown && held.wanted.contains_key(&name);
        drop(core);
        if is_awaited {
            self.locks_changed.notify_all();
        }
        is_wanted
    }

    /// Drops everything cached under a glock, here and in the kernel, before the glock is released. It must
    /// have no holders and no dirty blocks.
    pub(super) fn forget(&self, name: LockName) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let holding = core.held.as_mut().and_then(|held| held.all.get_mut(&name));
        let was_told = holding.is_some_and(|holding| std::mem::take(&mut holding.is_told));
        let dinode = core.cache.peek(name.number).and_then(|slot| Dinode::of(&slot.data).ok().copied());
        core.forget(name);
        drop(core);
        if name.kind == LockKind::Inode && was_told {
            // If the dinode is no longer cached, assume that it was a directory.
            let is_directory = dinode.is_none_or(|dinode| dinode.is_directory());
            self.listener.get().into_iter().for_each(|listener| listener.forget(name.number, is_directory));
        }
    }
}

impl Core {
    fn forget(&mut self, name: LockName) {
        match name.kind {
            LockKind::Group => self.groups.refresh(name.number),
            LockKind::Inode if name.number == self.files.rindex => self.groups.outdate(),
            LockKind::Inode => self.groups.reservations.drop_of(name.number),
            LockKind::Quota => {
                self.quotas.forget(name.number);
                return;
            }
            _ => return,
        }
        self.cache.forget_owned(name);
    }
}
