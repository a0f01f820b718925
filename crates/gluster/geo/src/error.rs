//! The errors of a round, each with the step at which it arose.

use std::fmt;

use gluster_client::Errno;
use gluster_format::Gfid;

use crate::batch::Entry;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    LookUp,
    List,
    Create,
    Replace,
    Remove,
    SetAside,
    KeepVersion,
    Patch,
    ApplyPatch,
    PatchWritten,
    ReadPrimary,
    ReadSecondary,
    Write,
    SetAttributes,
    ClearParking,
    ReadStamp,
    WriteStamp,
}

impl Step {
    const fn describe(self) -> &'static str {
        match self {
            Self::LookUp => "look it up",
            Self::List => "list it for the comparison",
            Self::Create => "create it on the secondary",
            Self::Replace => "replace its old version on the secondary",
            Self::Remove => "remove it from the secondary",
            Self::SetAside => "move it aside on the secondary",
            Self::KeepVersion => "copy the secondary's version to /.lockstep-geo-kept",
            Self::Patch => "store its changes in /.lockstep-geo-moving on the secondary",
            Self::ApplyPatch => "complete it from /.lockstep-geo-moving",
            Self::PatchWritten => "complete it, because clients may have written to it since",
            Self::ReadPrimary => "read it on the primary",
            Self::ReadSecondary => "read it on the secondary",
            Self::Write => "write it on the secondary",
            Self::SetAttributes => "set its attributes on the secondary",
            Self::ClearParking => "clear /.lockstep-geo-moving on the secondary",
            Self::ReadStamp => "read what earlier rounds have recorded there",
            Self::WriteStamp => "record the session's progress on the secondary",
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Error {
    /// `None` until a caller that knows the step has added it.
    step: Option<Step>,
    pub errno: Errno,
}

impl From<Errno> for Error {
    fn from(errno: Errno) -> Self {
        Self { step: None, errno }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = self.step.unwrap_or(Step::LookUp).describe();
        write!(f, "cannot {step}: {}", std::io::Error::from_raw_os_error(self.errno.0))
    }
}

pub trait During<T> {
    /// Gives an error its step, unless an inner call has done so.
    fn during(self, step: Step) -> Result<T>;
}

impl<T, E: Into<Error>> During<T> for Result<T, E> {
    fn during(self, step: Step) -> Result<T> {
        self.map_err(|error| {
            let error = error.into();
            Error { step: error.step.or(Some(step)), ..error }
        })
    }
}

/// What a failed step was working on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Subject {
    Name(Entry),
    Inode(Gfid),
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Failure {
    pub subject: Subject,
    pub error: Error,
}

/// Why a round has not run to its end.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The secondary is the copy of the primary with this name.
    OtherPrimary(String),
    /// An application has written to the secondary.
    Written,
    NoLongerReadOnly,
    /// The secondary was read-only, and its bricks do not say whether it still is.
    ProtectionUnknown,
    /// So many names and inodes have failed that new records stay on the bricks. The text describes one.
    TooManyFailures(String),
    /// The text has the path, the step and the error.
    Failed(String),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const AFTER_FAILOVER: &str = "so it may have newer files. After a failover, stop and delete the session. To go on \
             instead, create it again with force: the secondary's own versions then move to /.lockstep-geo-kept";
        match self {
            Self::OtherPrimary(name) => {
                write!(
                    f,
                    "the secondary is now the copy of {}. Stop and delete this session",
                    name.escape_debug()
                )
            }
            Self::Written => write!(f, "a client has written to the secondary, {AFTER_FAILOVER}"),
            Self::NoLongerReadOnly => write!(f, "the secondary is no longer read-only, {AFTER_FAILOVER}"),
            Self::ProtectionUnknown => {
                f.write_str("the secondary's bricks do not say whether it is still read-only")
            }
            Self::TooManyFailures(example) => write!(f, "too many failures, such as {example}"),
            Self::Failed(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for Fault {}
