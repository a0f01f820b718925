//! The lock manager's group protocol when a lockspace is incompatible, when fencing fails, and when a partition heals.

use anyhow::ensure;

use super::cluster::{Cluster, OPTIONS};
use super::job::{Job, OFTEN, SELDOM, wait_for};
use super::services::{mount, unmount};

/// The kernel node's lockspace has no resource directory. Our mount must name that, and leave it working.
pub fn nodir_refused(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let (kernel, ours) = (cluster.node(kernel), cluster.node(ours));
    cluster.format_default()?;
    kernel.run("echo 'lockspace data nodir=1' >>/etc/dlm/dlm.conf")?;
    mount(&kernel, OPTIONS)?;
    ours.refused("mount -t gfs2 $disk $top", "nodir")?;
    kernel.run("echo fine >$top/file; sync $top/file; sed -i /nodir/d /etc/dlm/dlm.conf")?;
    unmount(&kernel)?;
    // The kernel logs a "config mismatch" for the refused node.
    cluster.excuse_logs(kernel.id());
    mount(&ours, OPTIONS)?;
    ours.expect("cat $top/file", "fine")
}

/// The kernel node gives itself all of the resource directory, and then most of it. No lookup or name of its own
/// would show that. Our mount must name it, write nothing, and leave the kernel node working.
pub fn weights_refused(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let unequal = format!("master data node={kernel} weight=3\nmaster data node={ours} weight=1");
    let settings = [format!("master data node={kernel}"), unequal];
    let (kernel, ours) = (cluster.node(kernel), cluster.node(ours));
    cluster.format_default()?;
    for masters in settings {
        kernel.run(&format!("echo 'lockspace data\n{masters}' >>/etc/dlm/dlm.conf"))?;
        mount(&kernel, OPTIONS)?;
        let before = ours.disk_statistics()?.sectors_written;
        ours.refused("mount -t gfs2 $disk $top", "by weights")?;
        ensure!(
            ours.disk_statistics()?.sectors_written == before,
            "the refused mount has written to the disk"
        );
        kernel.run("echo fine >>$top/file; sync $top/file; sed -i '/ data/d' /etc/dlm/dlm.conf")?;
        unmount(&kernel)?;
    }
    cluster.mount_all(OPTIONS)?;
    ours.expect("cat $top/file", "fine\nfine")
}

/// Node 3 is cut off with its locks while the power switch is broken, and returns. The others must shut down its
/// Corosync, and take none of its locks until it is fenced.
pub fn stateful_merge(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    let (victim, survivors) = (cluster.node(3), [cluster.node(1), cluster.node(2)]);
    victim.run("echo kept >$top/file; sync $top/file $top")?;
    cluster.switch().set_broken(true);
    cluster.isolate(3)?;
    wait_for("an attempt to fence", OFTEN, || Ok(!cluster.switch().requests().is_empty()))?;
    victim.run("while corosync-quorumtool -l | grep -q node1; do sleep 0.2; done")?;
    let reader = Job::start(&survivors[0], "cat $top/file")?;
    cluster.reconnect(3)?;
    victim.run(
        "until grep -q 'Killed by node [12] *: dlm_controld' /var/log/corosync.log; do sleep 0.2; done",
    )?;
    for node in &survivors {
        let dump = if node.is_kernel() {
            "dlm_tool dump | grep 'node 3 stateful merge'"
        } else {
            "lockstep dlm_tool dump | grep 'node 3 has merged'"
        };
        node.run(dump)?;
    }
    reader.ensure_blocked_before("kept")?;
    cluster.switch().set_broken(false);
    cluster.await_fencing(3)?;
    reader.await_output("kept")?;
    cluster.refresh_statfs()?;
    cluster.rejoin(3, victim.implementation())?.expect("cat $top/file", "kept")
}

/// Node 3 loses power while the power switch is broken. Both survivors try in turn, and wait until the
/// administrator confirms on node 1, which is ours, that it is off.
pub fn fence_ack(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    let (ours, kernel, victim) = (cluster.node(1), cluster.node(2), cluster.node(3));
    victim.run("echo kept >$top/file; sync $top/file $top")?;
    cluster.switch().set_broken(true);
    cluster.cut_power(3)?;
    let has_tried = |actor| cluster.switch().requests().iter().any(|request| request.actor == actor);
    wait_for("attempts by both survivors", SELDOM, || Ok(has_tried(1) && has_tried(2)))?;
    ours.expect("lockstep dlm_tool ls | grep -c 'wait fencing'", "1")?;
    ours.run("lockstep dlm_tool fence_ack 3")?;
    kernel.expect("cat $top/file", "kept")?;
    ours.expect("cat $top/file", "kept")?;
    cluster.switch().set_broken(false);
    cluster.refresh_statfs()?;
    cluster.rejoin(3, victim.implementation())?.expect("cat $top/file", "kept")
}
