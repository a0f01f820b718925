//! The accounting of blocks: statfs, resource groups, unlinked inodes and quotas.

use anyhow::{Context, ensure};

use super::cluster::Cluster;
use super::coherence::both_ways;
use super::job::{Job, SELDOM, wait_for};
use super::node::Node;

/// Mount options with which a kernel node publishes its changes of the free space every second.
pub const PROMPT_STATFS: &str = "noatime,statfs_quantum=1";

/// The sizes that statfs(2) reports.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Usage {
    pub blocks: u64,
    pub free: u64,
    pub inodes: u64,
}

impl Usage {
    /// Syncs the file system on `node`, and asks for its usage.
    pub fn on(node: &Node) -> anyhow::Result<Self> {
        let output = node.run("sync -f $top; stat -f -c '%b %f %c %d' $top")?;
        let numbers: Vec<u64> = output.split(' ').map(str::parse).collect::<Result<_, _>>()?;
        let [blocks, free, files, files_free] = numbers[..] else { anyhow::bail!("stat printed {output}") };
        Ok(Self { blocks, free, inodes: files - files_free })
    }
}

/// Waits until all nodes report the same usage, and it satisfies `is_expected`.
pub fn await_usage(cluster: &Cluster, what: &str, is_expected: impl Fn(Usage) -> bool) -> anyhow::Result<()> {
    let mut seen = Vec::new();
    wait_for(what, SELDOM, || {
        seen = cluster.on_all(|node| Usage::on(node))?;
        Ok(seen.iter().all(|usage| *usage == seen[0]) && is_expected(seen[0]))
    })
    .with_context(|| format!("the nodes report {seen:?}"))
}

/// Makes and mounts a file system of `mib` MiB, and returns its usage.
fn prepare(cluster: &Cluster, mib: u64, options: &str) -> anyhow::Result<Usage> {
    cluster.format(mib, 2)?;
    cluster.mount_all(&format!("{PROMPT_STATFS}{options}"))?;
    Usage::on(&cluster.node(1))
}

/// Both nodes must count what either has allocated and freed.
pub fn statfs(cluster: &mut Cluster) -> anyhow::Result<()> {
    let empty = prepare(cluster, 128, "")?;
    // Each file has an inode and 256 blocks of data.
    cluster.on_all(|node| {
        node.run(&format!("for n in 1 2 3; do head -c 1M /dev/zero >$top/{}-$n; done", node.id()))
    })?;
    let filled = Usage { free: empty.free - 6 * 257, inodes: empty.inodes + 6, ..empty };
    await_usage(cluster, &format!("{filled:?}"), |usage| usage == filled)?;
    cluster.on_all(|node| node.run(&format!("rm $top/{}-*", 3 - node.id())))?;
    await_usage(cluster, &format!("{empty:?}"), |usage| usage == empty)
}

/// A file must stay intact while `holder` has it open, although `deleter` removes it and uses up all free
/// space. When it is closed, its space must come back.
pub fn deleted_while_open(cluster: &mut Cluster, holder: usize, deleter: usize) -> anyhow::Result<()> {
    let empty = prepare(cluster, 64, "")?;
    let holder = cluster.node(holder);
    let deleter = cluster.node(deleter);
    let sum = deleter.run("seq 1000000 | tee $top/file | cksum")?;
    let job = Job::start(
        &holder,
        "exec 3<$top/file 4>>$top/file; echo open; until [ -e $job.go ]; do sleep 0.2; done
         cksum <&3; echo more >&4; cat <&3; stat -L -c 'links %h' /proc/self/fd/3",
    )?;
    job.await_output("open")?;
    // The kernel would wait 5 s for the holder to close the file.
    deleter.run("timeout 4 rm $top/file")?;
    fill(&deleter)?;
    deleter.run("rm $top/fill-*")?;
    std::fs::write(job.file("go"), "")?;
    let output = job.wait()?;
    ensure!(
        output == format!("open\n{sum}\nmore\nlinks 0\n"),
        "{holder} printed {output:?}; the sum was {sum}"
    );
    await_usage(cluster, &format!("{empty:?}"), |usage| usage == empty)
}

/// Writes a file until the disk is full, and returns its size in blocks.
fn fill(node: &Node) -> anyhow::Result<u64> {
    let file = format!("$top/fill-{}", node.id());
    node.refused(&format!("dd if=/dev/zero of={file} bs=256k status=none"), "No space left on device")?;
    Ok(node.run(&format!("stat -c %s {file}"))?.parse::<u64>()? / 4096)
}

/// With `rgrplvb` the kernel takes a resource group's free space from its lock's value block. Each node must
/// see the disk as full when the other has filled it, and get all space that the other has freed.
pub fn full_disk(cluster: &mut Cluster) -> anyhow::Result<()> {
    let empty = prepare(cluster, 96, ",rgrplvb")?;
    let check = |written: u64| {
        ensure!(
            (empty.free * 95 / 100..=empty.free).contains(&written),
            "{written} of {} free blocks could be written",
            empty.free
        );
        Ok(())
    };
    for (one, other) in both_ways(cluster) {
        check(fill(&one)?)?;
        other.refused(
            "dd if=/dev/zero of=$top/fill-more bs=1M count=8 status=none",
            "No space left on device",
        )?;
        one.run("rm $top/fill-*")?;
        await_usage(cluster, &format!("{empty:?}"), |usage| usage == empty)?;
    }
    cluster.node(1).run("touch $top/fill-1 $top/fill-2")?;
    check(cluster.on_all(|node| fill(node))?.iter().sum())
}

/// A file that fills most of the disk can be replaced at once, and statfs(2) shows its removal at once.
pub fn free_after_removal(cluster: &mut Cluster) -> anyhow::Result<()> {
    // One process, because starting another would give a background deletion time to end.
    const REPLACE: &str = r#"cd $top; python3 -c '
import os
size = os.statvfs(".").f_bfree * 4096 * 2 // 3
for turn in range(12):
    with open("large", "w") as file:
        os.posix_fallocate(file.fileno(), 0, size)
        used = os.statvfs(".").f_bfree
        if turn % 3 == 0: os.unlink("large")
    if turn % 3: os.unlink("large")
    assert turn % 2 or (os.statvfs(".").f_bfree - used) * 4096 >= size, turn
'"#;
    let empty = prepare(cluster, 96, "")?;
    for (node, _) in both_ways(cluster) {
        node.run(REPLACE)?;
        await_usage(cluster, &format!("{empty:?}"), |usage| usage == empty)?;
    }
    Ok(())
}

/// A limit that `setter` has set must count the blocks that a user has written on both nodes. A limit that
/// `other` raises must then take effect on `setter`.
pub fn quota(cluster: &mut Cluster, setter: usize, other: usize) -> anyhow::Result<()> {
    const EXCEEDED: &str = "Disk quota exceeded";
    prepare(cluster, 128, ",quota=on")?;
    let setter = cluster.node(setter);
    let other = cluster.node(other);
    let limit = |node: &Node, mib: u64| match node.is_kernel() {
        true => node.run(&format!("setquota -u 4711 0 {mib}M 0 0 $top")),
        false => node.run(&format!("lockstep gfs2 quota limit $top --user 4711 {mib}M")),
    };
    let write = |name: &str, kib: u64| {
        format!(
            "trap 'sync -f $top' EXIT
             setpriv --reuid 4711 --regid 4711 --clear-groups dd if=/dev/zero of=$top/home/{name} bs=64k count={} status=none",
            kib / 64
        )
    };
    let check_total = |mib: u64| {
        let kib = setter.run("cat $top/home/* | wc -c")?.parse::<u64>()? / 1024;
        ensure!(
            (mib * 1024 - 512..=mib * 1024).contains(&kib),
            "the user has {kib} KiB under a limit of {mib} MiB"
        );
        Ok(())
    };
    setter.run("mkdir -m 777 $top/home")?;
    // The other node caches the user's quota before there is a limit.
    other.run(&write("early", 64))?;
    limit(&setter, 4)?;
    setter.run(&write("most", 3072))?;
    other.refused(&write("rest", 3072), EXCEEDED)?;
    setter.refused(&write("more", 1024), EXCEEDED)?;
    check_total(4)?;
    limit(&other, 8)?;
    setter.run(&write("raised", 2048))?;
    other.refused(&write("last", 4096), EXCEEDED)?;
    check_total(8)
}
