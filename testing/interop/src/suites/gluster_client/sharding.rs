//! Tests sharded volumes beside upstream's client. The checks are Python functions in `sharding/`, which run on
//! one server that has all bricks and mounts.

use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;

use super::ours;
use crate::scenario::{Need, Scenario};
use crate::suites::gluster_servers::GlusterContext;
use crate::suites::gluster_servers::cases::{self, Volumes};
use crate::suites::gluster_servers::volume::{Setup, Volume};

const NEEDS: &[Need] = &[Need::All(cases::NEEDS), Need::Program("qemu-img"), Need::Program("qemu-io")];

/// The time limit for one check, generous enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(900);

const CHECKS: &str = concat!(
    include_str!("mounting/prelude.py"),
    include_str!("sharding/stage.py"),
    include_str!("sharding/files.py"),
    include_str!("sharding/clients.py"),
    include_str!("sharding/images.py"),
    "globals()[sys.argv[1].removeprefix('sharded-').replace('-', '_')]()"
);

macro_rules! checks {
    ($(($name:literal, $is_quick:literal),)*) => {
        &[
            Scenario { name: "sharded-posix-cases", quick: false, needs: NEEDS, run: |_| posix_cases(GlusterFs) },
            Scenario { name: "sharded-posix-cases-on-ours", quick: false, needs: NEEDS, run: |_| posix_cases(Lockstep) },
        $(
            Scenario { name: $name, quick: false, needs: NEEDS, run: |_| check(GlusterFs, $name) },
            Scenario { name: concat!($name, "-on-ours"), quick: $is_quick, needs: NEEDS, run: |_| check(Lockstep, $name) },
        )*]
    };
}

pub const SCENARIOS: &[Scenario<GlusterContext>] = checks![
    ("sharded-same-bricks", true),
    ("sharded-random-operations", false),
    ("sharded-deletion", false),
    ("sharded-damage", false),
    ("sharded-writers-at-once", false),
    ("sharded-page-caches", false),
    ("sharded-only-small-files", false),
    ("sharded-mapped-and-direct", false),
    ("sharded-without-shard-directory", false),
    ("sharded-switched-on", false),
    ("sharded-daemon-killed", false),
    ("sharded-qcow2-image", false),
];

fn check(servers: Implementation, name: &str) -> anyhow::Result<()> {
    run_on_one_server(CHECKS, servers, name)
}

/// Runs the check `name` of a Python program that begins with `sharding/stage.py`.
pub fn run_on_one_server(checks: &str, servers: Implementation, name: &str) -> anyhow::Result<()> {
    let script = tempfile::NamedTempFile::new()?;
    std::fs::write(script.path(), checks)?;
    let script = script.path().display();
    let lockstep = fixtures::program();
    let line = format!("python3 -u {script} {name} {} {servers:?}", lockstep.display());
    let pool = Pool::start(&[servers])?;
    let outcome = pool.finish_within(0, &line, TIMEOUT)?;
    print!("{}", outcome.stdout);
    let logs = || pool.run(0, "grep -E ' (WARN|ERROR) ' /var/log/glusterfs/*.log | tail").unwrap_or_default();
    ensure!(outcome.status == Some(0), "{}{}", outcome.stderr, logs());
    Ok(())
}

/// A sharded file can be larger than a brick's file system allows.
const LARGER_FILES: [(&str, &str); 2] = [
    ("os.truncate('f', 1 << 62) File too large", "os.truncate('f', 1 << 62) None"),
    ("os.pwrite(f, b'x', 1 << 62) File too large", "os.pwrite(f, b'x', 1 << 62) 1"),
];

/// Compares a sharded volume with GlusterFS's unsharded one, because sharding must not show. GlusterFS's sharded
/// volume is no reference: it loses an unlinked open file, lacks SEEK_HOLE, and hangs in a write at offset 2^62.
fn posix_cases(servers: Implementation) -> anyhow::Result<()> {
    let options = &[("features/shard", "shard-block-size", "4MB")];
    let volumes = Volumes::new(
        Volume::start_with(&[servers; 2], Setup { options, is_bare: true, ..ours() })?,
        Volume::start_with(&[GlusterFs; 2], Setup { is_bare: true, ..Setup::default() })?,
    );
    let compare = |(name, script): &(&str, &str)| {
        volumes.compare_with(name, script, &LARGER_FILES).context(name.to_string()).err()
    };
    // `fallocate` fills the bricks with shards, which are deleted in the background.
    let mut scripts = cases::SCRIPTS.to_vec();
    scripts.sort_by_key(|(name, _)| *name == "fallocate");
    let failures: Vec<String> = scripts.iter().filter_map(compare).map(|why| format!("{why:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
