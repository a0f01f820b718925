//! A brick's part in a snapshot: a barrier that holds changes for a moment, and a copy of the tree as it was then.

mod barrier;
mod capture;
mod captures;
mod image;
#[cfg(test)]
mod tests;
mod walk;

pub use barrier::Barrier;
pub use captures::Captures;

/// Why a step of a snapshot has failed.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum SnapshotError {
    #[error("another snapshot is being taken")]
    Busy,
    #[error("running changes have not finished in time")]
    Stalled,
    #[error("writers could not be held for long enough")]
    NotHeld,
    #[error("the copy was cancelled, or the brick has restarted")]
    Cancelled,
    #[error("too many files have changed during the copy")]
    TooManyChanges,
    #[error("cannot copy the files: {0}")]
    Disk(#[from] rustix::io::Errno),
}
