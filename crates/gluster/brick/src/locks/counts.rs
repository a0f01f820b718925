//! Counts locks by client, for the limit on them.

use std::collections::HashMap;

use crate::client::ClientId;

/// The number of granted and blocked locks of each client.
#[derive(Debug, Default)]
pub struct LockCounts(HashMap<ClientId, usize>);

impl LockCounts {
    pub fn of(&self, client: ClientId) -> usize {
        self.0.get(&client).copied().unwrap_or(0)
    }

    pub fn total(&self) -> usize {
        self.0.values().sum()
    }

    pub fn add(&mut self, client: ClientId) {
        *self.0.entry(client).or_default() += 1;
    }

    pub fn remove(&mut self, client: ClientId) {
        self.adjust(client, 1, 0);
    }

    /// Records that a number of locks has gone from `before` to `after`, and that the difference is the client's.
    pub fn adjust(&mut self, client: ClientId, before: usize, after: usize) {
        if before != after {
            let count = self.0.entry(client).or_default();
            debug_assert!(*count + after >= before, "{client:?} has lost a lock that was not counted");
            *count = (*count + after).saturating_sub(before);
        }
    }

    /// Drops the entry of a client that has no locks left.
    pub fn forget(&mut self, client: ClientId) {
        debug_assert_eq!(self.of(client), 0, "{client:?} is charged for locks that it does not have");
        self.0.remove(&client);
    }
}
