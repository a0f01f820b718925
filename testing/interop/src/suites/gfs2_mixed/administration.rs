//! Growing, adding journals and freezing, on one implementation while the other has the file system mounted.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use block::FileDevice;
use fixtures::subprocess::output;
use gfs2_reader::Reader;

use super::cluster::{Cluster, OPTIONS};
use super::job::Job;
use super::node::Node;
use super::services::{mount, unmount};
use super::space::{PROMPT_STATFS, Usage, await_usage};
use super::workload::{COHERENT, Workload};
use crate::gfs2_fsck::counts::StatfsError;
use crate::gfs2_fsck::{self, STATFS};

/// How long Lockstep's freeze waits for the `statfs` glock, which a frozen kernel node's quota daemon may hold.
const FREEZE_SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// `actor` grows the file system under load, and `other` must be able to use the new space.
pub fn grow(cluster: &mut Cluster, actor: usize, other: usize) -> anyhow::Result<()> {
    const LARGE: &str = "fallocate -l 150M $top/large";
    let actor = cluster.node(actor);
    let other = cluster.node(other);
    cluster.format(96, 2)?;
    cluster.mount_all(PROMPT_STATFS)?;
    let small = Usage::on(&other)?;
    let mut workload = Workload::start(&cluster.nodes(), COHERENT)?;
    workload.advance(30)?;
    actor.run("gfs2_grow $top")?;
    workload.advance(30)?;
    workload.check()?;
    await_usage(cluster, "the new size", |usage| usage.blocks > small.blocks * 4)?;
    other.run(&format!("{LARGE}-1"))?;
    actor.run(&format!("{LARGE}-2")).map(drop)
}

/// Node 3 finds no journal until node 1 has added one. When it then loses power, the others must replay
/// that journal, which did not exist when Lockstep mounted.
pub fn add_journal(cluster: &mut Cluster) -> anyhow::Result<()> {
    let [actor, second, third] = [1, 2, 3].map(|id| cluster.node(id));
    cluster.format(256, 2)?;
    mount(&actor, OPTIONS)?;
    mount(&second, OPTIONS)?;
    ensure!(mount(&third, OPTIONS).is_err(), "three nodes have mounted a file system with two journals");
    actor.run("gfs2_jadd -j 1 -J 32 $top")?;
    // The kernel reads the list of journals only when it mounts, and waits forever if an unknown one fails.
    for node in [&actor, &second].into_iter().filter(|node| node.is_kernel()) {
        unmount(node)?;
        mount(node, OPTIONS)?;
    }
    mount(&third, OPTIONS)?;
    third.run("mkdir $top/new; seq 1000 >$top/new/file; sync $top/new/file $top/new $top")?;
    cluster.cut_power(3)?;
    cluster.await_fencing(3)?;
    cluster.on_all(|node| node.expect("wc -l <$top/new/file", "1000"))?;
    cluster.refresh_statfs()?;
    cluster.rejoin(3, third.implementation())?.run("rm -r $top/new").map(drop)
}

fn freeze_commands(node: &Node) -> [&'static str; 2] {
    match node.is_kernel() {
        true => ["fsfreeze --freeze $top", "fsfreeze --unfreeze $top"],
        false => ["lockstep gfs2 freeze $top", "lockstep gfs2 thaw $top"],
    }
}

/// No freeze may deadlock with writes, with dirty mapped pages, or with a kernel's quota daemon.
pub fn freeze_in_turn(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_default()?;
    cluster.mount_all(PROMPT_STATFS)?;
    let mut workload = Workload::start(&cluster.nodes(), "data,mapped,names")?;
    for node in cluster.nodes().iter().cycle().take(9) {
        workload.advance(20)?;
        node.run(&freeze_commands(node).join("; "))?;
    }
    workload.advance(20)?;
    workload.check().map(drop)
}

/// While `actor` has the file system frozen, writers on `other` must wait, the disk must not change, and a
/// copy of it must need no recovery. The second round shows that the thaw has restored every node's state.
pub fn freeze(cluster: &mut Cluster, actor: usize, other: usize) -> anyhow::Result<()> {
    let actor = cluster.node(actor);
    let other = cluster.node(other);
    let [freeze, thaw] = freeze_commands(&actor);
    let copy = cluster.disk().with_file_name("frozen.img");
    cluster.format_and_mount()?;
    // No workloads that unlink: fsck.gfs2 would report the copy's unlinked inodes.
    let mut workload = Workload::start(&cluster.nodes(), "data,mapped,locks")?;
    for round in 0..2 {
        workload.advance(50)?;
        let begun = Instant::now();
        actor.run(freeze)?;
        let is_late = begun.elapsed() >= FREEZE_SYNC_TIMEOUT;
        output(Command::new("cp").arg("--sparse=always").arg(cluster.disk()).arg(&copy))?;
        let writer = Job::start(&other, &format!("mkdir $top/late-{round}; echo made"))?;
        writer.ensure_blocked_before("made")?;
        output(Command::new("cmp").arg(cluster.disk()).arg(&copy)).context("the frozen disk has changed")?;
        actor.run(thaw)?;
        writer.wait()?;
        // fsck.gfs2 calls sync(2), which would have waited for the thaw.
        check_frozen_copy(cluster, &copy, is_late).context("the copy of the frozen disk")?;
    }
    workload.advance(50)?;
    workload.check().map(drop)
}

/// A frozen kernel node keeps its changes of the free space in its own `statfs_change` file. The `statfs` file must
/// lack exactly those, and Lockstep's only if the freeze `is_late` because a kernel node has held it up.
fn check_frozen_copy(cluster: &Cluster, copy: &Path, is_late: bool) -> anyhow::Result<()> {
    if !cluster.nodes().iter().any(|node| node.is_kernel()) {
        return gfs2_fsck::check(copy, &[]);
    }
    let found = StatfsError::of(&gfs2_fsck::complaints(copy, STATFS)?);
    let device = FileDevice::open(copy, false)?;
    let reader = Reader::new(&device)?;
    let mut kept = StatfsError::default();
    for node in cluster.nodes().iter().filter(|node| node.is_kernel() || is_late) {
        // The nodes have mounted in the order of their ids.
        let name = format!("per_node/statfs_change{}", node.id() - 1);
        let change = reader.bytes(&reader.system_file(&name)?, 0, 3 * size_of::<i64>())?;
        for (sum, bytes) in
            [&mut kept.total, &mut kept.free, &mut kept.dinodes].into_iter().zip(change.chunks(8))
        {
            *sum += i64::from_be_bytes(bytes.try_into()?);
        }
    }
    ensure!(found == kept, "the statfs file has {found:?}, but the kernel nodes have kept {kept:?}");
    println!("    the frozen statfs file lacks {} blocks that the kernel has allocated", -kept.free);
    Ok(())
}
