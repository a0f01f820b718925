//! Runs third-party test suites and everyday programs on a distributed-replicated volume.

use anyhow::{Context, ensure};

use super::mounting::{logs, stage};
use crate::scenario::Scenario;
use crate::suites::gluster_servers::Ground;
use crate::suites::gluster_servers::Maker::{self, Original, Ours};
use crate::suites::gluster_servers::cases::NEEDS;

macro_rules! workloads {
    ($($name:literal: $script:expr, $expected:expr;)*) => {
        &[
            Scenario { name: "2x2-pjdfstest-on-real-bricks", quick: false, needs: NEEDS, run: |_| posix(Original) },
            Scenario { name: "2x2-pjdfstest-on-ours", quick: false, needs: NEEDS, run: |_| posix(Ours) },
        $(
            Scenario { name: concat!("2x2-", $name, "-on-real-bricks"), quick: false, needs: NEEDS, run: |_| run(Original, $script, $expected) },
            Scenario { name: concat!("2x2-", $name, "-on-ours"), quick: false, needs: NEEDS, run: |_| run(Ours, $script, $expected) },
        )*]
    };
}

pub const SCENARIOS: &[Scenario<Ground>] = workloads![
    "fsx": include_str!("../gluster_servers/cases/fsx.sh"), &"All operations completed A-OK!\n".repeat(3);
    "untar": UNTAR, "the same\n";
    "compile": include_str!("../gluster_servers/cases/compile.sh"), "650\n";
];

/// Unpacks the kernel's headers, and compares them through a second mount.
const UNTAR: &str = "set -e; tar -cf /run/linux.tar -C /usr/include linux; tar -xf /run/linux.tar
    mkdir /mnt/other; mount -t glusterfs gluster-01-servers:/v /mnt/other
    tar -df /run/linux.tar -C /mnt/other/work; diff -r /usr/include/linux /mnt/other/work/linux
    rm -r linux; echo the same";

fn output(servers: Maker, client: Maker, script: &str) -> anyhow::Result<String> {
    let pool = stage(&[servers; 2])?;
    match client {
        Ours => pool.mount("v", Ours)?,
        // In this pool mount(8) calls our helper, so start upstream's client directly.
        Original => {
            drop(pool.run_at_client("mkdir /mnt/v; glusterfs -s gluster-00-servers --volfile-id v /mnt/v")?)
        }
    }
    let path = std::env::var("PATH")?;
    let script = format!(
        "exec 2>&1; PATH='{path}'; mkdir /mnt/v/work && cd /mnt/v/work || exit\nbash <<'END'\n{script}\nEND"
    );
    pool.run_at_client(&script).with_context(|| logs(&pool))
}

fn run(servers: Maker, script: &str, expected: &str) -> anyhow::Result<()> {
    let said = output(servers, Ours, script)?;
    ensure!(said.contains(expected), "{expected:?} is not in:\n{said}");
    Ok(())
}

/// Checks that our client fails no pjdfstest test that upstream's client passes on upstream's servers.
fn posix(servers: Maker) -> anyhow::Result<()> {
    const SCRIPT: &str =
        concat!(include_str!("../gluster_servers/cases/pjdfstest.sh"), "grep -q ^Summary report");
    let (real, ours) = (output(Original, Original, SCRIPT)?, output(servers, Ours, SCRIPT)?);
    println!("    the original fails {} tests, ours {}", real.lines().count(), ours.lines().count());
    let own: Vec<_> = ours.lines().filter(|failure| !real.lines().any(|line| line == *failure)).collect();
    ensure!(own.is_empty(), "only with our client: {own:#?}");
    Ok(())
}
