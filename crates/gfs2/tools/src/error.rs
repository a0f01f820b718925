//! The errors of `lockstep gfs2`, `gfs2_grow` and `gfs2_jadd`.

use std::io;
use std::path::PathBuf;

use control::ControlError;
use gfs2_format::rgrp_plan::PlanError;

use crate::strerror;
use gfs2_reader::ReadError;

/// The reason why a command failed. Where gfs2-utils has a message for the case, the text is the same.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{}: {}", .0.display(), strerror(.1))]
    Io(PathBuf, io::Error),
    #[error("Error looking up mount '{}': {}", .0.display(), strerror(.1))]
    MountLookup(PathBuf, io::Error),
    #[error("{}: not a mounted gfs2 file system", .0.display())]
    NotGfs2(PathBuf),
    #[error("{}: the file system is not mounted", .0.display())]
    NotMounted(PathBuf),
    #[error("{}: not a GFS2 file system mounted by mount.gfs2", .0.display())]
    NoDaemon(PathBuf),
    #[error("{}: {}", .0.display(), .1)]
    Control(PathBuf, ControlError),
    /// The request was sent, so the daemon may have carried it out.
    #[error("{}: the outcome is unknown, because the mount's daemon has not answered: {why}; {check}", place.display())]
    Unanswered { place: PathBuf, why: ControlError, check: &'static str },
    #[error("{why}\n{added} of the new journals were added before that, and stay")]
    SomeJournalsAdded { added: u32, why: Box<CommandError> },
    /// The mount's daemon refused the request, for the given reason.
    #[error("{}: {}", .0.display(), .1)]
    Refused(PathBuf, String),
    #[error("{}: unexpected reply from the mount's daemon, which may be of another version", .0.display())]
    UnexpectedReply(PathBuf),
    #[error("{mount_point}: unsupported block size of {bytes} bytes")]
    BlockSize { mount_point: String, bytes: rustix::fs::FsWord },
    #[error("Failed to add journals: No space left on device")]
    NoSpaceForJournals,
    /// `quota check` found differences, which the text lists one per line.
    #[error("{0}run with `--repair` to correct the recorded usage")]
    WrongQuotaUsage(String),
    #[error(transparent)]
    Stripe(#[from] PlanError),
    #[error(transparent)]
    Read(#[from] ReadError),
}
