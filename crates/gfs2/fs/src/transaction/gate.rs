//! Decides whether the file system accepts changes.

use rustix::io::Errno;

use crate::error::{Abort, Attempt};

/// The reason why the file system currently accepts no changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Closure {
    /// The file system is frozen, so operations that would change it wait until the thaw.
    Freeze,
    /// The file system is read-only, so operations that would change it fail with EROFS.
    ReadOnly,
}

/// Admits changes unless the file system is frozen or read-only.
///
/// Invariant: no attempt modifies a block while the gate is closed, so a journal that was marked clean after
/// closing it stays clean.
#[derive(Debug, Default)]
pub(crate) struct WriteGate {
    is_frozen: bool,
    is_read_only: bool,
    /// Number of operations of several transactions that are in progress on a shared mount.
    writers: u32,
    /// Number of threads that wait for `writers` to finish, so that they can close the gate.
    draining: u32,
}

impl WriteGate {
    pub fn is_frozen(&self) -> bool {
        self.is_frozen
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Checks that an operation may modify a block now. Aborts it if the file system is frozen, and fails it
    /// with EROFS if the file system is read-only.
    pub fn admit(&self) -> Attempt<()> {
        if self.is_frozen {
            Err(Abort::Frozen)
        } else if self.is_read_only {
            Err(Abort::Refused(Errno::ROFS))
        } else {
            Ok(())
        }
    }

    /// Checks that the file system accepts changes, as a precondition for freezing it or making it read-only.
    ///
    /// # Errors
    /// EROFS if the file system is read-only; EBUSY if it is frozen.
    pub fn check_open(&self) -> Result<(), Errno> {
        if self.is_read_only {
            Err(Errno::ROFS)
        } else if self.is_frozen {
            Err(Errno::BUSY)
        } else {
            Ok(())
        }
    }

    /// Whether an operation of several transactions may begin without being stopped halfway by a freeze.
    pub fn admits_writers(&self) -> bool {
        !self.is_frozen && self.draining == 0
    }

    /// Counts an operation of several transactions, if it `admits_writers`.
    pub fn try_add_writer(&mut self) -> bool {
        self.writers += u32::from(self.admits_writers());
        self.admits_writers()
    }

    /// Undoes `try_add_writer`. Returns whether a thread is waiting for that.
    pub fn remove_writer(&mut self) -> bool {
        self.writers -= 1;
        self.draining > 0
    }

    pub fn has_writers(&self) -> bool {
        self.writers > 0
    }

    /// Admits no new writers until `end_drain`.
    pub fn begin_drain(&mut self) {
        self.draining += 1;
    }

    pub fn end_drain(&mut self) {
        self.draining -= 1;
    }

    /// Stops operations from modifying the file system, for the given reason (frozen or read-only), until
    /// `lift` is called with the same reason.
    pub fn close(&mut self, closure: Closure) {
        *self.flag(closure) = true;
    }

    /// Like `close`, after a drain has waited for all writers.
    pub fn close_drained(&mut self, closure: Closure) {
        debug_assert!(
            self.draining > 0 && self.writers == 0,
            "the gate closes on an operation in progress: {self:?}"
        );
        self.close(closure);
    }

    /// Checks that an attempt that has changed the file system was allowed to.
    pub fn check_change(&self) {
        debug_assert!(self.check_open().is_ok(), "an attempt has passed the closed gate: {self:?}");
    }

    /// Removes one reason (frozen or read-only) for refusing changes to the file system, and returns whether
    /// it was in effect.
    pub fn lift(&mut self, closure: Closure) -> bool {
        std::mem::take(self.flag(closure))
    }

    fn flag(&mut self, closure: Closure) -> &mut bool {
        match closure {
            Closure::Freeze => &mut self.is_frozen,
            Closure::ReadOnly => &mut self.is_read_only,
        }
    }
}
