//! [`Handlers`]: the handlers that are running, and the work that waits for each.

use std::collections::BTreeMap;

use crate::admin::role_change::FenceReason;
use crate::handlers::{Handler, HandlerRun, Subject};

/// The maximum number of running handlers. A flapping peer starts new ones each time, while old ones may
/// hang.
pub const RUNS_MAX: usize = 32;

/// The work that continues when a handler exits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Continuation {
    /// Nothing waits for the DRBD handler script to exit.
    Nothing,
    /// When the `before-resync-*` handler has exited, start the volume's resync, unless its connection state
    /// has changed in the meantime.
    Resync { volume: u16 },
    /// When the `fence-peer` handler has exited, apply its result. `connect_count` detects whether the peer
    /// has reconnected in the meantime.
    Fence { connect_count: u64, reason: FenceReason },
}

/// A DRBD handler script, such as `fence-peer`, that has not exited yet, and the work that waits for it.
#[derive(Debug)]
pub struct Running {
    pub handler: Handler,
    pub subject: Subject,
    pub after: Continuation,
}

#[derive(Debug, Default)]
pub(crate) struct Handlers {
    last_run: u64,
    runs: BTreeMap<HandlerRun, Running>,
}

impl Handlers {
    /// Registers a DRBD handler script that is about to start, and returns an identifier for this run of it.
    /// Returns `None` if [`RUNS_MAX`] handlers are already running.
    pub fn start(&mut self, running: Running) -> Option<HandlerRun> {
        if self.runs.len() >= RUNS_MAX {
            return None;
        }
        self.last_run += 1;
        let run = HandlerRun(self.last_run);
        self.runs.insert(run, running);
        Some(run)
    }

    pub fn finish(&mut self, run: HandlerRun) -> Option<Running> {
        self.runs.remove(&run)
    }
}
