//! The options of `debug/error-gen`, `debug/delay-gen` and `debug/trace`.

use std::time::Duration;

use gluster_format::program::Fop;
use gluster_format::statistics::OPERATIONS;
use rustix::io::Errno;

/// A set of file operations.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Operations(u64);

impl Operations {
    pub const ALL: Self = Self(u64::MAX);

    /// Parses names such as `read,write`. Also returns the names that belong to no operation.
    pub fn parse(list: &str) -> (Self, Vec<&str>) {
        let mut bits: u64 = 0;
        let mut unknown: Vec<&str> = Vec::new();
        for name in list.split(',').filter(|name| !name.is_empty()) {
            match OPERATIONS.iter().position(|known| known.eq_ignore_ascii_case(name)) {
                Some(number) => bits |= 1 << number,
                None => unknown.push(name),
            }
        }
        (Self(bits), unknown)
    }

    /// All other operations.
    #[must_use]
    pub const fn complement(self) -> Self {
        Self(!self.0)
    }

    pub(crate) const fn contains(self, procedure: Fop) -> bool {
        self.0 & 1 << procedure.operation() != 0
    }
}

/// What `debug/error-gen` does to a call (`error-no`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The call fails without being executed.
    Error(Errno),
    /// A WRITE stores only the first half of its data. Other calls are not affected.
    ShortWrite,
}

/// The options of `debug/error-gen`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ErrorPolicy {
    /// `enable`
    pub operations: Operations,
    /// `failure`: the share of the calls that fail. `None` with `random-failure`.
    pub percent: Option<f64>,
    pub fault: Fault,
}

/// The options of `debug/delay-gen`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DelayPolicy {
    /// `enable`
    pub operations: Operations,
    /// `delay-percentage`
    pub percent: f64,
    /// `delay-duration`
    pub duration: Duration,
}

/// The options of `debug/trace`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TracePolicy {
    /// `include-ops` or `exclude-ops`
    pub operations: Operations,
    /// `log-file`: calls go to the log.
    pub is_logged: bool,
    /// `log-history`: the latest calls appear in statedumps.
    pub keeps_history: bool,
}

/// The debugging translators in a brick's volfile.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct DebugPolicy {
    pub errors: Option<ErrorPolicy>,
    pub delays: Option<DelayPolicy>,
    pub trace: Option<TracePolicy>,
}

impl DebugPolicy {
    pub(crate) const fn is_on(&self) -> bool {
        self.errors.is_some() || self.delays.is_some() || self.trace.is_some()
    }
}
