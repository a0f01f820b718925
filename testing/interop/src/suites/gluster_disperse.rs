//! Tests dispersed volumes against GlusterFS: its fragments, its client, its healer and its servers.
//!
//! Each case is a script in `gluster_disperse/` that uses the functions of `stage.sh`, and checks its own
//! outcome against a tree on a local file system. Both clients mount the volume at once.

use std::time::Duration;

use anyhow::ensure;
use fixtures::container_pool::{Implementation, Pool};
use fixtures::subprocess::Finished;

use super::gluster_servers::cases::Volumes;
use super::gluster_servers::{GlusterContext, run_all, scenario};
use crate::scenario::{Scenario, Selection};
use Implementation::{GlusterFs, Lockstep};

/// The time limit for one script, generous enough for a busy machine.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(1800);

/// Builds two scenarios for each script and geometry: on our servers, and on GlusterFS's.
macro_rules! stories {
    ($(($name:literal, $script:literal, $data:literal + $redundancy:literal, $is_quick:literal),)*) => {
        &[$(
            scenario(concat!($name, "-on-ours"), $is_quick, |_| {
                play(include_str!(concat!("gluster_disperse/", $script, ".sh")), Lockstep, ($data, $redundancy))
            }),
            scenario(concat!($name, "-on-theirs"), $is_quick, |_| {
                play(include_str!(concat!("gluster_disperse/", $script, ".sh")), GlusterFs, ($data, $redundancy))
            }),
        )*]
    };
}

const SCENARIOS: &[Scenario<GlusterContext>] = stories![
    ("fragments-2+1", "fragments", 2 + 1, true),
    ("fragments-4+2", "fragments", 4 + 2, false),
    ("fragments-8+3", "fragments", 8 + 3, false),
    ("both-clients-4+2", "both-clients", 4 + 2, true),
    ("heal-2+1", "heal", 2 + 1, true),
    ("heal-4+2", "heal", 4 + 2, false),
    ("heal-8+3", "heal", 8 + 3, false),
    ("heal-under-load-4+2", "heal-under-load", 4 + 2, false),
    ("replace-brick-4+2", "replace-brick", 4 + 2, false),
    ("rebalance-2+1", "rebalance", 2 + 1, false),
    ("damage-2+1", "damage", 2 + 1, false),
    ("damage-4+2", "damage", 4 + 2, false),
    ("killed-client-2+1", "killed-client", 2 + 1, false),
    ("killed-client-4+2", "killed-client", 4 + 2, false),
    ("nameless-4+2", "nameless", 4 + 2, false),
    ("full-bricks-4+2", "full-bricks", 4 + 2, false),
    ("open-files-2+1", "open-files", 2 + 1, false),
    ("shards-4+2", "shards", 4 + 2, false),
    ("posix-4+2", "posix", 4 + 2, false),
];

/// Only Lockstep's glusterd runs both kinds of brick.
const MIXED: Scenario<GlusterContext> = scenario("mixed-bricks-4+2", true, |_| {
    play(include_str!("gluster_disperse/mixed-bricks.sh"), Lockstep, (4, 2))
});

/// GlusterFS's bricks refuse any allocation at their reserve.
const RESERVE: Scenario<GlusterContext> = scenario("zeroing-at-the-reserve-2+1", false, |_| {
    play(include_str!("gluster_disperse/reserve.sh"), Lockstep, (2, 1))
});

macro_rules! cases {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("gluster_servers/cases/", $name, ".sh")))),*] };
}

/// The scripts that `posix.sh` runs, by name.
const CASES: &[(&str, &str)] = cases![
    "create" "rename" "hard-links" "symlinks" "unlink" "directory-in-use" "modes" "modes-of-a-user" "owners" "times"
    "xattrs" "append" "sparse" "truncate" "fallocate" "read-write" "open-flags" "direct-io" "mapped" "many-entries"
    "special-files" "record-locks" "waiting-locks" "races" "too-large" "interrupted" "pjdfstest" "fsx"
];

/// Runs the selected scenarios of the `gluster-disperse` suite.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    run_all(SCENARIOS.iter().chain([&MIXED, &RESERVE]).collect(), selection, Volumes::of_clients)
}

fn play(script: &str, servers: Implementation, (data, redundancy): (u32, u32)) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let story = [include_str!("gluster_disperse/stage.sh"), script].concat();
    std::fs::write(directory.path().join("story.sh"), story)?;
    std::fs::write(directory.path().join("change.py"), include_str!("gluster_disperse/change.py"))?;
    std::fs::write(directory.path().join("records.py"), include_str!("gluster_disperse/records.py"))?;
    for (name, case) in CASES {
        std::fs::write(directory.path().join(format!("case-{name}.sh")), case)?;
    }
    let servers_word = if servers == Lockstep { "ours" } else { "theirs" };
    // fsx and pjdfstest are on the caller's path only.
    let line = format!(
        "PATH=\"$PATH:{}\" bash {}/story.sh {} {servers_word} {data} {redundancy}",
        std::env::var("PATH")?,
        directory.path().display(),
        fixtures::program().display()
    );
    let Finished { status, stdout, stderr } =
        Pool::start(&[servers])?.finish_within(0, &line, SCRIPT_TIMEOUT)?;
    ensure!(status == Some(0), "status {status:?}\n{stdout}{stderr}");
    stdout.lines().for_each(|line| println!("    {line}"));
    Ok(())
}
