//! The lock manager inside Lockstep's cluster daemon, on Corosync.

use anyhow::ensure;

use super::cluster::{Cluster, OPTIONS};
use super::job::Job;
use super::node::{Implementation, Node};
use super::services::{mount, start_dlm, stop_dlm, unmount};
use super::workload::Workload;

/// Every node needs the cluster daemon.
pub const LAYOUT: &[Implementation] = &[Implementation::Lockstep; 3];

const WITH_OPTION: &str = "--dlm-controld";

const MOUNT: &str = "mount -t gfs2 $disk $top";

/// Replaces the nodes' `dlm_controld` by cluster daemons with these options, which start their lock managers on the
/// nodes 1 and 2. The default fence agent, `dlm_stonith`, is used.
fn start_daemons(cluster: &Cluster, options: [&str; 3]) -> anyhow::Result<Vec<Job>> {
    ensure!(
        cluster.nodes().iter().all(|node| !node.is_kernel()),
        "this scenario needs Lockstep on all nodes"
    );
    let daemons = cluster.on_all(|node| {
        stop_dlm(node)?;
        node.run("echo post_join_delay=1 >/etc/dlm/dlm.conf; mount -t tmpfs state /var/lib")?;
        Job::start(node, &format!("exec lockstep cluster daemon --corosync {}", options[node.id() - 1]))
    })?;
    cluster.node(1).run(
        "until lockstep crm_mon -1 | grep 'Online: . node1 node2 node3'; do sleep 0.2; done
        lockstep crm configure load update - <<END
primitive dlm ocf:pacemaker:controld
clone dlms dlm
location not-on-3 dlms -inf: node3
END",
    )?;
    [1, 2].into_iter().try_for_each(|id| await_lock_manager(&cluster.node(id)))?;
    Ok(daemons)
}

fn await_lock_manager(node: &Node) -> anyhow::Result<()> {
    node.run("until lockstep dlm_tool ls; do sleep 0.2; done").map(drop)
}

/// The next scenario needs nodes with `dlm_controld`.
fn power_off(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.unmount_all()?;
    cluster.on_all(|node| node.cut_power()).map(drop)
}

/// Two nodes share the file system, while the third is a member without a lock manager. Then node 2 loses power.
/// Node 1 must wait until the administrator has confirmed that, on node 3.
pub fn share_and_fence(cluster: &mut Cluster) -> anyhow::Result<()> {
    start_daemons(cluster, [WITH_OPTION; 3])?;
    cluster.format_default()?;
    let nodes = [cluster.node(1), cluster.node(2)];
    nodes.iter().try_for_each(|node| mount(node, OPTIONS))?;
    nodes[0].run("corosync-cpgtool | grep -a dlm:ls:data")?;
    let mut workload = Workload::start_stable(&nodes)?;
    workload.advance(40)?;
    nodes[1].run("echo kept >$top/file; sync $top/file $top")?;
    cluster.cut_power(2)?;
    workload.lose(2);
    let reader = Job::start(&nodes[0], "cat $top/file")?;
    nodes[0].run("until lockstep dlm_tool dump | grep 'fencing node 2'; do sleep 0.2; done")?;
    reader.ensure_blocked_before("kept")?;
    cluster.node(3).run("lockstep cluster confirm-off 2")?;
    reader.await_output("kept")?;
    workload.advance(40)?;
    workload.check()?;
    power_off(cluster)
}

/// Node 2 lacks `--dlm-controld`, and node 3 changes to a separate `dlm_controld`. Neither side may mount while the
/// other could.
pub fn disagree(cluster: &mut Cluster) -> anyhow::Result<()> {
    const REFUSAL: &str = "the cluster daemon of node 2 runs without --dlm-controld";
    let daemons = start_daemons(cluster, [WITH_OPTION, "", WITH_OPTION])?;
    let stop_daemon = |id: usize| {
        cluster.node(id).run(&format!("kill $(cat {})", daemons[id - 1].file("pid").display()))?;
        daemons[id - 1].wait()
    };
    cluster.format_default()?;
    let [first, second, third] = [1, 2, 3].map(|id| cluster.node(id));
    first.refused(MOUNT, REFUSAL)?;
    first.refused("lockstep dlm_tool join other", REFUSAL)?;
    second.refused(MOUNT, "uses dlm_controld's protocol")?;
    stop_daemon(3)?;
    start_dlm(&third, "-s 0")?;
    third.refused(MOUNT, REFUSAL)?;

    stop_daemon(2)?;
    mount(&first, OPTIONS)?;
    mount(&third, OPTIONS)?;
    first.run("echo fine >$top/file")?;
    Job::start(&second, "exec lockstep cluster daemon --corosync")?;
    await_lock_manager(&second)?;
    second.refused(MOUNT, "node 1 uses dlm_controld's protocol")?;
    unmount(&first)?;
    stop_daemon(1)?;
    second.refused(MOUNT, "node 3 uses dlm_controld's protocol")?;
    third.expect("cat $top/file", "fine")?;
    power_off(cluster)
}
