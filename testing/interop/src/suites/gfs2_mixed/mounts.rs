//! Nodes mount and unmount in every order.

use super::cluster::{Cluster, OPTIONS};
use super::coherence::both_ways;
use super::services::{mount, unmount};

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
