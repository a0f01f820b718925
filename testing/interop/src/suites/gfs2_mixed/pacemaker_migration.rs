//! The rolling procedure of docs/takeover.md under Pacemaker, with a power cut of either kind of node halfway.

use std::sync::Arc;

use anyhow::ensure;

use super::cluster::Cluster;
use super::node::Implementation::{self, Kernel, Lockstep};
use super::node::Node;
use super::pacemaker::{self, PATH};
use super::services::stop_dlm;
use super::workload::Workload;
use super::{logs, package};

pub const LAYOUT: &[Implementation] = &[Kernel, Kernel];

/// The operations that every worker must complete at each stage.
const OPERATIONS: usize = 20;

/// Node 2 moves to Lockstep. Each node then loses power and returns, and node 2 moves back.
pub fn there_and_back(cluster: &mut Cluster) -> anyhow::Result<()> {
    let cib = pacemaker::cib(cluster.node(1).disk())?;
    cluster.format_default()?;
    cluster.on_all(|node| {
        stop_dlm(node)?;
        package::install(node)?;
        pacemaker::configure(node, &cib)
    })?;
    cluster.on_all(|node| pacemaker::start(node))?;
    cluster.on_all(|node| pacemaker::await_mount(node))?;
    let before = pacemaker::configuration(&cluster.node(1))?;
    let mut workload = Workload::start_slow_and_stable(&cluster.nodes())?;
    workload.advance(OPERATIONS)?;

    cluster.node(2).expect("lockstep lint --takeover | grep -cE '^(dlm|gfs2): can be taken over$'", "2")?;
    migrate(cluster, &mut workload, cluster.resolve(Lockstep))?;
    for (victim, survivor) in [(1, 2), (2, 1)] {
        let implementation = cluster.node(victim).implementation();
        cut_power(cluster, &mut workload, victim, &cluster.node(survivor))?;
        workload.join(&reboot(cluster, victim, implementation, &cib)?)?;
        workload.advance(OPERATIONS)?;
    }
    migrate(cluster, &mut workload, Kernel)?;

    let done = workload.check()?.done;
    let first = cluster.node(1);
    let after = pacemaker::configuration(&first)?;
    ensure!(after == before, "the configuration has changed from\n{before}\nto\n{after}");
    first.run("crm_attribute --name stop-all-resources --update true")?;
    pacemaker::await_idle(&first)?;
    cluster.on_all(|node| node.run("! findmnt $top && ! pgrep -x dlm_controld"))?;
    println!("    {done} operations; the slowest took {:.1} s", workload.longest_wait()?.as_secs_f64());
    // The next scenario needs nodes without Pacemaker.
    cluster.on_all(|node| node.cut_power()).map(drop)
}

/// Takes node 2 through the guide's four steps, while node 1 keeps working.
fn migrate(cluster: &Cluster, workload: &mut Workload, implementation: Implementation) -> anyhow::Result<()> {
    let other = cluster.node(1);
    let node = cluster.node(2);
    workload.leave(node.id())?;
    // `--wait` runs `crm_resource --wait`. As a separate step, that has a time limit of its own.
    node.run(&format!("{PATH}; pcs node standby"))?;
    pacemaker::await_idle(&node)?;
    switch_links(&node, implementation)?;
    workload.advance(OPERATIONS)?;
    node.run(&format!("{PATH}; pcs node unstandby"))?;
    pacemaker::await_idle(&node)?;
    ensure_mounted(&node)?;
    other.run("dlm_tool ls | grep '^members *1 2 *$'")?;
    pacemaker::await_idle(&other)?;
    workload.join(&node)?;
    workload.advance(OPERATIONS)
}

fn switch_links(node: &Node, implementation: Implementation) -> anyhow::Result<()> {
    let verb = if implementation == Kernel { "disable" } else { "enable" };
    node.run(&format!("{PATH}; lockstep links {verb} dlm gfs2"))?;
    node.record_switch(implementation);
    Ok(())
}

fn ensure_mounted(node: &Node) -> anyhow::Result<()> {
    node.expect(
        "findmnt --noheadings --output FSTYPE $top",
        if node.is_kernel() { "gfs2" } else { "fuseblk.gfs2" },
    )
}

/// The survivor's lock manager must have Pacemaker fence the victim, and its GFS2 must replay the victim's journal.
fn cut_power(
    cluster: &mut Cluster,
    workload: &mut Workload,
    victim: usize,
    survivor: &Node,
) -> anyhow::Result<()> {
    pacemaker::await_idle(survivor)?;
    let replays_before = replays(survivor);
    // These files get fsync(2), because Linux 6.1 does not pass syncfs(2) on to Lockstep.
    let directory = format!("$top/last-of-{victim}");
    cluster.node(victim).run(&format!(
        "mkdir {directory}; cd {directory}; seq 20000 | split --lines 1000; sync ./* . $top"
    ))?;
    cluster.cut_power(victim)?;
    workload.lose(victim);
    cluster.await_fencing(victim)?;
    workload.advance(OPERATIONS)?;
    survivor.run(&format!("seq 20000 >/run/expected; cat {directory}/* | cmp - /run/expected"))?;
    ensure!(replays(survivor) > replays_before, "{survivor} has not replayed a journal");
    cluster.refresh_statfs()?;
    let success = match survivor.is_kernel() {
        true => format!("fence result {victim} pid [0-9]* result 0 "),
        false => format!("node {} reports that node {victim} is fenced", survivor.id()),
    };
    survivor.run(&format!("{PATH}; dlm_tool dump | grep '{success}'"))?;
    survivor.run(&format!("stonith_admin --history node{victim} | grep successful"))?;
    pacemaker::await_idle(survivor)
}

fn replays(node: &Node) -> usize {
    match node.is_kernel() {
        true => logs::console(node.shelf()).matches("Journal replayed").count(),
        false => logs::of_lockstep(node.shelf()).matches("journal replayed").count(),
    }
}

/// A machine forgets its files when it loses power, so this restores them before Pacemaker starts.
fn reboot(
    cluster: &mut Cluster,
    id: usize,
    implementation: Implementation,
    cib: &str,
) -> anyhow::Result<Arc<Node>> {
    cluster.boot(&[(id, Kernel)])?;
    let node = cluster.node(id);
    package::install(&node)?;
    pacemaker::configure(&node, cib)?;
    if implementation == Lockstep {
        switch_links(&node, implementation)?;
    }
    pacemaker::start(&node)?;
    pacemaker::await_mount(&node)?;
    ensure_mounted(&node)?;
    Ok(node)
}
