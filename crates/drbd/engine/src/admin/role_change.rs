//! The records of a promotion or demotion in progress.

use crate::event::CommandId;

/// A `primary` command in progress.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Promotion {
    /// The `primary` command to reply to when the promotion has succeeded or failed.
    pub ticket: CommandId,
    pub volume: u16,
    /// Declare the local data UpToDate if necessary (`--force`).
    pub force: bool,
    /// This is the second attempt at the promotion, after the first found the peer to be Primary. It is
    /// delayed, so that a dead peer can be detected meanwhile.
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
    /// The `fence-peer` handler runs because this node is Primary and has lost its connection to the peer.
    ConnectionLoss,
    /// The `fence-peer` handler runs because this node can only become Primary once the peer's disk is
    /// Outdated. Holds the pending `primary` command.
    Promotion(Promotion),
}

/// The result of `fence-peer`, as input to a promotion.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum FenceResult {
    /// `fence-peer` has not been run.
    NotRun,
    /// The peer's disk is Outdated or worse.
    Outdated,
    /// `fence-peer` has run, but the peer may still have current data.
    Failed,
}
