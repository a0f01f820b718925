//! The glocks of one request: those that its operations hold, and those that protect its reply.

use std::cell::{Cell, RefCell};

use super::held::HeldGlocks;
use super::holder::GlockHolders;
use super::manager::GlockManager;
use super::name::{LockMode, LockName, RequiredGlocks};
use super::table::GlockTable;
use crate::error::Error;
use crate::transaction::state::Core;

/// Invariant: a request waits for a glock only after it has released those of its reply, which are out of lock order.
pub(crate) struct RequestGlocks<'a> {
    manager: &'a GlockManager,
    held: HeldGlocks,
    reply: Option<ReplyGlocks>,
}

/// The glocks that protect the result of a request's last operation until its reply is sent.
#[derive(Default)]
struct ReplyGlocks {
    names: RefCell<Vec<LockName>>,
    /// No other node is waiting for any glock that the operation used, so the kernel may cache the reply.
    is_cacheable: Cell<bool>,
}

impl ReplyGlocks {
    /// Returns whether waiting threads must be woken.
    fn release(&self, glocks: &mut GlockTable) -> bool {
        self.names.borrow_mut().drain(..).fold(false, |any, name| glocks.release_holders(name, 1) | any)
    }
}

impl<'a> RequestGlocks<'a> {
    pub fn new(manager: &'a GlockManager, protects_reply: bool) -> Self {
        let reply = (protects_reply && manager.state.is_shared()).then(ReplyGlocks::default);
        Self { manager, held: HeldGlocks::default(), reply }
    }

    pub fn held(&self) -> &HeldGlocks {
        &self.held
    }

    pub fn protects_reply(&self) -> bool {
        self.reply.is_some()
    }

    pub fn is_reply_cacheable(&self) -> bool {
        self.reply.as_ref().is_none_or(|reply| reply.is_cacheable.get())
    }

    /// Holds the required glocks until the result is dropped. Does nothing unless the mount is shared.
    pub fn acquire(&self, required: &RequiredGlocks) -> Result<GlockHolders<'_>, Error> {
        self.release_reply();
        self.manager.acquire_in_order(required, &self.held)
    }

    pub fn acquire_inode(&self, ino: u64, mode: LockMode) -> Result<GlockHolders<'_>, Error> {
        self.acquire(&RequiredGlocks::from([(LockName::inode(ino), mode)]))
    }

    /// Acquires the glock of one of this node's own system files exclusively, and keeps it until unmount.
    pub fn pin_inode(&self, ino: u64) -> Result<(), Error> {
        let _holders = self.acquire_inode(ino, LockMode::Exclusive)?;
        self.manager.with_table(|glocks| glocks.pin(LockName::inode(ino)))
    }

    /// Keeps the glocks that the latest attempt has used for the reply, in place of the previous operation's.
    pub fn hold_for_reply(&self, core: &mut Core) {
        let (Some(reply), Some(glocks)) = (&self.reply, &mut core.glocks) else { return };
        let has_waiters = reply.release(glocks);
        reply.is_cacheable.set(glocks.hold_for_reply(&mut reply.names.borrow_mut()));
        if has_waiters {
            self.manager.notify();
        }
    }

    pub fn release_reply(&self) {
        let Some(reply) = &self.reply else { return };
        reply.is_cacheable.set(false);
        if reply.names.borrow().is_empty() {
            return;
        }
        let has_waiters =
            self.manager.state.core_unchecked().glocks.as_mut().is_some_and(|glocks| reply.release(glocks));
        if has_waiters {
            self.manager.notify();
        }
    }

    /// Releases the glocks of the reply, and keeps none for later operations.
    pub fn end_reply(&mut self) {
        self.release_reply();
        self.reply = None;
    }
}

impl Drop for RequestGlocks<'_> {
    fn drop(&mut self) {
        self.release_reply();
    }
}
