//! Nodes fail, and the other implementation fences them and replays their journals.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tree::churn::check_survival;
use tree::manifest::Manifest;

use super::cluster::{Cluster, OPTIONS};
use super::job::{Job, OFTEN, wait_for};
use super::logs;
use super::node::Node;
use super::services::mount;
use super::workload::Workload;

/// The operations that each worker must complete before and after a failure.
const OPERATIONS: usize = 80;

/// Random operations in a directory that one node has to itself. The node keeps its locks, so its journal
/// holds many transactions when it fails.
struct Churn {
    job: Job,
    seed: u64,
}

impl Churn {
    /// Starts the operations, and returns when a good part of a journal's worth is durable.
    fn start(node: &Arc<Node>) -> anyhow::Result<Self> {
        const STEPS: u64 = 200;
        let seed = 70 + node.id() as u64;
        let top = format!("$top/churn-{seed}/tree");
        let script = format!(
            "mkdir -p {top}; exec $interop tree churn {top} --seed {seed} --turns 1000 --stable $job.stable"
        );
        let churn = Self { job: Job::start(node, &script)?, seed };
        wait_for(&format!("{STEPS} durable operations on {node}"), OFTEN, || {
            churn.job.ensure_running().map(|()| churn.stable().is_ok_and(|step| step >= STEPS))
        })?;
        Ok(churn)
    }

    fn stable(&self) -> anyhow::Result<u64> {
        Ok(fs::read_to_string(self.job.file("stable"))?.parse()?)
    }

    /// Checks that `reader` finds everything that the failed node had synced.
    fn check(&self, reader: &Node) -> anyhow::Result<()> {
        reader.run(&format!("$interop tree manifest $top/churn-{} >$shelf/manifest", self.seed))?;
        let found = Manifest::parse(&fs::read_to_string(reader.shelf().join("manifest"))?)?;
        check_survival(&found.below("tree"), self.seed, self.stable()?)
            .with_context(|| format!("read by {reader}"))
    }
}

/// `victim` loses power under load.
pub fn power_cut(cluster: &mut Cluster, victim: usize) -> anyhow::Result<()> {
    fails_under_load(cluster, victim, Cluster::cut_power)
}

/// Node 3 loses its network under load. It can write to the disk until it is fenced.
pub fn cut_off(cluster: &mut Cluster) -> anyhow::Result<()> {
    fails_under_load(cluster, 3, Cluster::isolate)
}

/// The `dlm_controld` of node 1 is killed under load. The node stays in Corosync's membership until it is
/// fenced.
pub fn lock_manager_killed(cluster: &mut Cluster) -> anyhow::Result<()> {
    fails_under_load(cluster, 1, |cluster, id| {
        cluster.expect_failure(id);
        // The delay lets the script return before the node is fenced.
        Job::start(&cluster.node(id), "sleep 1; kill -KILL $(cat /run/dlm_controld.job)").map(drop)
    })
}

/// The survivors must fence the victim, keep what it had synced, and see no error. Then it joins them again.
fn fails_under_load(
    cluster: &mut Cluster,
    victim: usize,
    fail: fn(&mut Cluster, usize) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    let implementation = cluster.node(victim).implementation();
    let mut workload = Workload::start_stable(&cluster.nodes())?;
    workload.advance(OPERATIONS)?;
    let churn = Churn::start(&cluster.node(victim))?;
    fail(cluster, victim)?;
    workload.lose(victim);
    let actor = cluster.await_fencing(victim)?;
    ensure!(actor == cluster.nodes()[0].id(), "node {actor} has fenced, and is not the lowest survivor");
    workload.advance(OPERATIONS)?;
    cluster.refresh_statfs()?;
    cluster.on_all(|node| churn.check(node))?;
    workload.join(&cluster.rejoin(victim, implementation)?)?;
    workload.advance(OPERATIONS)?;
    workload.check().map(drop)
}

/// Node 1 loses power, and so does the node that starts to replay its journal. The third has no quorum until
/// node 1 is back. Then these two must recover both journals.
pub fn second_cut(cluster: &mut Cluster) -> anyhow::Result<()> {
    const ATTEMPTS: usize = 6;
    for _ in 0..ATTEMPTS {
        if cut_twice(cluster)? {
            return Ok(());
        }
        cluster.finish()?;
    }
    bail!("the second power cut has missed the recovery {ATTEMPTS} times")
}

/// One attempt of [`second_cut`]. Returns whether the second cut came after the recovery's start and before its end.
fn cut_twice(cluster: &mut Cluster) -> anyhow::Result<bool> {
    cluster.format_and_mount()?;
    let implementation = cluster.node(1).implementation();
    for id in [2, 3] {
        cluster
            .node(id)
            .run(&format!("mkdir $top/{id}; seq 1000 >$top/{id}/file; sync $top/{id}/file $top/{id} $top"))?;
    }
    let churn = Churn::start(&cluster.node(1))?;
    cluster.cut_power(1)?;
    let survivors = cluster.nodes();
    let before =
        survivors.iter().map(|node| recovery_progress(node)).collect::<anyhow::Result<Vec<u64>>>()?;
    let mut recovering = 0;
    wait_for("a node to start the recovery", Duration::from_millis(1), || {
        for (node, before) in survivors.iter().zip(&before) {
            if recovery_progress(node)? > *before {
                recovering = node.id();
            }
        }
        Ok(recovering != 0)
    })?;
    // No recovery can start before the fencing, so earlier progress was something else.
    let has_started =
        cluster.switch().requests().iter().any(|request| request.victim == 1 && request.is_done);
    cluster.cut_power(recovering)?;
    let is_hit = has_started && !cluster.is_journal_clean(0)?;
    let state = if is_hit { "was interrupted" } else { "was missed" };
    println!("    the recovery by {} {state}", cluster.node(recovering));
    cluster.await_fencing(1)?;
    cluster.rejoin(1, implementation)?;
    cluster.await_fencing(recovering)?;
    cluster.refresh_statfs()?;
    cluster.rejoin(recovering, cluster.node(recovering).implementation())?;
    cluster.on_all(|node| churn.check(node))?;
    cluster.on_all(|node| node.expect("cat $top/2/file $top/3/file | wc -l", "2000"))?;
    Ok(is_hit)
}

/// A number that grows when an otherwise idle node starts to replay a journal.
fn recovery_progress(node: &Node) -> anyhow::Result<u64> {
    if node.is_kernel() {
        return Ok(logs::console(node.shelf()).matches("Looking at journal").count() as u64);
    }
    // The periodic syncs read less than this unit.
    Ok(node.disk_statistics()?.sectors_read / 128)
}

/// All nodes lose power under load, and only the nodes 1 and 2 come back. They must fence the third at
/// startup, and node 1, the first to mount, must replay the journals of both implementations.
pub fn blackout(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    let layout = [1, 2, 3].map(|id| (id, cluster.node(id).implementation()));
    let mut workload = Workload::start_stable(&cluster.nodes())?;
    workload.advance(OPERATIONS)?;
    let churns = [Churn::start(&cluster.node(3))?, Churn::start(&cluster.node(1))?];
    for id in [1, 2, 3] {
        cluster.cut_power(id)?;
        workload.lose(id);
    }
    cluster.start(&layout[..2])?;
    let first = cluster.node(1);
    mount(&first, OPTIONS)?;
    let requests = cluster.switch().requests();
    ensure!(
        requests.iter().any(|request| request.victim == 3),
        "{first} has mounted before node 3 was fenced"
    );
    churns.iter().try_for_each(|churn| churn.check(&first))?;
    mount(&cluster.node(2), OPTIONS)?;
    cluster.rejoin(3, layout[2].1)?;
    cluster.nodes().iter().try_for_each(|node| workload.join(node))?;
    workload.advance(OPERATIONS)?;
    workload.check().map(drop)
}

/// A kernel node withdraws, and asks `other` to replay its journal. It mounts again after a reboot.
pub fn withdraw(cluster: &mut Cluster, kernel: usize, other: usize) -> anyhow::Result<()> {
    let kernel = cluster.node(kernel);
    let other = cluster.node(other);
    ensure!(kernel.is_kernel(), "only a kernel node can be told to withdraw");
    cluster.format_and_mount()?;
    other.run("echo before >$top/other")?;
    kernel.run("mkdir $top/d; for n in $(seq 20); do echo $n >$top/d/$n; done; sync $top/d/* $top/d $top")?;
    cluster.check_nodes()?;
    cluster.nodes().iter().filter(|node| node.is_kernel()).for_each(|node| cluster.excuse_logs(node.id()));
    // The second command stands in for udev's helper.
    kernel.run("cd /sys/fs/gfs2/$table; echo 1 >lock_module/withdraw; echo 1 >withdraw")?;
    let console = logs::console(kernel.shelf());
    ensure!(
        console.contains("Journal recovery complete"),
        "{other} has not replayed the journal of {kernel}"
    );
    other.expect("cat $top/d/* | wc -l; echo after >>$top/other; rm $top/d/1", "20")?;
    // Linux 6.1 hangs in the unmount after a withdraw, also among kernel nodes.
    cluster.cut_power(kernel.id())?;
    cluster.await_fencing(kernel.id())?;
    cluster
        .rejoin(kernel.id(), kernel.implementation())?
        .expect("cat $top/other; ls $top/d | wc -l", "before\nafter\n19")
}
