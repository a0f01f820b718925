//! The errors that end a worker.

use std::io;

use gfs2_fs::OpenError;

use crate::dlm;

/// The reason why the worker cannot mount or keep serving the file system.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerError {
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error(
        "a mount that Lockstep 0.2.0 or earlier has made cannot be resumed; unmount it and mount it again"
    )]
    ObsoleteMount,
    #[error("cannot take over the previous daemon's locks: {0}; unmount the file system and mount it again")]
    Resume(gfs2_fs::JoinError),
    #[error("{0}")]
    Join(#[from] dlm::JoinError),
    #[error("{0}")]
    LockTable(#[from] dlm::LockTableInUse),
    #[error("the device is write-protected; mount it with `-o ro`")]
    WriteProtected,
    #[error("cannot read the read-only device: {0}; if it is a DRBD Secondary, promote it")]
    Unreadable(io::Error),
    #[error("{0}")]
    FileSystem(#[from] gfs2_fs::Error),
    #[error("{step}: {source}")]
    System { step: &'static str, source: io::Error },
}

pub(super) fn system(step: &'static str) -> impl FnOnce(io::Error) -> WorkerError {
    move |source| WorkerError::System { step, source }
}

pub(super) fn supervisor_failed(source: io::Error) -> WorkerError {
    system("cannot exchange state with the supervisor")(source)
}
