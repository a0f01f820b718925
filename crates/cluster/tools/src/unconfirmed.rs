//! The primitives that may be active on a node that no longer reports. No tool may call them stopped.

use std::fmt;

use cluster_manager_api::Status;

pub struct Unconfirmed<'a> {
    pub primitive: &'a str,
    pub node: &'a str,
    /// Continues "on NODE, which".
    why: &'static str,
}

impl fmt::Display for Unconfirmed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} may still be active on {}, which {}", self.primitive, self.node, self.why)
    }
}

/// The primitives that nodes have left running when they stopped in maintenance.
pub fn left_running(status: &Status) -> impl Iterator<Item = Unconfirmed<'_>> {
    status.detached.iter().flat_map(|(node, ids)| {
        ids.iter().map(move |primitive| Unconfirmed { primitive, node, why: "has left without stopping it" })
    })
}

/// The primitives that the cluster may start elsewhere although their last node is not fenced.
pub fn superseded(status: &Status) -> impl Iterator<Item = Unconfirmed<'_>> {
    status.superseded.iter().flat_map(|(node, ids)| {
        ids.iter().map(move |primitive| Unconfirmed { primitive, node, why: "is not fenced yet" })
    })
}

/// The primitives that start nowhere else meanwhile.
pub fn held(status: &Status) -> impl Iterator<Item = Unconfirmed<'_>> {
    let unclean = status.unclean.keys().flat_map(|node| {
        let ids = status.awaiting_fencing.union(&status.unaccounted);
        ids.map(move |primitive| Unconfirmed { primitive, node, why: "is not fenced yet" })
    });
    unclean.chain(left_running(status))
}
