//! The rolling procedure of docs/takeover.md, from three kernel nodes to three of Lockstep's and back.

use super::cluster::{Cluster, OPTIONS};
use super::node::Implementation::{self, Kernel, Lockstep};
use super::node::{Node, TOP};
use super::services::{mount, shut_down, start_dlm, stop_dlm, unmount};
use super::workload::Workload;

pub const LAYOUT: &[Implementation] = &[Kernel, Kernel, Kernel];

pub const INTRODUCTION: &str = "\
Three servers in User Mode Linux share one disk, with Corosync, dlm_controld, fencing and the kernel's GFS2.
They move to Lockstep one at a time, and back, while the other two keep working on the same files.
They have no systemd and no package: the lines in brackets stand for the commands of docs/takeover.md.";

/// The operations that every worker must complete at each stage.
const OPERATIONS: usize = 30;

/// Each machine keeps running, and so does its Corosync.
pub fn in_place(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.transcript().show("\n== Three kernel nodes");
    cluster.format_and_mount()?;
    // Lockstep's writable shared mappings need Linux 6.6, and these machines run 6.1.
    let workload = Workload::start_slow(&cluster.nodes(), "data,names,listing,locks")?;
    there_and_back(cluster, workload, |cluster, id, implementation| {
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
        mount(&node, OPTIONS)?;
        node.typed(&format!("findmnt --noheadings --output SOURCE,FSTYPE {TOP}")).map(drop)
    })
}

/// Each machine leaves the cluster, and another takes its name and address. The new one also verifies a tree
/// that the previous one has changed, and changes it further.
pub fn by_replacement(cluster: &mut Cluster) -> anyhow::Result<()> {
    let mut turns = 0..;
    let mut churn = |node: &Node| {
        let turn = turns.next().unwrap_or_default();
        node.run(&format!("mkdir -p $top/tree; $interop tree churn $top/tree --seed 80 --from {turn}"))
            .map(drop)
    };
    cluster.format_and_mount()?;
    churn(&cluster.node(1))?;
    let workload = Workload::start_strict(&cluster.nodes())?;
    there_and_back(cluster, workload, |cluster, id, implementation| {
        shut_down(&cluster.node(id))?;
        churn(&*cluster.rejoin(id, implementation)?)
    })
}

/// Unmounts on each node in turn, and has `change` mount there again with the other implementation. No worker
/// may see an error, and their history must be linearizable from the first mount to the last.
fn there_and_back(
    cluster: &mut Cluster,
    mut workload: Workload,
    mut change: impl FnMut(&mut Cluster, usize, Implementation) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    workload.advance(OPERATIONS)?;
    cluster.transcript().show(&workload.progress()?);
    for (implementation, target) in [(Lockstep, "to Lockstep"), (Kernel, "back to the kernel")] {
        for id in [1, 2, 3] {
            cluster.transcript().show(&format!("\n== node{id} moves {target}"));
            workload.leave(id)?;
            unmount(&cluster.node(id))?;
            change(cluster, id, implementation)?;
            workload.join(&cluster.node(id))?;
            workload.advance(OPERATIONS)?;
            cluster.transcript().show(&workload.progress()?);
        }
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
