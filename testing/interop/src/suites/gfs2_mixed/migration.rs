//! The rolling procedure of docs/takeover.md, from three kernel nodes to three of Lockstep's and back.

use super::cluster::Cluster;
use super::node::Implementation::{self, Kernel, Lockstep};
use super::node::TOP;
use super::services::{shut_down, unmount};
use super::workload::{COHERENT, Workload};

pub const LAYOUT: &[Implementation] = &[Kernel, Kernel, Kernel];

pub const INTRODUCTION: &str = "\
Three servers share one disk, with Corosync, dlm_controld, fencing and the kernel's GFS2. They move to Lockstep
one at a time, and back, while the other two keep working on the same files.
Here a server with the kernel's GFS2 is a User Mode Linux machine, and one with Lockstep is a container. So a
server changes sides by booting again, where a real one runs `lockstep links` (see docs/takeover.md).";

/// The operations that every worker must complete at each stage.
const OPERATIONS: usize = 60;

/// No worker may see an error, and their history must be linearizable from the first mount to the last. Each
/// node that joins also verifies a tree that the previous one has changed, and changes it further.
pub fn there_and_back(cluster: &mut Cluster) -> anyhow::Result<()> {
    let churn =
        |turn: usize| format!("mkdir -p $top/tree; $interop tree churn $top/tree --seed 80 --from {turn}");
    cluster.transcript().show("\n== Three kernel nodes");
    cluster.format_and_mount()?;
    cluster.node(1).run(&churn(0))?;
    let mut workload = Workload::start(&cluster.nodes(), COHERENT)?;
    workload.advance(OPERATIONS)?;
    let steps =
        [Lockstep, Kernel].into_iter().flat_map(|implementation| [1, 2, 3].map(|id| (id, implementation)));
    for (turn, (id, implementation)) in (1..).zip(steps) {
        let target = if implementation == Kernel { "back to the kernel" } else { "to Lockstep" };
        cluster.transcript().show(&format!("\n== node{id} moves {target}"));
        workload.leave(id)?;
        unmount(&cluster.node(id))?;
        shut_down(&cluster.node(id))?;
        workload.advance(OPERATIONS)?;
        let node = cluster.rejoin(id, implementation)?;
        node.typed(&format!("findmnt --noheadings --output SOURCE,FSTYPE {}", TOP))?;
        workload.join(&node)?;
        node.run(&churn(turn))?;
        workload.advance(OPERATIONS)?;
        cluster.transcript().show(&workload.progress()?);
    }
    let summary = workload.check()?;
    cluster.transcript().show("\n== The result");
    println!(
        "    {} operations, linearizable and without an error; the slowest took {:.1} s",
        summary.done,
        workload.longest_wait()?.as_secs_f64()
    );
    Ok(())
}
