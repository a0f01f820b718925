//! Compares Lockstep's /proc/drbd text with the kernel's, for the same node after the same commands.

use anyhow::ensure;

use super::setup::{MIXED, MIXED_REVERSED, in_sync};
use super::suspend::{WRITE, WRITTEN};
use super::testbed::Testbed;
use crate::drbd_node::{DrbdNode, PROC};
use crate::tutorial::{Host, ResourceConfig};

/// Checks that Lockstep's and the kernel's /proc/drbd are identical while I/O is suspended. The `al` and `bm`
/// counters are excluded: Lockstep's engine writes metadata at attach time that drbdmeta writes for the
/// kernel.
pub fn while_suspended(table: &mut Testbed) -> anyhow::Result<()> {
    let mut texts = Vec::new();
    for implementations in [MIXED, MIXED_REVERSED] {
        let mut nodes = in_sync(table, implementations, &ResourceConfig::TUTORIAL, Host::First)?;
        // Restart the resource to reset the counters.
        for side in &mut nodes {
            side.run("drbdadm secondary r0; drbdadm down r0; drbdadm up r0")?;
        }
        for side in &mut nodes {
            side.await_in_sync()?;
        }
        nodes[0].run("drbdadm primary r0; drbdadm suspend-io r0")?;
        nodes[0].run(WRITE)?;
        texts.push([nodes[0].run(PROC)?, nodes[1].run(PROC)?]);
        nodes[0].run("drbdadm resume-io r0")?;
        nodes[0].run(WRITTEN)?;
        nodes[0].run("drbdadm secondary r0")?;
        table.finish(nodes)?;
    }
    same(&without_meta_writes(&texts[0][0]), &without_meta_writes(&texts[1][0]))?;
    same(&without_meta_writes(&texts[1][1]), &without_meta_writes(&texts[0][1]))
}

fn without_meta_writes(text: &str) -> String {
    let is_other = |word: &&str| !word.starts_with("al:") && !word.starts_with("bm:");
    text.split(' ').filter(is_other).collect::<Vec<_>>().join(" ")
}

/// Checks that Lockstep's and the kernel's /proc/drbd are identical during an online verify, apart from the
/// numbers.
pub fn in_a_verify(table: &mut Testbed) -> anyhow::Result<()> {
    let mut texts = Vec::new();
    let config = ResourceConfig { net: "verify-alg sha1;", ..ResourceConfig::TUTORIAL };
    for implementations in [MIXED, MIXED_REVERSED] {
        let mut nodes = in_sync(table, implementations, &config, Host::First)?;
        for side in &mut nodes {
            side.run("drbdadm disk-options --resync-rate=2M r0")?;
        }
        nodes[0].run("drbdadm verify r0")?;
        nodes[1].await_state("VerifyT *")?;
        std::thread::sleep(std::time::Duration::from_secs(4));
        texts.push([nodes[0].run(PROC)?, nodes[1].run(PROC)?]);
        for side in &mut nodes {
            side.run("drbdadm adjust r0")?;
        }
        for side in &mut nodes {
            side.await_in_sync()?;
        }
        nodes[0].run("drbdadm secondary r0")?;
        table.finish(nodes)?;
    }
    same(&shape(&texts[0][0]), &shape(&texts[1][0]))?;
    same(&shape(&texts[1][1]), &shape(&texts[0][1]))
}

/// Replaces each number and the progress bar in a /proc/drbd text with a single `#`, so that only the layout
/// is compared.
fn shape(text: &str) -> String {
    let mut shape = String::new();
    for next in text.chars() {
        let next = if next.is_ascii_digit() || "=>.,".contains(next) { '#' } else { next };
        if next != '#' || !shape.ends_with('#') {
            shape.push(next);
        }
    }
    shape.replace(": #", ":#")
}

fn same(kernels: &str, ours: &str) -> anyhow::Result<()> {
    ensure!(kernels == ours, "the kernel shows\n{kernels}and we\n{ours}");
    Ok(())
}
