//! Compares Lockstep's /proc/drbd text with the kernel's, for the same node after the same commands.

use anyhow::ensure;

use super::meeting::{MIXED, MIXED_TURNED, in_sync};
use super::suspend::{WRITE, WRITTEN};
use super::table::Table;
use crate::side::{PROC, Side};
use crate::tutorial::{Seat, Wish};

/// While I/O is suspended the texts must be identical, except for the `al` and `bm` counters: Lockstep's
/// engine writes metadata at attach time that drbdmeta writes for the kernel.
pub fn while_suspended(table: &mut Table) -> anyhow::Result<()> {
    let mut texts = Vec::new();
    for makers in [MIXED, MIXED_TURNED] {
        let mut parties = in_sync(table, makers, &Wish::TUTORIAL, Seat::First)?;
        // Restart the resource to reset the counters.
        for side in &mut parties {
            side.run("drbdadm secondary r0; drbdadm down r0; drbdadm up r0")?;
        }
        for side in &mut parties {
            side.await_in_sync()?;
        }
        parties[0].run("drbdadm primary r0; drbdadm suspend-io r0")?;
        parties[0].run(WRITE)?;
        texts.push([parties[0].run(PROC)?, parties[1].run(PROC)?]);
        parties[0].run("drbdadm resume-io r0")?;
        parties[0].run(WRITTEN)?;
        parties[0].run("drbdadm secondary r0")?;
        table.part(parties)?;
    }
    same(&without_meta_writes(&texts[0][0]), &without_meta_writes(&texts[1][0]))?;
    same(&without_meta_writes(&texts[1][1]), &without_meta_writes(&texts[0][1]))
}

fn without_meta_writes(text: &str) -> String {
    let is_other = |word: &&str| !word.starts_with("al:") && !word.starts_with("bm:");
    text.split(' ').filter(is_other).collect::<Vec<_>>().join(" ")
}

/// During an online verify the texts must be identical apart from the numbers.
pub fn in_a_verify(table: &mut Table) -> anyhow::Result<()> {
    let mut texts = Vec::new();
    let wish = Wish { net: "verify-alg sha1;", ..Wish::TUTORIAL };
    for makers in [MIXED, MIXED_TURNED] {
        let mut parties = in_sync(table, makers, &wish, Seat::First)?;
        for side in &mut parties {
            side.run("drbdadm disk-options --resync-rate=2M r0")?;
        }
        parties[0].run("drbdadm verify r0")?;
        parties[1].await_state("VerifyT *")?;
        std::thread::sleep(std::time::Duration::from_secs(4));
        texts.push([parties[0].run(PROC)?, parties[1].run(PROC)?]);
        for side in &mut parties {
            side.run("drbdadm adjust r0")?;
        }
        for side in &mut parties {
            side.await_in_sync()?;
        }
        parties[0].run("drbdadm secondary r0")?;
        table.part(parties)?;
    }
    same(&shape(&texts[0][0]), &shape(&texts[1][0]))?;
    same(&shape(&texts[1][1]), &shape(&texts[0][1]))
}

/// Replaces each number and the progress bar in `text` with a single `#`.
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
