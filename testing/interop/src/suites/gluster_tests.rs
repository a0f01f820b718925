//! Runs GlusterFS's own test scripts, unmodified, on GlusterFS and on Lockstep.
//!
//! The scripts are not part of this project. `--source` names GlusterFS's source tree.

mod catalog;
mod runner;
mod tap;
mod totals;

use std::time::Instant;

use anyhow::{Context, bail};
use parking_lot::Mutex;

use crate::scenario::{Need, Selection};
use crate::uml::Segment;

use catalog::Script;
use runner::{Replaced, Runner};
use totals::{Totals, Verdict};

const NEEDS: Need = Need::All(&[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Personality("glusterd"),
    Need::Program("glusterd"),
    Need::Program("glusterfs"),
    Need::Program("unshare"),
    Need::Program("ip"),
    Need::Program("mkfs.xfs"),
    Need::Program("killall"),
    Need::Path("/usr/sbin/sshd"),
    Need::Program("getfattr"),
]);

/// The page that names each script that is known to fail, with the reason.
const MANUAL: &str = include_str!("../../../../docs/dev/gluster-test-scripts.md");

/// The number of scripts that run at once for each processor. Scripts mostly wait.
const SCRIPTS_PER_PROCESSOR: usize = 3;

/// Runs the selected test scripts from GlusterFS's source tree, and returns whether the run succeeded.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let source = (selection.source.as_deref())
        .filter(|source| source.join("tests/include.rc").is_file())
        .context("no source tree of GlusterFS: `git clone --depth 1 --branch v10.3 https://github.com/gluster/glusterfs DIR`, then `--source DIR`")?;
    let scripts: Vec<Script> = selection.pick(catalog::scripts(source)?, |script| &script.name).collect();
    if selection.list {
        scripts.iter().filter(|script| script.exclusion.is_none()).for_each(|it| println!("{}", it.name));
        return Ok(true);
    }
    if let Some(missing) = NEEDS.missing() {
        bail!("{missing}");
    }
    // The namespaces ensure that all servers die with this process.
    let _segment = Segment::enter()?;
    let directory = std::env::temp_dir().join("lockstep-gluster-tests");
    let runner = Runner::new(source, &directory)?;
    let queue = Mutex::new(scripts.iter());
    let next = || queue.lock().next();
    let totals: Mutex<Totals> = Mutex::default();
    let processors = std::thread::available_parallelism()?.get();
    std::thread::scope(|scope| {
        for _ in 0..processors * SCRIPTS_PER_PROCESSOR {
            scope.spawn(|| {
                while let Some(script) = next() {
                    let verdict = judge_and_print(&runner, script, selection);
                    totals.lock().add(&script.name, verdict);
                }
            });
        }
    });
    let totals = totals.into_inner();
    if selection.quick {
        println!(
            "\nThe scripts that passed on Lockstep were not run on GlusterFS, and count as passing there."
        );
    }
    println!("\nTranscripts and logs are in {}.\n\n{totals}", directory.display());
    Ok(totals.is_success())
}

fn judge_and_print(runner: &Runner, script: &Script, selection: &Selection) -> Verdict {
    let started = Instant::now();
    let (verdict, remark) =
        judge(runner, script, selection).unwrap_or_else(|error| (Verdict::Failed, format!("{error:#}")));
    let word = match verdict {
        Verdict::Excluded | Verdict::FailsOnOriginal => "skip",
        Verdict::KnownFailure => "known",
        Verdict::Failed => "FAIL",
        Verdict::Passed => "ok",
    };
    println!("{word} {} {:.1} {remark}", script.name, started.elapsed().as_secs_f64());
    verdict
}

fn judge(runner: &Runner, script: &Script, selection: &Selection) -> anyhow::Result<(Verdict, String)> {
    if let Some(exclusion) = script.exclusion {
        return Ok((Verdict::Excluded, format!("needs {exclusion}")));
    }
    let replaced = if selection.original_client { Replaced::Servers } else { Replaced::All };
    let ours = runner.run(&script.name, replaced)?;
    if (ours.fault.is_some() || !selection.quick)
        && !script.needs_lvm
        && let Some(fault) = runner.run_on_original(&script.name)?.fault
    {
        return Ok((Verdict::FailsOnOriginal, format!("fails on GlusterFS: {fault}")));
    }
    let is_known = MANUAL.contains(&format!("`{}`", script.name));
    Ok(match &ours.fault {
        None => (Verdict::Passed, ours.to_string()),
        Some(fault) if is_known => (Verdict::KnownFailure, format!("{ours} {fault}")),
        Some(fault) => (Verdict::Failed, format!("{ours} {fault}")),
    })
}
