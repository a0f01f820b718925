//! The lock manager's group protocol when a lockspace is incompatible, and when fencing fails.

use super::cluster::{Cluster, OPTIONS};
use super::job::{SELDOM, wait_for};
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
