//! Lockstep's daemons crash or are upgraded on one node, while kernel nodes work on the same files.

use anyhow::ensure;

use super::cluster::Cluster;
use super::job::{SELDOM, wait_for};
use super::workload::{COHERENT, Workload};

/// Prints the pid of the mount's worker, the only child of its supervisor.
const WORKER: &str = "pgrep -P $(pgrep -of 'mount.gfs2 --holde[r]') || true";

/// The worker of the mount on the node `id` is killed several times.
pub fn worker_killed(cluster: &mut Cluster, id: usize) -> anyhow::Result<()> {
    worker_replaced(cluster, id, "kill -KILL $worker")
}

/// The mount on the node `id` is upgraded several times.
pub fn upgraded(cluster: &mut Cluster, id: usize) -> anyhow::Result<()> {
    worker_replaced(cluster, id, "lockstep gfs2 upgrade $top")
}

/// `script` ends the process `$worker` under load. No application on any node may notice.
fn worker_replaced(cluster: &mut Cluster, id: usize, script: &str) -> anyhow::Result<()> {
    let node = cluster.node(id);
    ensure!(!node.is_kernel(), "only a Lockstep node has a worker");
    cluster.format_and_mount()?;
    let mut workload = Workload::start(&cluster.nodes(), COHERENT)?;
    for _ in 0..4 {
        workload.advance(50)?;
        let before = node.run(WORKER)?;
        node.run(&format!("worker={before}; {script}"))?;
        wait_for("a new worker", SELDOM, || node.run(WORKER).map(|now| !now.is_empty() && now != before))?;
    }
    workload.advance(50)?;
    workload.check().map(drop)
}
