//! Runs third-party test suites and everyday programs on a distributed-replicated volume.

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};

use super::mounting::{logs, start_pool};
use crate::scenario::Scenario;
use crate::suites::gluster_servers::GlusterContext;
use crate::suites::gluster_servers::cases::NEEDS;

macro_rules! workloads {
    ($($name:literal: $script:expr, $expected:expr;)*) => {
        &[
            Scenario { name: "2x2-pjdfstest-on-real-bricks", quick: false, needs: NEEDS, run: |_| posix(GlusterFs) },
            Scenario { name: "2x2-pjdfstest-on-ours", quick: false, needs: NEEDS, run: |_| posix(Lockstep) },
        $(
            Scenario { name: concat!("2x2-", $name, "-on-real-bricks"), quick: false, needs: NEEDS, run: |_| run(GlusterFs, $script, $expected) },
            Scenario { name: concat!("2x2-", $name, "-on-ours"), quick: false, needs: NEEDS, run: |_| run(Lockstep, $script, $expected) },
        )*]
    };
}

pub const SCENARIOS: &[Scenario<GlusterContext>] = workloads![
    "fsx": include_str!("../gluster_servers/cases/fsx.sh"), &"All operations completed A-OK!\n".repeat(3);
    "untar": UNTAR, "the same\n";
    "compile": include_str!("../gluster_servers/cases/compile.sh"), "650\n";
];

/// A test script that unpacks the kernel's headers on the volume, and compares them through a second mount.
const UNTAR: &str = "set -e; tar -cf /run/linux.tar -C /usr/include linux; tar -xf /run/linux.tar
    mkdir /mnt/other; mount -t glusterfs gluster-01-servers:/v /mnt/other
    tar -df /run/linux.tar -C /mnt/other/work; diff -r /usr/include/linux /mnt/other/work/linux
    rm -r linux; echo the same";

fn output(servers: Implementation, client: Implementation, script: &str) -> anyhow::Result<String> {
    let pool = start_pool(&[servers; 2])?;
    match client {
        Lockstep => {
            drop(pool.run_at_client("mkdir /mnt/v; mount -t glusterfs gluster-00-servers:/v /mnt/v")?)
        }
        // In this pool mount(8) calls our helper, so start upstream's client directly.
        GlusterFs => {
            drop(pool.run_at_client("mkdir /mnt/v; glusterfs -s gluster-00-servers --volfile-id v /mnt/v")?)
        }
    }
    let path = std::env::var("PATH")?;
    let script = format!(
        "exec 2>&1; PATH='{path}'; mkdir /mnt/v/work && cd /mnt/v/work || exit\nbash <<'END'\n{script}\nEND"
    );
    pool.run_at_client(&script).with_context(|| logs(&pool))
}

fn run(servers: Implementation, script: &str, expected: &str) -> anyhow::Result<()> {
    let stdout = output(servers, Lockstep, script)?;
    ensure!(stdout.contains(expected), "{expected:?} is not in:\n{stdout}");
    Ok(())
}

/// Checks that our client fails no pjdfstest test that upstream's client passes on upstream's servers.
fn posix(servers: Implementation) -> anyhow::Result<()> {
    const SCRIPT: &str =
        concat!(include_str!("../gluster_servers/cases/pjdfstest.sh"), "grep -q ^Summary report");
    let real = output(GlusterFs, GlusterFs, SCRIPT)?;
    let ours = output(servers, Lockstep, SCRIPT)?;
    println!("    the original fails {} tests, ours {}", real.lines().count(), ours.lines().count());
    let own: Vec<_> = ours.lines().filter(|failure| !real.lines().any(|line| line == *failure)).collect();
    ensure!(own.is_empty(), "only with our client: {own:#?}");
    Ok(())
}
