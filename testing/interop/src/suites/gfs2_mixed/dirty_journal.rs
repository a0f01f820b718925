//! Lockstep's mount ends with a dirty journal while its node keeps running. A kernel node does not take such a
//! departure for a failure.

use std::fs::File;
use std::os::unix::fs::FileExt;

use anyhow::ensure;

use super::cluster::{Cluster, OPTIONS};
use super::job::Job;
use super::node::Node;
use super::services::{mount, unmount};

/// Leaves 20 files that are synced, but only in the journal of `node`.
fn fill_journal(node: &Node) -> anyhow::Result<()> {
    node.run("mkdir $top/d; for n in $(seq 20); do echo $n >$top/d/$n; done; sync $top/d/* $top/d $top")
        .map(drop)
}

/// `ours` withdraws because of a damaged inode. `kernel` must replay its journal, and no node may be fenced.
pub fn withdraw(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    const BLOCK_BYTES: u64 = 4096;
    let kernel = cluster.node(kernel);
    let ours = cluster.node(ours);
    cluster.format_default()?;
    mount(&ours, OPTIONS)?;
    let ino: u64 =
        ours.run("mkdir $top/other; touch $top/other/damaged; stat -c %i $top/other/damaged")?.parse()?;
    unmount(&ours)?;
    let disk = File::options().read(true).write(true).open(cluster.disk())?;
    let mut magic: [u8; 4] = [0; 4];
    disk.read_exact_at(&mut magic, ino * BLOCK_BYTES)?;
    disk.write_all_at(b"junk", ino * BLOCK_BYTES)?;
    cluster.mount_all(OPTIONS)?;
    fill_journal(&ours)?;
    ours.refused("cat $top/other/damaged", "Input/output error")?;
    kernel.expect("cat $top/d/* | wc -l; rm $top/d/1", "20")?;
    disk.write_all_at(&magic, ino * BLOCK_BYTES)?;
    unmount(&ours)?;
    mount(&ours, OPTIONS)?;
    ours.expect("ls $top/d | wc -l", "19")
}

/// The supervisor and the worker of the mount on `ours` are killed. That node must be fenced.
pub fn killed(cluster: &mut Cluster, kernel: usize, ours: usize) -> anyhow::Result<()> {
    let kernel = cluster.node(kernel);
    let ours = cluster.node(ours);
    ensure!(!ours.is_kernel(), "only a Lockstep node has a mount that can be killed");
    cluster.format_and_mount()?;
    fill_journal(&ours)?;
    cluster.expect_failure(ours.id());
    // The delay lets the script return before the node is fenced.
    let script = "supervisor=$(pgrep -of 'mount.gfs2 --holde[r]'); sleep 1; kill -KILL $supervisor $(pgrep -P $supervisor)";
    Job::start(&ours, script)?;
    kernel.run("sleep 2")?;
    kernel.expect("cat $top/d/* | wc -l; rm $top/d/1", "20")?;
    cluster.await_fencing(ours.id())?;
    cluster.refresh_statfs()?;
    cluster.rejoin(ours.id(), ours.implementation())?.expect("ls $top/d | wc -l", "19")
}
