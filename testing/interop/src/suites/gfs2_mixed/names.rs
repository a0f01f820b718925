//! Operations that take several glocks, on all nodes at once. Different lock orders would deadlock.

use anyhow::ensure;

use super::cluster::Cluster;
use super::coherence::both_ways;

/// Runs names.py on all nodes, until each has had `successes` operations succeed.
fn race(cluster: &Cluster, action: &str, directory: &str, successes: usize) -> anyhow::Result<()> {
    cluster.on_all(|node| {
        std::fs::write(node.shelf().join("names.py"), include_str!("names.py"))?;
        // A container would be done before User Mode Linux has started Python.
        node.run("python3 -c 'import random'")
    })?;
    cluster
        .on_all(|node| node.run(&format!("python3 $shelf/names.py {action} {directory} {successes}")))
        .map(drop)
}

/// Runs `script` on all nodes, and returns what it prints, which must be the same.
fn agreed(cluster: &Cluster, script: &str) -> anyhow::Result<String> {
    let mut outputs = cluster.on_all(|node| node.run(script))?;
    outputs.dedup();
    ensure!(outputs.len() == 1, "the nodes disagree about `{script}`:\n{}", outputs.join("\n-- and\n"));
    Ok(outputs.remove(0))
}

/// All nodes move directories into each other. None may get lost in a cycle, or appear twice.
pub fn directories_move(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    cluster.node(1).run("mkdir $top/tree; cd $top/tree; mkdir a b c d e")?;
    race(cluster, "move", "$top/tree", 150)?;
    agreed(cluster, "find $top/tree -printf '%p %i %n\\n' | sort")?;
    cluster.node(2).expect("find $top/tree -mindepth 1 -printf '%f\\n' | sort | xargs", "a b c d e")
}

/// The kernel locks a parent before its child, even if the child has the lower address.
pub fn lock_order(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    cluster.node(1).run(
        "mkdir $top/tree; cd $top/tree; touch file0 file1 file2; mkdir dir0 dir1 dir2; mkdir parent; mv file? dir? parent
         for child in parent/*; do [ $(stat -c %i $child) -lt $(stat -c %i parent) ]; done",
    )?;
    race(cluster, "order", "$top/tree/parent", 400)?;
    agreed(cluster, "find $top/tree -printf '%p %i %n %m\\n' | sort").map(drop)
}

/// Linux fails rename(2) of a directory with ESTALE if it still has a dentry for it in the parent from which
/// another node has moved it: `d_splice_alias` needs the mutex that the rename holds. A lookup
/// moves the dentry. Both implementations must behave alike.
pub fn moved_directory_is_stale(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.format_and_mount()?;
    for (one, other) in both_ways(cluster) {
        one.run("mkdir -p $top/a/moved $top/b")?;
        other.run("mv $top/a/moved $top/b/moved")?;
        one.refused(
            "cd $top; python3 -c 'import os; os.rename(\"b/moved\", \"again\")'",
            "Stale file handle",
        )?;
        one.run("cd $top; ls -d b/moved; mv b/moved again; rmdir a b again")?;
    }
    Ok(())
}
