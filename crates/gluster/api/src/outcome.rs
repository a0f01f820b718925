//! The failures after which a command may have had an effect. After any other [`Refusal`], it has had none.
//! Also the warning with which a command succeeds that has not reached every brick.
//!
//! The text tells them apart, because that is all that the tools of earlier releases pass on.

use std::fmt::Display;

use crate::geo::GeoCommand;
use crate::quota::QuotaCommand;
use crate::rebalance::RemovalStep;
use crate::snapshot::SnapshotCommand;
use crate::{Refusal, Request};

const UNKNOWN: &str = "It is unknown whether this command has taken effect, and it may still do so";

const PARTIAL: &str = "This command has taken effect only in part";

const WARNING: &str = "Warning: the pool has this change, but not every brick is known to follow it.";

/// Adds to the remark of a command that has succeeded which servers have not confirmed its effect.
pub fn add_warning(remark: &mut Option<String>, servers: &str) {
    let before = remark.take().map(|remark| remark + "\n").unwrap_or_default();
    *remark = Some(format!("{before}{WARNING}\n{servers}"));
}

/// Reverses [`add_warning`], and returns the whole warning.
pub fn take_warning(remark: &mut Option<String>) -> Option<String> {
    let text = remark.as_mut()?;
    let warning = text.split_off(text.find(WARNING)?);
    *remark = text.strip_suffix('\n').map(str::to_owned);
    Some(warning)
}

/// The failure of a command whose outcome is not known. `advice` says how to find it out.
pub fn unknown(reason: impl Display, advice: impl Display) -> Refusal {
    Refusal(format!("{UNKNOWN}: {reason}. {advice}"))
}

/// The failure of a later step of a command. `done` says what the earlier steps have changed.
pub fn partial(done: impl Display, failure: &Refusal) -> Refusal {
    Refusal(format!("{PARTIAL}: {done}. The next step has failed: {failure}"))
}

/// The failure of a step that only prepares a command. Its own outcome does not matter, and the command has no
/// effect.
pub fn of_preparation(failure: Refusal) -> Refusal {
    if !is_unknown(&failure) {
        return failure;
    }
    Refusal(
        "The configuration cannot be changed now: too few servers have answered. Volumes are still served. 'gluster \
         pool list' shows which servers are down."
            .into(),
    )
}

/// Whether the step that failed may have taken effect, or may do so later. Nothing that it relies on may be undone.
pub fn is_unknown(refusal: &Refusal) -> bool {
    refusal.0.contains(UNKNOWN)
}

pub fn is_partial(refusal: &Refusal) -> bool {
    refusal.0.contains(PARTIAL)
}

impl Request {
    /// Whether the request only reads, so that it does not matter whether `glusterd` has executed it.
    pub fn is_query(&self) -> bool {
        match self {
            Self::AcceptingLoss(request) => request.is_query(),
            Self::Peers
            | Self::Volumes
            | Self::Options
            | Self::OpVersion
            | Self::WorkingDirectory
            | Self::Workers
            | Self::Volfile { .. }
            | Self::GetState { .. }
            | Self::GetVolumeOptions { .. }
            | Self::Status { .. }
            | Self::Statistics { .. }
            | Self::BrickTable { .. }
            | Self::Task { .. }
            | Self::Crawls { .. }
            | Self::Scrub { starts: false, .. }
            | Self::Quota { command: QuotaCommand::List { .. }, .. }
            | Self::Geo(GeoCommand::Status | GeoCommand::Copies { .. })
            | Self::Snapshot(SnapshotCommand::List | SnapshotCommand::Status { .. })
            | Self::RebalanceStatus { stops: false, .. }
            | Self::RemoveBricks { step: RemovalStep::Status, .. } => true,
            _ => false,
        }
    }
}

/// The exit status with which `glfsheal` tells `gluster` that a split-brain policy has chosen no copy. Scripts for
/// GlusterFS read the reason from the last line, so `gluster` adds none, and exits with 1.
pub const HEAL_UNDECIDED: u8 = 76;
