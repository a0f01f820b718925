//! A client's subscription to the recoveries of its lockspace.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::dlm::ClientEvent;
use serde::{Deserialize, Serialize};

/// Invariant: the client gets `RecoveryDone` and `RecoveryStarted` alternately, and every departed slot in the
/// next `RecoveryDone`, however often a recovery is interrupted.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct RecoveryWatch {
    /// The slots to report in the next `RecoveryDone`, or `None` if that was the latest event.
    departed_slots: Option<BTreeSet<u16>>,
    /// The latest generation that reported each slot as departed.
    reported: BTreeMap<u16, u32>,
}

impl RecoveryWatch {
    pub(super) fn new() -> Self {
        Self { departed_slots: Some(BTreeSet::new()), reported: BTreeMap::new() }
    }

    /// Records the start of a recovery, and returns the event for the client, if one is due.
    pub(super) fn start(&mut self, departed_slots: &[u16]) -> Option<ClientEvent> {
        let was_running = self.departed_slots.is_none();
        self.departed_slots.get_or_insert_default().extend(departed_slots);
        was_running.then_some(ClientEvent::RecoveryStarted)
    }

    /// Records that the lockspace runs, and returns the event for the client, if one is due.
    pub(super) fn finish(&mut self, generation: u32) -> Option<ClientEvent> {
        let departed_slots: Vec<u16> = self.departed_slots.take()?.into_iter().collect();
        self.reported.extend(departed_slots.iter().map(|slot| (*slot, generation)));
        Some(ClientEvent::RecoveryDone { generation, departed_slots })
    }

    /// The events that bring a resumed client up to date with a running lockspace.
    pub(super) fn repeat(&self, generation: u32) -> Vec<ClientEvent> {
        let departures = self
            .reported
            .iter()
            .map(|(slot, generation)| ClientEvent::EarlierDeparture { generation: *generation, slot: *slot });
        departures.chain([ClientEvent::RecoveryDone { generation, departed_slots: Vec::new() }]).collect()
    }
}
