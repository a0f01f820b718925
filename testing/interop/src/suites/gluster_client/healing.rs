//! Compares self-heal, split-brain handling, quorum and read-child selection with upstream.
//!
//! Each case is a script in `healing/` that uses the functions of `stage.sh`. It runs three times: with
//! upstream alone; with our client, `glustershd` and `glfsheal` on upstream's servers; and with ours
//! throughout. All three must print the same output. Lines on standard error that start with `figure:` are
//! measurements, and are shown.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::container_pool::Implementation::{self, GlusterFs, Lockstep};
use fixtures::container_pool::Pool;
use fixtures::subprocess;

use super::super::gluster_servers::{GlusterContext, scenario};
use crate::scenario::Scenario;

/// Which implementation (upstream's or ours) a test uses for the servers, and which for the client and
/// healers.
type Combination = (Implementation, Implementation);

const ALL: &[Combination] = &[(GlusterFs, GlusterFs), (GlusterFs, Lockstep), (Lockstep, Lockstep)];

/// The pairs of server and client implementation for testing heal behaviour that only our client has. Such a
/// test cannot be compared with upstream, so it checks its own outcome.
const OUR_HEALERS: &[Combination] = &[(GlusterFs, Lockstep), (Lockstep, Lockstep)];

/// The time limit for one self-heal test script, generous enough for a busy machine.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(600);

macro_rules! story {
    ($name:literal, $casts:expr) => {
        scenario(concat!("afr-", $name), false, |_| {
            compare(include_str!(concat!("healing/", $name, ".sh")), $casts)
        })
    };
}

pub const SCENARIOS: &[Scenario<GlusterContext>] = &[
    story!("heal-by-daemon", ALL),
    story!("heal-from-mount", ALL),
    Scenario { quick: true, ..story!("heal-with-a-brick-away", OUR_HEALERS) },
    story!("heal-copies-differences", OUR_HEALERS),
    story!("heal-speed", ALL),
    story!("split-brain-commands", ALL),
    story!("split-brain-at-the-mount", ALL),
    story!("split-brain-policies", ALL),
    story!("split-brain-distributed", ALL),
    story!("quorum-of-two", ALL),
    story!("quorum-with-arbiter", ALL),
    story!("read-child", ALL),
    story!("lost-appends", ALL),
    story!("unusual-changelogs", ALL),
    story!("private-directory", ALL),
    story!("reopen-after-heal", &[(Lockstep, Lockstep)]),
    scenario("afr-read-local", false, |_| reads_local_brick()),
];

fn compare(script: &str, combinations: &[Combination]) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let path = |name: &str| directory.path().join(name);
    std::fs::write(path("story.sh"), [include_str!("healing/stage.sh"), script].concat())?;
    std::fs::write(path("bricks.py"), include_str!("healing/bricks.py"))?;
    let mut differences = String::new();
    for (number, (servers, client)) in combinations.iter().enumerate() {
        let label = format!("servers: {servers:?}, client and healers: {client:?}");
        let line = format!(
            "bash {} {} {servers:?} {client:?}",
            path("story.sh").display(),
            fixtures::program().display()
        );
        let outcome =
            Pool::start(&[*servers])?.finish_within(0, &line, SCRIPT_TIMEOUT).context(label.clone())?;
        ensure!(
            outcome.status == Some(0),
            "{label}: status {:?}\n{}{}",
            outcome.status,
            outcome.stdout,
            outcome.stderr
        );
        for figure in outcome.stderr.lines().filter_map(|line| line.strip_prefix("figure:")) {
            println!("  {label}:{figure}");
        }
        let transcript = path(&number.to_string());
        std::fs::write(&transcript, outcome.stdout)?;
        let mut diff = Command::new("diff");
        diff.args(["-aU2", "--label", "expected", "--label", &label]).arg(path("0")).arg(transcript);
        differences += &subprocess::finish(&mut diff, SCRIPT_TIMEOUT)?.stdout;
    }
    ensure!(differences.is_empty(), "\n{differences}");
    Ok(())
}

/// Checks `choose-local`: a client on a server reads that server's brick. The copies are modified directly on
/// the bricks to tell them apart.
fn reads_local_brick() -> anyhow::Result<()> {
    let pool = Pool::joined(&[Lockstep, Lockstep])?;
    pool.run(0, &format!("gluster --mode=script volume create v replica 2 {} force", super::pair(0)))?;
    pool.run(0, "gluster volume start v")?;
    pool.mount("v", GlusterFs)?;
    pool.run_at_client("for n in $(seq 20); do echo x > /mnt/v/$n; done; umount /mnt/v")?;
    for server in 0..2 {
        pool.run(server, &format!("for n in $(seq 20); do echo {server} > /srv/b0/$n; done"))?;
        let mount = format!("{} mount.glusterfs localhost:/v /mnt/v", fixtures::program().display());
        let read = pool.run(server, &format!("mkdir /mnt/v; {mount} && cat /mnt/v/* | sort -u"))?;
        ensure!(read == format!("{server}\n"), "server {server} has read {read:?}");
    }
    Ok(())
}
