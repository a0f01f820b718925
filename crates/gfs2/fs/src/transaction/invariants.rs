//! The invariants that tie the cache, the log, the glocks and the write gate together. They are checked under
//! `debug_assertions`.

use super::cache::BufferState;
use super::state::Core;
use super::{Transaction, Undo};
use crate::glock::name::LockName;
use crate::invariants::checks_all;
use crate::journal::log::Log;

impl Transaction<'_> {
    /// Checks what a completed attempt has touched.
    pub(super) fn check_invariants(&self) {
        if !cfg!(debug_assertions) || self.undo.is_empty() && self.writes.is_empty() {
            return;
        }
        self.core.gate.check_change();
        if let Some(log) = &self.core.log {
            log.check_fits(&self.core.geometry);
        }
        for undo in &self.undo {
            let (Undo::Block(addr, _) | Undo::Revoked(addr)) = undo;
            self.core.check_block(*addr);
        }
    }
}

impl Core {
    /// Checks that a buffer is dirty exactly if the running transaction lists it.
    pub(super) fn check_block(&self, addr: u64) {
        debug_assert_eq!(
            self.cache.state(addr),
            self.log.as_ref().map_or(BufferState::Clean, |log| log.state(addr)),
            "the cache and the running transaction disagree about block {addr}"
        );
    }

    pub(super) fn check_invariants(&self) {
        if !checks_all(self.cache.len()) {
            return;
        }
        self.cache.check_invariants();
        let mut dirty = 0;
        for (addr, buffer) in self.cache.buffers() {
            self.check_block(addr);
            dirty += usize::from(buffer.state != BufferState::Clean);
            if let Some((glocks, name)) = self.glocks.as_ref().zip(buffer.glock) {
                assert!(glocks.mode(name).is_some(), "block {addr} is cached without {name:?}");
            }
        }
        assert_eq!(dirty, self.log.as_ref().map_or(0, Log::running_blocks), "a dirty block was evicted");
    }

    /// Checks that no replay of this node's journal can overwrite what the next holder of a glock changes.
    pub fn check_written_back(&self, name: LockName) {
        if let Some(log) = &self.log {
            log.check_no_copies_under(name);
        }
    }
}
