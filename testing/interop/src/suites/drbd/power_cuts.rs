//! Repeated power cuts of guests whose disks lose what was not flushed.

use std::time::Duration;

use anyhow::Context;
use fastrand::Rng;
use mirror::random;

use super::load::Writes;
use super::reconnect::ordered;
use super::setup::{MIXED, UP, seat_of};
use super::testbed::{Implementation, PairNode, Testbed};
use crate::drbd_node::DrbdNode;
use crate::tutorial::{Host, ResourceConfig};

const CONFIG: ResourceConfig = ResourceConfig { net: "ping-timeout 30;", ..ResourceConfig::TUTORIAL };

const ROUNDS: usize = 3;

/// The nodes that lose power.
#[derive(Clone, Copy, Debug)]
pub enum Victim {
    OurPrimary,
    OurSecondary,
    /// Lockstep's Primary goes first, because otherwise it could acknowledge writes that are on no other disk.
    Both,
}

/// Puts the guest's page cache in front of its disk, as a volatile write cache. The cache writes back only when
/// it is flushed, or in part under the load of a dirty limit of 2 MiB.
fn add_write_cache(node: &mut PairNode) -> anyhow::Result<()> {
    let disk = node.seat().disk();
    node.run(&format!(
        "set -e; echo 2097152 >/proc/sys/vm/dirty_background_bytes; ln -sfn $(losetup --find --show /dev/ubda) {disk}"
    ))
    .map(drop)
}

fn restart(table: &mut Testbed, seat: Host) -> anyhow::Result<PairNode> {
    let mut node = table.take_over(seat, MIXED[seat as usize])?;
    node.configure(&CONFIG)?;
    add_write_cache(&mut node)?;
    node.run("drbdadm up r0").map(|_| node)
}

/// Cuts the power under load, and returns the restarted pair without a load.
fn cut(
    table: &mut Testbed,
    nodes: [PairNode; 2],
    victim: Victim,
    writes: &mut Writes,
    delay: Duration,
) -> anyhow::Result<[PairNode; 2]> {
    let seat = seat_of(Implementation::Ours);
    let [mut ours, mut kernel] = ordered(nodes, seat);
    let primary = if matches!(victim, Victim::OurSecondary) { &mut kernel } else { &mut ours };
    primary.run("drbdadm primary r0")?;
    writes.start(primary)?;
    std::thread::sleep(delay);
    drop(ours);
    match victim {
        Victim::Both => {
            drop(kernel);
            writes.record_outage()?;
            return Ok([restart(table, seat.other())?, restart(table, seat)?]);
        }
        Victim::OurPrimary => {
            writes.record_crash()?;
            kernel.await_state("WFConnection Secondary/Unknown UpToDate/DUnknown")?;
            kernel.run("drbdadm primary r0")?;
            writes.start(&mut kernel)?;
        }
        Victim::OurSecondary => kernel.await_state("WFConnection Primary/Unknown UpToDate/*")?,
    }
    let ours = restart(table, seat)?;
    kernel.await_in_sync()?;
    writes.stop(&mut kernel)?;
    kernel.run("drbdadm secondary r0")?;
    Ok([kernel, ours])
}

fn await_in_sync(nodes: &mut [PairNode; 2]) -> anyhow::Result<()> {
    nodes.iter_mut().try_for_each(|node| node.await_state("Connected Secondary/Secondary UpToDate/UpToDate"))
}

fn on_both(nodes: &mut [PairNode; 2], script: &str) -> anyhow::Result<()> {
    nodes.iter_mut().try_for_each(|node| node.run(script).map(drop))
}

/// After each cut, the disks must be equal and have every write that is owed.
pub fn under_load(table: &mut Testbed, victim: Victim) -> anyhow::Result<()> {
    let mut random = Rng::with_seed(random::seed("power-cuts"));
    let mut nodes = [
        table.start_node(Host::First, MIXED[0], &CONFIG)?,
        table.start_node(Host::Second, MIXED[1], &CONFIG)?,
    ];
    nodes.iter_mut().try_for_each(add_write_cache)?;
    on_both(&mut nodes, UP)?;
    nodes[0].await_state("Connected *")?;
    nodes[0].run("drbdadm new-current-uuid --clear-bitmap r0/0")?;
    let mut writes = Writes::default();
    for round in 1..=ROUNDS {
        await_in_sync(&mut nodes)?;
        nodes = cut(table, nodes, victim, &mut writes, Duration::from_millis(500 + random.u64(..2500)))?;
        await_in_sync(&mut nodes)?;
        on_both(&mut nodes, "drbdadm down r0 && sync")?;
        let disk = table.content(Host::Second)?;
        table.compare_disks().and_then(|()| writes.check(&disk)).with_context(|| format!("round {round}"))?;
        on_both(&mut nodes, "drbdadm up r0")?;
    }
    Ok(())
}
