//! The rolling procedure of docs/takeover.md, from three kernel nodes to three of Lockstep's and back.

use std::sync::Arc;

use super::cluster::{Cluster, OPTIONS};
use super::node::Implementation::{self, Kernel, Lockstep};
use super::node::{Node, TOP};
use super::services::{mount, shut_down, start_dlm, stop_dlm, unmount};
use super::workload::{COHERENT, Workload};

pub const LAYOUT: &[Implementation] = &[Kernel, Kernel, Kernel];

pub const INTRODUCTION: &str = "\
Three servers in User Mode Linux share one disk, with Corosync, dlm_controld, fencing and the kernel's GFS2.
They move to Lockstep one at a time, and back, while the other two keep working on the same files.
They have no systemd and no package: the lines in brackets stand for the commands of docs/takeover.md.";

/// The operations that every worker must complete at each stage.
const OPERATIONS: usize = 60;

/// Makes a node that has nothing mounted run another implementation, and returns it.
type Change = fn(&mut Cluster, usize, Implementation) -> anyhow::Result<Arc<Node>>;

/// Each machine keeps running, and so does its Corosync.
pub fn in_place(cluster: &mut Cluster) -> anyhow::Result<()> {
    // Lockstep's writable shared mappings need Linux 6.6, and these machines run 6.1.
    there_and_back(cluster, "data,names,listing,locks", |cluster, id, implementation| {
        let node = cluster.node(id);
        let show = |line: &str| cluster.transcript().show(&format!("node{id}# [{line}]"));
        show("systemctl stop dlm");
        stop_dlm(&node)?;
        show(&format!(
            "lockstep links {} dlm gfs2",
            if implementation == Kernel { "disable" } else { "enable" }
        ));
        node.switch_to(cluster.resolve(implementation))?;
        show("systemctl start dlm");
        start_dlm(&node, "")?;
        Ok(node)
    })
}

/// Each machine leaves the cluster, and another takes its name and address.
pub fn by_replacement(cluster: &mut Cluster) -> anyhow::Result<()> {
    there_and_back(cluster, COHERENT, |cluster, id, implementation| {
        shut_down(&cluster.node(id))?;
        cluster.start(&[(id, implementation)])?;
        Ok(cluster.node(id))
    })
}

/// No worker may see an error, and their history must be linearizable from the first mount to the last. Each
/// node that joins also verifies a tree that the previous one has changed, and changes it further.
fn there_and_back(cluster: &mut Cluster, kinds: &str, change: Change) -> anyhow::Result<()> {
    let churn =
        |turn: usize| format!("mkdir -p $top/tree; $interop tree churn $top/tree --seed 80 --from {turn}");
    cluster.transcript().show("\n== Three kernel nodes");
    cluster.format_and_mount()?;
    cluster.node(1).run(&churn(0))?;
    let mut workload = Workload::start(&cluster.nodes(), kinds)?;
    workload.advance(OPERATIONS)?;
    cluster.transcript().show(&workload.progress()?);
    let steps =
        [Lockstep, Kernel].into_iter().flat_map(|implementation| [1, 2, 3].map(|id| (id, implementation)));
    for (turn, (id, implementation)) in (1..).zip(steps) {
        let target = if implementation == Kernel { "back to the kernel" } else { "to Lockstep" };
        cluster.transcript().show(&format!("\n== node{id} moves {target}"));
        workload.leave(id)?;
        unmount(&cluster.node(id))?;
        let node = change(cluster, id, implementation)?;
        mount(&node, OPTIONS)?;
        node.typed(&format!("findmnt --noheadings --output SOURCE,FSTYPE {TOP}"))?;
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
