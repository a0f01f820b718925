//! What a check tells its caller while it runs.

use std::cell::Cell;
use std::fmt::Display;
use std::ops::ControlFlow;

use crate::error::{Error, Result};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FindingKind {
    /// A node has not unmounted the file system.
    DirtyJournal,
    /// A node has not added its counts to the `statfs` file. The sums are right.
    UnmergedStatfs,
    /// This many blocks are allocated, but have no owner.
    Leak(u64),
    Damage,
}

/// An inconsistency, and what its repair does.
#[derive(Clone, Debug)]
pub struct Finding {
    pub kind: FindingKind,
    pub text: String,
}

pub trait Observer {
    fn found(&self, finding: Finding);

    /// Says how far a step has come. `Break` cancels the check.
    fn progress(&self, _step: &'static str, _done: u64, _total: u64) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
}

/// Counts the findings on their way to the observer.
pub(crate) struct Report<'a> {
    observer: &'a dyn Observer,
    count: Cell<u64>,
    has_dirty_journal: Cell<bool>,
}

impl<'a> Report<'a> {
    pub fn new(observer: &'a dyn Observer) -> Self {
        Self { observer, count: Cell::new(0), has_dirty_journal: Cell::new(false) }
    }

    pub fn count(&self) -> u64 {
        self.count.get()
    }

    pub fn has_dirty_journal(&self) -> bool {
        self.has_dirty_journal.get()
    }

    pub fn found(&self, kind: FindingKind, text: impl Display) {
        if kind == FindingKind::DirtyJournal {
            self.has_dirty_journal.set(true);
        }
        self.count.set(self.count.get() + 1);
        self.observer.found(Finding { kind, text: text.to_string() });
    }

    pub fn damage(&self, text: impl Display) {
        self.found(FindingKind::Damage, text);
    }

    pub fn inode(&self, addr: u64, text: impl Display) {
        self.damage(format_args!("inode {addr}: {text}"));
    }

    pub fn progress(&self, step: &'static str, done: u64, total: u64) -> Result {
        if self.observer.progress(step, done, total).is_break() { Err(Error::Canceled) } else { Ok(()) }
    }
}
