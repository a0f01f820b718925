//! Bytes of files that the listener keeps: the kernel's cache.
//!
//! It has pages of an inode only as long as this node has the inode's lock, and alone if they could be changed there. To forget them takes longer than
//! to forget attributes: what programs have changed through a mapping comes back as writes, and a page that is being read is waited for. So all that
//! happens before the lock is taken from those who use it.

use std::sync::PoisonError;
use std::time::Duration;

use super::{Held, Holding, LockMode, LockName};
use crate::file_system::FileSystem;
use crate::glock::Mode;
use crate::stop::Error;
use crate::transaction::Core;

/// What the listener keeps of an inode's bytes.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Kept {
    /// Nothing.
    #[default]
    Nothing,
    /// Some.
    Some,
    /// He is being told to forget them.
    Going {
        /// Some were read since that began: he has to be told again.
        more: bool,
        /// That has happened before.
        is_again: bool,
    },
}

/// So long a reader waits for others to have a file that is read all the time. The kernel may be waiting for him.
const PATIENCE: Duration = Duration::from_millis(2);

impl Holding {
    /// Whether the listener has to forget bytes before this lock is only that much.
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
    /// Fills `into` with a file's bytes from `offset` on, for the listener to keep until he is told to forget them; gives how many there were.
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

    /// Whether the listener may keep bytes of an inode.
    pub fn is_kept(&self, ino: u64) -> bool {
        let core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let holding = core.held.as_ref().and_then(|held| held.all.get(&LockName::inode(ino)));
        holding.is_some_and(|holding| holding.kept != Kept::Nothing)
    }

    /// From now on programs may change an inode's bytes in the listener's memory, until `unmapped` is called as often.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn mapped(&self, ino: u64) -> Result<(), Error> {
        if self.locks.is_some() {
            let _held = self.hold(ino, Mode::Exclusive)?;
            let mut core = self.core()?;
            let held = core.held.as_mut();
            held.into_iter().for_each(|held| *held.mapped.entry(ino).or_default() += 1);
        }
        Ok(())
    }

    /// One who could do that has gone.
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

    /// Has the listener forget an inode's bytes; afterwards nobody new relies on its lock before others had it.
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
