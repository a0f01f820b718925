//! The common setup of the scenarios: two connected nodes, with or without an initial sync.

use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

/// A test pair in which node `drbd0` runs the kernel's DRBD and node `drbd1` runs Lockstep.
pub const MIXED: [Implementation; 2] = [Implementation::Kernel, Implementation::Ours];

/// A test pair in which node `drbd0` runs Lockstep and node `drbd1` runs the kernel's DRBD.
pub const MIXED_REVERSED: [Implementation; 2] = [Implementation::Ours, Implementation::Kernel];

/// A test pair in which both nodes run the kernel's DRBD.
pub const KERNELS: [Implementation; 2] = [Implementation::Kernel, Implementation::Kernel];

/// A test pair in which both nodes run Lockstep's DRBD.
pub const OURS: [Implementation; 2] = [Implementation::Ours, Implementation::Ours];

/// A shell command that creates metadata and brings the resource up.
pub const UP: &str = "drbdadm create-md --force r0 && drbdadm up r0";

/// Returns the node that runs the given implementation in a [`MIXED`] pair.
pub fn seat_of(implementation: Implementation) -> Host {
    match implementation {
        Implementation::Kernel => Host::First,
        Implementation::Ours => Host::Second,
    }
}

/// Starts two nodes with fresh metadata, and waits until they are connected and Inconsistent.
pub fn connected(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    config: &ResourceConfig,
) -> anyhow::Result<[PairNode; 2]> {
    let mut first = table.start_node(Host::First, implementations[0], config)?;
    let mut second = table.start_node(Host::Second, implementations[1], config)?;
    first.run(UP)?;
    second.run(UP)?;
    for side in [&mut first, &mut second] {
        side.await_state("Connected Secondary/Secondary Inconsistent/Inconsistent")?;
    }
    Ok([first, second])
}

/// Starts two nodes, promotes `primary` by force, and waits for the initial sync.
pub fn in_sync(
    table: &mut Testbed,
    implementations: [Implementation; 2],
    config: &ResourceConfig,
    primary: Host,
) -> anyhow::Result<[PairNode; 2]> {
    let mut nodes = connected(table, implementations, config)?;
    nodes[primary as usize].run("drbdadm primary --force r0")?;
    for side in &mut nodes {
        side.await_in_sync()?;
    }
    Ok(nodes)
}
