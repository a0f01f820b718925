//! Runs the programs of the `handlers` section, and continues the work that depends on their exit status.
//!
//! A handler may run for minutes, so the engine never blocks on one.
//!
//! Upstream: `drbd_khelper`, `conn_khelper` (drbd_nl.c). The kernel runs `drbdadm NAME minor-N` or `drbdadm
//! NAME RESOURCE`, and drbdadm looks the program up in its configuration.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use crate::event::{Action, Level};
use crate::fencing::FenceReason;
use crate::resource::Resource;

/// The maximum number of running handlers. A flapping peer starts new ones each time, while old ones may
/// hang.
const RUNS_MAX: usize = 32;

/// The kernel's default `usermode_helper`. Used only to reproduce its log messages.
const HELPER: &str = "/sbin/drbdadm";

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

/// The object that a handler is run for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Subject {
    /// The device with this minor number.
    Minor(u32),
    /// The resource with this name.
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

/// The work that continues when a handler exits.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Continuation {
    /// Nothing depends on the handler.
    Nothing,
    /// Start the volume's resync, unless its connection state has changed since.
    Resync { volume: u16 },
    /// Apply the result of `fence-peer`. `connect_count` detects whether the peer has reconnected since.
    Fence { connect_count: u64, reason: FenceReason },
}

/// A handler that has not exited yet.
#[derive(Debug)]
struct Running {
    handler: Handler,
    subject: Subject,
    after: Continuation,
}

/// The running handlers of a resource.
#[derive(Debug, Default)]
pub(crate) struct Handlers {
    last_run: u64,
    runs: BTreeMap<HandlerRun, Running>,
}

impl Resource {
    /// Starts a handler for a volume and ignores its result.
    pub(crate) fn call_handler(&mut self, handler: Handler, volume: u16) {
        self.call_handler_then(handler, Some(volume), Continuation::Nothing);
    }

    /// Starts a handler for a volume, or for the resource if `volume` is `None`, and runs `after` when it
    /// exits. Returns `None` if too many handlers are running.
    pub(crate) fn call_handler_then(
        &mut self,
        handler: Handler,
        volume: Option<u16>,
        after: Continuation,
    ) -> Option<HandlerRun> {
        let subject = match volume {
            Some(volume) => Subject::Minor(self.devices.get(&volume)?.minor),
            None => Subject::Resource(self.name.clone()),
        };
        if self.handlers.runs.len() >= RUNS_MAX {
            let name = handler.name();
            self.turn.log(
                Level::Error,
                format_args!("{name} is not called for {subject}: {RUNS_MAX} handlers are still running"),
            );
            return None;
        }
        self.handlers.last_run += 1;
        let run = HandlerRun(self.handlers.last_run);
        self.turn.info(format_args!("helper command: {HELPER} {} {subject}", handler.name()));
        let peer = self.link.configuration.as_ref().map(|c| c.peer.ip());
        let call = HandlerCall { run, handler, subject: subject.clone(), peer };
        self.handlers.runs.insert(run, Running { handler, subject, after });
        self.turn.out.push(Action::RunHandler(call));
        Some(run)
    }

    /// Logs a handler's exit and continues the work that waited for it.
    pub(crate) fn handler_exited(&mut self, run: HandlerRun, status: u8) {
        let Some(Running { handler, subject, after }) = self.handlers.runs.remove(&run) else { return };
        let level = if status == 0 { Level::Info } else { Level::Warning };
        let (name, raw) = (handler.name(), u32::from(status) << 8);
        self.turn.log(
            level,
            format_args!("helper command: {HELPER} {name} {subject} exit code {status} ({raw:#x})"),
        );
        match after {
            Continuation::Nothing => {}
            Continuation::Fence { connect_count, reason } => {
                self.fence_handler_exited(status, connect_count, reason)
            }
            Continuation::Resync { volume } => {
                self.before_resync_handler_exited(volume, run, handler, status)
            }
        }
    }
}
