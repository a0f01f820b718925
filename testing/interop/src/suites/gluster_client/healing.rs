//! Compares self-heal, split-brain handling, quorum and read-child selection with upstream.
//!
//! Each case is a script in `healing/` that uses the functions of `stage.sh`. It runs three times: with
//! upstream alone; with our client, `glustershd` and `glfsheal` on upstream's servers; and with ours
//! throughout. All three must print the same output. Lines on standard error that start with `figure:` are
//! measurements, and are shown.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};

use super::super::gluster_servers::volume::Maker::{self, Original, Ours};
use super::super::gluster_servers::{Ground, Pool, scenario};
use crate::scenario::Scenario;
use crate::{lockstep, program};

/// The implementation of the servers, and that of the client and healers.
type Cast = (Maker, Maker);

const ALL: &[Cast] = &[(Original, Original), (Original, Ours), (Ours, Ours)];

/// The combinations for behaviour that upstream lacks. Such a script checks its own outcome.
const OUR_HEALERS: &[Cast] = &[(Original, Ours), (Ours, Ours)];

/// The time limit for one script, generous enough for a busy machine.
const PATIENCE: Duration = Duration::from_secs(600);

macro_rules! story {
    ($name:literal, $casts:expr) => {
        scenario(concat!("afr-", $name), false, |_| {
            compare(include_str!(concat!("healing/", $name, ".sh")), $casts)
        })
    };
}

pub const SCENARIOS: &[Scenario<Ground>] = &[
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
    scenario("afr-read-local", false, |_| reads_local_brick()),
];

fn compare(story: &str, casts: &[Cast]) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let path = |name: &str| folder.path().join(name);
    std::fs::write(path("story.sh"), [include_str!("healing/stage.sh"), story].concat())?;
    std::fs::write(path("bricks.py"), include_str!("healing/bricks.py"))?;
    let mut differences = String::new();
    for (number, (servers, client)) in casts.iter().enumerate() {
        let cast = format!("servers: {servers:?}, client and healers: {client:?}");
        let line = format!(
            "bash {} {} {servers:?} {client:?}",
            path("story.sh").display(),
            lockstep::path().display()
        );
        let said = Pool::start(&[*servers])?.finish_within(0, &line, PATIENCE).context(cast.clone())?;
        ensure!(said.status == Some(0), "{cast}: status {:?}\n{}{}", said.status, said.stdout, said.stderr);
        for figure in said.stderr.lines().filter_map(|line| line.strip_prefix("figure:")) {
            println!("  {cast}:{figure}");
        }
        let transcript = path(&number.to_string());
        std::fs::write(&transcript, said.stdout)?;
        let mut diff = Command::new("diff");
        diff.args(["-aU2", "--label", "expected", "--label", &cast]).arg(path("0")).arg(transcript);
        differences += &program::finish(&mut diff, PATIENCE)?.stdout;
    }
    ensure!(differences.is_empty(), "\n{differences}");
    Ok(())
}

/// Checks `choose-local`: a client on a server reads that server's brick. The copies are modified directly on
/// the bricks to tell them apart.
fn reads_local_brick() -> anyhow::Result<()> {
    let pool = Pool::joined(&[Ours, Ours])?;
    pool.run(0, &format!("gluster --mode=script volume create v replica 2 {} force", super::pair(0)))?;
    pool.run(0, "gluster volume start v")?;
    pool.mount("v", Original)?;
    pool.run_at_client("for n in $(seq 20); do echo x > /mnt/v/$n; done; umount /mnt/v")?;
    for server in 0..2 {
        pool.run(server, &format!("for n in $(seq 20); do echo {server} > /srv/b0/$n; done"))?;
        let mount = format!("{} mount.glusterfs localhost:/v /mnt/v", lockstep::path().display());
        let read = pool.run(server, &format!("mkdir /mnt/v; {mount} && cat /mnt/v/* | sort -u"))?;
        ensure!(read == format!("{server}\n"), "server {server} has read {read:?}");
    }
    Ok(())
}
