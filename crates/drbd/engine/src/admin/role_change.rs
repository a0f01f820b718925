//! The records of a promotion or demotion in progress.

use crate::event::CommandId;

/// A `primary` command in progress.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Promotion {
    /// Whom to answer.
    pub ticket: CommandId,
    /// Of which volume.
    pub volume: u16,
    /// Declare the local data UpToDate if necessary (`--force`).
    pub force: bool,
    /// This is the retry after the peer was found to be Primary. The delay gives a dead peer time to be
    /// detected.
    pub is_retry: bool,
}

/// A `secondary` command, which waits until the volume has no request in flight and has been flushed.
#[derive(Debug)]
pub(crate) struct Demotion {
    pub ticket: CommandId,
    pub volume: u16,
    /// The flush that precedes the demotion has been issued.
    pub flushing: bool,
}

/// The reason why `fence-peer` was started.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum FenceReason {
    /// A Primary has lost its connection.
    ConnectionLoss,
    /// This promotion needs the peer to be outdated.
    Promotion(Promotion),
}

/// The result of `fence-peer`, as input to a promotion.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum FenceResult {
    /// The handler has not been run.
    NotRun,
    /// The peer's disk is Outdated or worse.
    Outdated,
    /// The handler ran, but the peer may still have current data.
    Failed,
}
