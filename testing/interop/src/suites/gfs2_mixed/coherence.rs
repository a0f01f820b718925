//! What one node has written, the others must read.

use std::sync::Arc;

use super::cluster::Cluster;
use super::node::Node;
use super::workload::{COHERENT, Workload};

/// The number of operations that the slowest node contributes to a history.
const OPERATIONS: usize = 600;

/// Both orders of the nodes 1 and 2.
pub fn both_ways(cluster: &Cluster) -> [(Arc<Node>, Arc<Node>); 2] {
    [(cluster.node(1), cluster.node(2)), (cluster.node(2), cluster.node(1))]
}

/// Each node reads, changes and removes what the other has made. Then both run every workload briefly.
pub fn side_by_side(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    for (one, other) in both_ways(cluster) {
        let sum = one.run("mkdir $top/d; echo small >$top/d/a; seq 200000 | tee $top/d/b | cksum")?;
        other.expect("cat $top/d/a; cksum <$top/d/b", &format!("small\n{sum}"))?;
        other.run("echo more >>$top/d/a; mv $top/d/a $top/d/c; rm $top/d/b")?;
        one.expect("ls $top/d; cat $top/d/c; rm -r $top/d", "c\nsmall\nmore")?;
        other.expect("ls $top", "")?;
    }
    let mut workload = Workload::start(&cluster.nodes(), COHERENT)?;
    workload.advance(OPERATIONS / 6)?;
    workload.check().map(drop)
}

/// The history of all nodes' operations of `kinds` must be linearizable.
pub fn history(cluster: &mut Cluster, kinds: &str) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    let mut workload = Workload::start(&cluster.nodes(), kinds)?;
    workload.advance(OPERATIONS)?;
    println!("    {} operations", workload.check()?.done);
    Ok(())
}

/// Each node runs random operations of every kind on a tree, at the same time. Then they swap trees, and
/// each first compares the whole tree with the model.
pub fn random_operations(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    cluster.node(1).run("mkdir $top/0 $top/1")?;
    for turn in 0..3 {
        cluster.on_all(|node| {
            let tree = (node.id() + turn) % 2;
            node.run(&format!("$interop tree churn $top/{tree} --seed {} --from {turn}", 60 + tree))
        })?;
    }
    Ok(())
}

/// Direct I/O must see another node's cached writes, and invalidate its cached reads. The kernel does direct
/// I/O under a lock mode of its own, in which several nodes can write at once.
pub fn direct_io(cluster: &mut Cluster) -> anyhow::Result<()> {
    const PATTERN: &str = "pattern() { yes $1 | head -c 1M; }; put() { dd of=$top/file bs=64k conv=notrunc iflag=fullblock status=none $*; }";
    const READ_DIRECT: &str = "dd if=$top/file bs=64k iflag=direct status=none | cksum";
    cluster.format_and_mount()?;
    let sum = |node: &Node, words: &str| {
        node.run(&format!("{PATTERN}; for word in {words}; do pattern $word; done | cksum"))
    };
    for (one, other) in both_ways(cluster) {
        one.run(&format!("{PATTERN}; rm -f $top/file; pattern cached | put"))?;
        other.expect(READ_DIRECT, &sum(&other, "cached")?)?;
        one.expect("cksum <$top/file", &sum(&one, "cached")?)?;
        other.run(&format!("{PATTERN}; pattern direct | put oflag=direct"))?;
        one.expect("cksum <$top/file", &sum(&one, "direct")?)?;
        other.run(&format!("{PATTERN}; pattern longer | put oflag=direct seek=16"))?;
        one.expect(READ_DIRECT, &sum(&one, "direct longer")?)?;
    }
    cluster.on_all(|node| {
        let id = node.id();
        let seek = (node.id() - 1) * 16;
        node.run(&format!(
            "{PATTERN}; for round in 1 2 3 4 5 6; do pattern {id}-$round | put oflag=direct seek={seek}; done"
        ))
    })?;
    let halves = sum(&cluster.node(1), "1-6 2-6")?;
    cluster
        .on_all(|node| {
            node.expect(&format!("{READ_DIRECT}; cksum <$top/file"), &format!("{halves}\n{halves}"))
        })
        .map(drop)
}

/// A kernel node's `O_APPEND` write can overwrite another node's (see the suite `gfs2-kernels`). Under a
/// lock, no append may be lost.
pub fn appends_under_flock(cluster: &mut Cluster) -> anyhow::Result<()> {
    const LINES: usize = 60;
    cluster.format_and_mount()?;
    cluster.node(1).run("touch $top/log")?;
    cluster.on_all(|node| {
        node.run(&format!(
            "for line in $(seq {LINES}); do {{ flock 1; echo {} $line; }} >>$top/log; done",
            node.id()
        ))
    })?;
    let count = (LINES * cluster.nodes().len()).to_string();
    cluster.on_all(|node| node.expect("sort -u $top/log | grep -c '^[12] [0-9]*$'", &count)).map(drop)
}
