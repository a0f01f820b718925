//! flock(2) locks, which are DLM locks, and fcntl(2) locks, which `dlm_controld` keeps.

use std::sync::Arc;

use super::cluster::{Cluster, OPTIONS};
use super::coherence::both_ways;
use super::job::{Job, OFTEN, wait_for};
use super::node::Node;
use super::services::{mount, unmount};

/// Starts a process that waits for a lock on `$top/file` and keeps it. `lock` has options of `file-lock`.
fn request(node: &Arc<Node>, lock: &str) -> anyhow::Result<Job> {
    Job::start(node, &format!("exec $interop file-lock hold $top/file {lock}"))
}

fn hold(node: &Arc<Node>, lock: &str) -> anyhow::Result<Job> {
    let job = request(node, lock)?;
    job.await_output("held").map(|()| job)
}

fn probe(node: &Node, action: &str, lock: &str, expected: &str) -> anyhow::Result<()> {
    node.expect(&format!("$interop file-lock {action} $top/file {lock}"), expected)
}

/// A process on `waiting` must get `lock` when `holder` ends, and not before.
fn pass_on(holder: Job, waiting: &Arc<Node>, lock: &str) -> anyhow::Result<Job> {
    let waiter = request(waiting, lock)?;
    waiter.ensure_blocked_before("held")?;
    holder.kill()?;
    waiter.await_output("held").map(|()| waiter)
}

/// Shared flock(2) locks are compatible across nodes, and an exclusive one with nothing.
pub fn flock_modes(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    for (one, other) in both_ways(cluster) {
        let shared = hold(&one, "--flock --shared")?;
        probe(&other, "try", "--flock --shared", "granted")?;
        probe(&other, "try", "--flock", "busy")?;
        let exclusive = pass_on(shared, &other, "--flock")?;
        probe(&one, "try", "--flock --shared", "busy")?;
        probe(&one, "try", "", "granted")?;
        exclusive.kill()?;
    }
    Ok(())
}

/// fcntl(2) locks conflict by range and mode, `F_GETLK` describes the other node's lock, and waiters wake up.
pub fn fcntl_ranges(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    for (one, other) in both_ways(cluster) {
        let written = hold(&one, "--start 10 --length 10")?;
        let read = hold(&one, "--shared --start 100")?;
        probe(&other, "try", "--length 10", "granted")?;
        probe(&other, "try", "--shared --start 19 --length 5", "busy")?;
        probe(&other, "try", "--shared --start 20", "granted")?;
        probe(&other, "test", "--length 50", "write 10 10")?;
        probe(&other, "test", "--start 5000000000 --length 1", "read 100 0")?;
        probe(&other, "test", "--start 20 --length 80", "free")?;
        let taken = pass_on(written, &other, "--start 15 --length 20")?;
        probe(&one, "test", "--length 50", "write 15 20")?;
        taken.kill()?;
        read.kill()?;
    }
    Ok(())
}

/// A node that mounts later must learn the existing fcntl(2) locks, and keep its own when the first leaves.
pub fn handed_over(cluster: &mut Cluster, first: usize, joining: usize) -> anyhow::Result<()> {
    let first = cluster.node(first);
    let joining = cluster.node(joining);
    cluster.format_default()?;
    mount(&first, OPTIONS)?;
    let written = hold(&first, "--length 10")?;
    let read = hold(&first, "--shared --start 50 --length 10")?;
    let queued = request(&first, "--start 55 --length 10")?;
    queued.ensure_blocked_before("held")?;
    mount(&joining, OPTIONS)?;
    probe(&joining, "test", "--length 20", "write 0 10")?;
    probe(&joining, "test", "--start 20", "read 50 10")?;
    read.kill()?;
    queued.await_output("held")?;
    probe(&joining, "test", "--start 20", "write 55 10")?;
    queued.kill()?;
    let taken = pass_on(written, &joining, "--length 5")?;
    unmount(&first)?;
    mount(&first, OPTIONS)?;
    probe(&first, "test", "", "write 0 5")?;
    taken.kill()
}

/// Node 3 loses power with both kinds of lock held, and fencing fails on both survivors at first. Its flock(2)
/// lock must last until it is fenced. Then all waiters get their locks, and the survivors' own locks remain.
pub fn holder_dies(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    let [first, second, third] = [1, 2, 3].map(|id| cluster.node(id));
    let kept = hold(&first, "--start 100 --length 1")?;
    hold(&third, "--length 20")?;
    hold(&third, "--flock")?;
    let flocks = [request(&first, "--flock --shared")?, request(&second, "--flock --shared")?];
    let ranges = [request(&first, "--length 10")?, request(&second, "--start 10 --length 10")?];
    ranges.iter().try_for_each(|job| job.ensure_blocked_before("held"))?;
    cluster.switch().set_broken(true);
    cluster.cut_power(3)?;
    wait_for("both survivors to try fencing", OFTEN, || {
        let requests = cluster.switch().requests();
        Ok([1, 2].iter().all(|id| requests.iter().any(|request| request.actor == *id)))
    })?;
    flocks.iter().try_for_each(|job| job.ensure_blocked_before("held"))?;
    cluster.switch().set_broken(false);
    cluster.await_fencing(3)?;
    flocks.iter().chain(&ranges).try_for_each(|job| job.await_output("held"))?;
    cluster.refresh_statfs()?;
    let third = cluster.rejoin(3, third.implementation())?;
    probe(&third, "test", "--start 10 --length 50", "write 10 10")?;
    probe(&third, "test", "--start 50", "write 100 1")?;
    probe(&third, "try", "--flock", "busy")?;
    flocks.into_iter().chain(ranges).chain([kept]).try_for_each(Job::kill)
}
