//! The write lease, the reasons why application I/O is suspended, and the policy for suspended requests.

use crate::time::Instant;

/// The cluster's write lease. Application writes start and complete only while it is valid.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct WriteLease {
    /// The time at which the write lease expires, or `None` if it never does.
    pub until: Option<Instant>,
}

impl WriteLease {
    pub(crate) fn allows(self, now: Instant) -> bool {
        self.until.is_none_or(|until| now <= until)
    }
}

/// The reasons why application I/O is suspended. Several may apply at once.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Suspended {
    /// The administrator ran `suspend-io`.
    pub user: bool,
    /// No UpToDate data is reachable, and `on-no-data-accessible` is `suspend-io`.
    pub no_data: bool,
    /// The peer is lost and has not been fenced yet.
    pub fencing: bool,
}

/// What happens to application requests while I/O is suspended.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum SuspendedIoPolicy {
    /// Application requests wait until I/O resumes.
    #[default]
    Wait,
    /// Application requests fail as soon as they would have to wait for suspended I/O to resume.
    Fail,
    /// Suspended application requests have already been failed, so all later ones fail too.
    Failed,
}

impl Suspended {
    pub(crate) fn any(self) -> bool {
        self.user || self.no_data || self.fencing
    }
}
