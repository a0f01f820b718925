//! Nodes mount and unmount in every order.

use anyhow::ensure;

use super::cluster::{Cluster, OPTIONS};
use super::coherence::both_ways;
use super::job::Job;
use super::services::{mount, start_dlm, stop_dlm, unmount};

/// Overwrites the file system with Lockstep's `mkfs.gfs2`.
pub const MKFS: &str = "mkfs.gfs2 -O -q -J 8 -j 2 -p lock_dlm -t $table $disk";

/// Either node is the first to mount, and the first to leave. It then joins the other again.
pub fn either_first(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_default()?;
    for (first, second) in both_ways(cluster) {
        mount(&first, OPTIONS)?;
        first.run("echo alone >$top/file")?;
        mount(&second, OPTIONS)?;
        second.run("echo joined >>$top/file")?;
        unmount(&first)?;
        second.run("echo left >>$top/file")?;
        mount(&first, OPTIONS)?;
        first.expect("cat $top/file", "alone\njoined\nleft")?;
        cluster.unmount_all()?;
    }
    Ok(())
}

/// All nodes mount at the same moment, several times. Each must get a journal of its own, since there are no
/// more journals than nodes.
pub fn at_once(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_default()?;
    for round in 1..=4 {
        cluster.on_all(|node| {
            mount(node, OPTIONS)?;
            node.run(&format!("echo {} >$top/{round}-{0}; sync -f $top", node.id()))
        })?;
        cluster.on_all(|node| node.expect(&format!("cat $top/{round}-*"), "1\n2\n3"))?;
        cluster.unmount_all()?;
    }
    Ok(())
}

/// A kernel node uses a feature of `dlm_controld` that Lockstep lacks. Our mount must name it, write nothing,
/// and leave the kernel node working. Without the feature, it must then succeed.
pub fn refused(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let kernel = cluster.node(kernel);
    let ours = cluster.node(ours);
    ensure!(kernel.is_kernel() && !ours.is_kernel(), "this scenario needs both implementations");
    let restart_with = |options: &str| {
        stop_dlm(&kernel)?;
        start_dlm(&kernel, options)?;
        mount(&kernel, OPTIONS)
    };
    cluster.format_default()?;
    restart_with("--plock_ownership 1")?;
    let holder = Job::start(&kernel, "exec $interop file-lock hold $top/file")?;
    holder.await_output("held")?;
    ours.refused_without_writing("mount -t gfs2 $disk $top", "plock_ownership")?;
    kernel.expect("echo fine >$top/other; sync $top/other; $interop file-lock try $top/file", "busy")?;
    holder.kill()?;
    unmount(&kernel)?;
    restart_with("")?;
    mount(&ours, OPTIONS)?;
    ours.expect("cat $top/other", "fine")
}

/// Only `kernel` has the file system mounted. Our `mkfs.gfs2` must refuse it, even before that node has written
/// anything, and must work after the unmount.
pub fn mkfs_refused(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let kernel = cluster.node(kernel);
    let ours = cluster.node(ours);
    cluster.format_default()?;
    for options in ["ro", OPTIONS] {
        mount(&kernel, options)?;
        ours.refused_without_writing(MKFS, "alpha:data is mounted in the cluster")?;
        unmount(&kernel)?;
    }
    mount(&kernel, OPTIONS)?;
    kernel.run("echo before >$top/file; sync $top/file")?;
    ours.refused_without_writing(MKFS, "alpha:data is mounted in the cluster")?;
    kernel.expect("echo after >>$top/file; sync $top/file; cat $top/file", "before\nafter")?;
    unmount(&kernel)?;
    ours.run(MKFS)?;
    kernel.run("blockdev --flushbufs $disk")?;
    mount(&kernel, OPTIONS)?;
    kernel.expect("ls $top", "")
}

/// A spectator must see what `writer` does, also after that node has unmounted.
pub fn spectator(cluster: &mut Cluster, writer: usize, spectator: usize) -> anyhow::Result<()> {
    let writer = cluster.node(writer);
    let spectator = cluster.node(spectator);
    cluster.format_default()?;
    mount(&writer, OPTIONS)?;
    mount(&spectator, "spectator")?;
    writer.run("echo first >$top/first")?;
    spectator.expect("cat $top/first", "first")?;
    writer.run("echo last >$top/last")?;
    unmount(&writer)?;
    spectator.expect("cat $top/last", "last")
}
