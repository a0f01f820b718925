//! Foreign test suites and everyday programs on a distributed-replicated volume.

use anyhow::{Context, ensure};

use super::mounting::{logs, stage};
use crate::scenario::Scenario;
use crate::suites::gluster_servers::Ground;
use crate::suites::gluster_servers::Maker::{self, Original, Ours};
use crate::suites::gluster_servers::cases::NEEDS;

macro_rules! workloads {
    ($($name:literal: $script:expr, $expected:expr;)*) => {
        &[$(
            Scenario { name: concat!("2x2-", $name, "-on-real-bricks"), quick: false, needs: NEEDS, run: |_| run(Original, $script, $expected) },
            Scenario { name: concat!("2x2-", $name, "-on-ours"), quick: false, needs: NEEDS, run: |_| run(Ours, $script, $expected) },
        )*]
    };
}

pub const SCENARIOS: &[Scenario<Ground>] = workloads![
    // Bricks do not update the ctime of a file that a rename replaces.
    "pjdfstest": concat!(include_str!("../gluster_servers/cases/pjdfstest.sh"), "grep -q '^Summary' report && echo others: $(grep 'FAILED$' report | grep -vc ^rename::to_multiply_linked)"), "others: 0\n";
    "fsx": include_str!("../gluster_servers/cases/fsx.sh"), &"All operations completed A-OK!\n".repeat(3);
    "untar": UNTAR, "the same\n";
    "compile": include_str!("../gluster_servers/cases/compile.sh"), "650\n";
];

/// The kernel's headers are unpacked, and compared through a second mount.
const UNTAR: &str = "set -e; tar -cf /run/linux.tar -C /usr/include linux; tar -xf /run/linux.tar
    mkdir /mnt/other; mount -t glusterfs gluster-01-servers:/v /mnt/other
    tar -df /run/linux.tar -C /mnt/other/work; diff -r /usr/include/linux /mnt/other/work/linux
    rm -r linux; echo the same";

fn run(servers: Maker, script: &str, expected: &str) -> anyhow::Result<()> {
    let pool = stage(&[servers; 2])?;
    pool.mount("v", Ours)?;
    let path = std::env::var("PATH")?;
    let script = format!(
        "exec 2>&1; PATH='{path}'; mkdir /mnt/v/work && cd /mnt/v/work || exit\nbash <<'END'\n{script}\nEND"
    );
    let said = pool.run_at_client(&script).with_context(|| logs(&pool))?;
    ensure!(said.contains(expected), "{expected:?} is not in:\n{said}");
    Ok(())
}
