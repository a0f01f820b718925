//! What was told to somebody who remembers it: the kernel.

use std::cell::RefCell;
use std::sync::PoisonError;

use gfs2_format::dinode::Dinode;

use super::{Held, LockKind, LockName};
use crate::file_system::FileSystem;
use crate::transaction::Core;

/// Somebody who remembers what he was told of inodes.
pub trait Listener: Send + Sync {
    /// What he knows of an inode's attributes, and of a directory's names, is to be forgotten: another node may change it when this returns.
    fn forget(&self, ino: u64, is_directory: bool);

    /// The same for all that he keeps of a file's bytes; what was changed there is written before this returns. Other threads go on reading and
    /// writing the file meanwhile.
    fn forget_pages(&self, ino: u64);

    /// Another node waits for an inode to be unknown, to free it: he is to let go of it as soon as nobody uses it.
    fn let_go(&self, ino: u64);
}

/// The locks of so many inodes are kept that nobody here knows any more: somebody may ask for them again.
pub(super) const IDLE_MAX: usize = 10_000;

thread_local! {
    /// None: this thread tells nobody anything.
    static TOLD: RefCell<Option<Covered>> = const { RefCell::new(None) };
}

/// The locks that cover what the last operation of a thread has said.
#[derive(Default)]
struct Covered {
    names: Vec<LockName>,
    /// No other node waits for one of them.
    is_lasting: bool,
}

/// As long as this is there, no other node changes anything of what the last operation of this thread has said.
pub struct Told<'a>(&'a FileSystem);

impl Held {
    /// Puts the locks that an operation has `used` in the place of those that the one before has.
    fn cover(&mut self, covered: &mut Covered, used: &mut Vec<LockName>) -> bool {
        let mut is_awaited = false;
        for name in covered.names.drain(..) {
            is_awaited |= self.unpin(name, 1);
        }
        covered.is_lasting = true;
        used.sort_unstable();
        used.dedup();
        // Nobody is told which blocks are free.
        for name in used.drain(..).filter(|name| matches!(name.kind, LockKind::Inode | LockKind::Open)) {
            let is_wanted = self.wanted.contains_key(&name);
            let holding = self.all.get_mut(&name).expect("the operation had it");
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
            TOLD.take();
        }
    }
}

impl FileSystem {
    /// Sets who is told to forget things; nobody else may have been told anything yet.
    pub fn set_listener(&self, listener: impl Listener + 'static) {
        assert!(self.listener.set(Box::new(listener)).is_ok(), "there is one listener");
    }

    /// What this thread's operations say is to be told to the listener. He has to have heard it when the returned value is dropped.
    pub fn telling(&self) -> Told<'_> {
        if self.locks.is_some() {
            TOLD.set(Some(Covered::default()));
        }
        Told(self)
    }

    /// Whether the listener may remember what this thread's last operation has said, until he is told to forget it.
    pub fn is_lasting(&self) -> bool {
        TOLD.with_borrow(|told| told.as_ref().is_none_or(|covered| covered.is_lasting))
    }

    /// An operation has come to its end: from now on what it has said is covered.
    pub(crate) fn cover(&self, core: &mut Core) {
        let Some(held) = core.held.as_mut() else { return };
        let is_awaited = TOLD
            .with_borrow_mut(|told| told.as_mut().is_some_and(|covered| held.cover(covered, &mut core.used)));
        if is_awaited {
            self.locks_changed.notify_all();
        }
    }

    /// What the last operation has said is to be relied on no more: another one waits for locks.
    pub(crate) fn uncover(&self) {
        let names = TOLD.with_borrow_mut(|told| told.as_mut().map(std::mem::take)).unwrap_or_default().names;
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

    /// The listener is told of an inode, once more: until he has forgotten it as often, no node frees it. It is one that this thread's last
    /// operation has named.
    pub fn introduced(&self, ino: u64) {
        if self.locks.is_none() {
            return;
        }
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(held) = core.held.as_mut() {
            held.all.get_mut(&LockName::open(ino)).expect("whoever names an inode has its lock").pins += 1;
        }
    }

    /// The listener has forgotten an inode, so many times. True if he knows it no more and others have waited for that, to free it: they may be gone, and
    /// it is this node's turn.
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

    /// A lock is about to be given away, and nobody relies on it: nothing of what it covers is remembered any more. All of it is on the disk.
    pub(super) fn forget(&self, name: LockName) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let holding = core.held.as_mut().and_then(|held| held.all.get_mut(&name));
        let was_told = holding.is_some_and(|holding| std::mem::take(&mut holding.is_told));
        let dinode = core.cache.peek(name.number).and_then(|slot| Dinode::of(&slot.data).ok().copied());
        core.forget(name);
        drop(core);
        if name.kind == LockKind::Inode && was_told {
            // One that is not in memory any more may have been a directory.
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
