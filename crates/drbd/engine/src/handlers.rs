//! The programs of the `handlers` section, as the engine asks the driver to run them.
//!
//! Upstream: `drbd_khelper`, `conn_khelper` (drbd_nl.c). The kernel runs `drbdadm NAME minor-N` or
//! `drbdadm NAME RESOURCE`, and drbdadm looks the program up in its configuration.

use std::fmt;
use std::net::IpAddr;

/// The events for which the `handlers` section can name a program.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Handler {
    /// A Primary has lost access to UpToDate data.
    PriOnInconDegr,
    /// A Primary would have to become a sync target.
    PriLost,
    /// A Primary was chosen as the victim of a split brain.
    PriLostAfterSb,
    /// The peer is lost and must be kept from becoming Primary.
    FencePeer,
    /// The peer is in sync again, so its fencing can be lifted.
    UnfencePeer,
    /// The backing device has failed.
    LocalIoError,
    /// Runs before this node becomes a sync target. A non-zero exit status drops the connection.
    BeforeResyncTarget,
    /// A resync to this node has finished.
    AfterResyncTarget,
    /// Runs before this node becomes a sync source. An exit status other than 0 or 3 drops the connection.
    BeforeResyncSource,
    /// A split brain was detected. Runs before the recovery policies are tried.
    InitialSplitBrain,
    /// A split brain was detected and remains unresolved.
    SplitBrain,
    /// An online verify has found differences.
    OutOfSync,
}

impl Handler {
    /// Returns the name used in the configuration and on drbdadm's command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::PriOnInconDegr => "pri-on-incon-degr",
            Self::PriLost => "pri-lost",
            Self::PriLostAfterSb => "pri-lost-after-sb",
            Self::FencePeer => "fence-peer",
            Self::UnfencePeer => "unfence-peer",
            Self::LocalIoError => "local-io-error",
            Self::BeforeResyncTarget => "before-resync-target",
            Self::AfterResyncTarget => "after-resync-target",
            Self::BeforeResyncSource => "before-resync-source",
            Self::InitialSplitBrain => "initial-split-brain",
            Self::SplitBrain => "split-brain",
            Self::OutOfSync => "out-of-sync",
        }
    }
}

/// Identifies one execution of a handler until the driver reports its exit.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct HandlerRun(pub u64);

/// The DRBD device or resource for which a program from drbd.conf's `handlers` section is run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Subject {
    /// The handler runs for the DRBD device with this minor number.
    Minor(u32),
    /// The handler runs for the whole DRBD resource with this name.
    Resource(String),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Minor(minor) => write!(f, "minor-{minor}"),
            Self::Resource(name) => f.write_str(name),
        }
    }
}

/// A request to the driver to run a handler.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HandlerCall {
    /// The identifier to report when the handler exits.
    pub run: HandlerRun,
    pub handler: Handler,
    pub subject: Subject,
    /// The peer's address if one is configured, for `DRBD_PEER_AF` and `DRBD_PEER_ADDRESS`.
    pub peer: Option<IpAddr>,
}
