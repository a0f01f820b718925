//! Keeps the kernel's page cache coherent across nodes.
//!
//! The kernel may cache an inode's pages only while this node holds the inode's glock, and holds it
//! exclusively if the pages can be modified through a mapping. Invalidating pages is slow: dirty pages come
//! back as write requests, and reads in progress must finish. So pages are invalidated before the glock is
//! closed to new holders.

use std::sync::PoisonError;
use std::time::Duration;

use super::{Held, Holding, LockMode, LockName};
use crate::file_system::FileSystem;
use crate::glock::Mode;
use crate::stop::Error;
use crate::transaction::Core;

/// The state of an inode's pages in the kernel's page cache.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Kept {
    /// The kernel has no pages of the inode.
    #[default]
    Nothing,
    /// The kernel may have pages of the inode.
    Some,
    /// An invalidation is in progress.
    Going {
        /// Pages were read after the invalidation began, so it must be repeated.
        more: bool,
        /// The invalidation has been repeated at least once.
        is_again: bool,
    },
}

/// How long a read waits to let a repeated invalidation finish. It must be bounded, because the invalidation
/// may be waiting for that read.
const PATIENCE: Duration = Duration::from_millis(2);

impl Holding {
    /// Returns whether cached pages must be invalidated before the glock is demoted to `target`.
    pub(super) fn must_forget_pages(&self, rest: Option<LockMode>, is_mapped: bool) -> bool {
        self.kept != Kept::Nothing && (rest.is_none() || is_mapped)
    }
}

impl Held {
    pub(super) fn is_mapped(&self, name: LockName) -> bool {
        self.mapped.contains_key(&name.number)
    }
}

impl FileSystem {
    /// Reads file data at `offset` for the kernel's page cache, and records that it must be invalidated
    /// before the glock is released. Returns the number of bytes read.
    ///
    /// # Errors
    /// EISDIR, EIO.
    pub fn read_to_keep(&self, ino: u64, offset: u64, into: &mut [u8]) -> Result<usize, Error> {
        let name = LockName::inode(ino);
        let is_going = |core: &mut Core| {
            let holding = core.held.as_ref().and_then(|held| held.all.get(&name));
            holding.is_some_and(|holding| matches!(holding.kept, Kept::Going { is_again: true, .. }))
        };
        let waited = self.locks_changed.wait_timeout_while(self.core()?, PATIENCE, is_going);
        let core = waited.unwrap_or_else(PoisonError::into_inner).0;
        let is_mapped = core.held.as_ref().is_some_and(|held| held.is_mapped(name));
        drop(core);
        let _held = self.hold(ino, if is_mapped { Mode::Exclusive } else { Mode::Shared })?;
        if let Some(holding) = self.core()?.held.as_mut().and_then(|held| held.all.get_mut(&name)) {
            match &mut holding.kept {
                Kept::Going { more, .. } => *more = true,
                kept => *kept = Kept::Some,
            }
        }
        self.read_held(ino, offset, into)
    }

    /// Returns whether the kernel may have cached pages of the inode. Always false unless the mount is
    /// shared.
    pub fn is_kept(&self, ino: u64) -> bool {
        let core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let holding = core.held.as_ref().and_then(|held| held.all.get(&LockName::inode(ino)));
        holding.is_some_and(|holding| holding.kept != Kept::Nothing)
    }

    /// Registers an open file through which the inode's pages may be modified by a mapping. Pair each call
    /// with `remove_mapping`.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn mapped(&self, ino: u64) -> Result<(), Error> {
        if self.locks.is_some() {
            let _held = self.hold(ino, Mode::Exclusive)?;
            let mut core = self.core()?;
            let held = core.held.as_mut();
            held.into_iter().for_each(|held| *held.mapped.entry(ino).or_default() += 1);
        }
        Ok(())
    }

    /// Undoes one call of `add_mapping`, when that file is closed.
    pub fn unmapped(&self, ino: u64) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(held) = core.held.as_mut() else { return };
        if let Some(count) = held.mapped.get_mut(&ino) {
            *count -= 1;
            if *count == 0 {
                held.mapped.remove(&ino);
            }
        }
    }

    /// Invalidates an inode's pages until none are left, then closes its glock to new holders so that it can
    /// be demoted.
    pub(super) fn forget_pages(&self, name: LockName) {
        loop {
            self.listener.get().into_iter().for_each(|listener| listener.forget_pages(name.number));
            let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(holding) = core.held.as_mut().and_then(|held| held.all.get_mut(&name)) else { return };
            let is_done = !matches!(holding.kept, Kept::Going { more: true, .. });
            if is_done {
                (holding.kept, holding.is_wanted) = (Kept::Nothing, true);
            } else {
                holding.kept = Kept::Going { more: false, is_again: true };
            }
            drop(core);
            self.locks_changed.notify_all();
            if is_done {
                return;
            }
        }
    }
}
