//! Runs GlusterFS's own test scripts, unmodified, with its client on its servers and on Lockstep's.
//!
//! The scripts are not part of this project. `--source` names GlusterFS's source tree.

mod tap;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};

use crate::container::Container;
use crate::lockstep;
use crate::scenario::{self, Need, Scenario, Selection};
use crate::uml::Segment;

use tap::Outcome;

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Personality("glusterd"),
    Need::Program("glusterd"),
    Need::Program("glusterfs"),
    Need::Program("unshare"),
    Need::Program("ip"),
    Need::Program("mkfs.ext4"),
    Need::Program("killall"),
    Need::Program("getfattr"),
];

/// The reason reported for skipping GlusterFS's own test scripts when `--source` names no GlusterFS source
/// tree.
const NO_SOURCE: &[Need] = &[Need::Absent(
    "no source tree of GlusterFS: `git clone --depth 1 --branch v10.3 https://github.com/gluster/glusterfs DIR`, then `--source DIR`",
)];

/// The time limit for running one of GlusterFS's own test scripts.
const TIMEOUT: Duration = Duration::from_secs(400);

/// The time that a GlusterFS test script gets beyond its own limit, for setting up and tearing down its
/// server.
const MARGIN: Duration = Duration::from_secs(60);

macro_rules! scripts {
    ($($name:literal)*) => {
        &[$(Scenario {
            name: $name,
            quick: false,
            needs: NEEDS,
            run: |stage: &mut Stage| stage.compare($name),
        }),*]
    };
}

/// Those of GlusterFS's own test scripts that are run against Lockstep. They need only the CLI, mounts and a
/// shell, and test only features that Lockstep has.
const SCRIPTS: &[Scenario<Stage>] = scripts![
    "basic/acl/acl-inherit.t" "basic/afr/add-brick-self-heal.t" "basic/afr/afr-up.t" "basic/afr/arbiter-cli.t"
    "basic/afr/arbiter.t" "basic/afr/gfid-self-heal.t" "basic/afr/heal-info.t" "basic/afr/metadata-self-heal.t"
    "basic/afr/quorum.t" "basic/afr/replace-brick-self-heal.t" "basic/afr/split-brain-resolution.t"
    "basic/afr/split-brain-heal-info.t" "basic/afr/split-brain-healing.t"
    "basic/afr/gfid-mismatch-resolution-with-cli.t" "basic/afr/gfid-mismatch-resolution-with-fav-child-policy.t"
    "basic/afr/self-heald.t" "basic/afr/data-self-heal.t" "basic/afr/entry-self-heal.t"
    "basic/ctime/ctime-noatime.t" "basic/ctime/ctime-utimesat.t" "basic/distribute/brick-down.t"
    "basic/distribute/dht_seek_test.t" "basic/fuse/active-io-graph-switch.t" "basic/gfid-access.t"
    "basic/glusterd/arbiter-volume-probe.t" "basic/hardlink-limit.t" "basic/md-cache/bug-1317785.t"
    "basic/quick-read-with-upcall.t" "basic/rpc-coverage.t" "bugs/cli/bug-1030580.t" "bugs/cli/bug-1047416.t"
    "bugs/cli/bug-977246.t" "bugs/core/bug-949242.t" "bugs/distribute/bug-862967.t" "bugs/distribute/bug-912564.t"
    "bugs/fuse/bug-963678.t" "bugs/fuse/bug-985074.t" "bugs/glusterd/859927/repl.t"
    "bugs/glusterd/mgmt-handshake-and-volume-sync-post-glusterd-restart.t"
    "bugs/glusterd/optimized-basic-testcases-in-cluster.t" "bugs/glusterd/replace-brick-operations.t"
    "bugs/glusterd/validating-server-quorum.t" "bugs/md-cache/bug-1211863.t"
    "bugs/posix/bug-1040275-brick-uid-reset-on-volume-restart.t" "bugs/protocol/bug-1433815-auth-allow.t"
    "bugs/read-only/bug-1134822-read-only-default-in-graph.t" "bugs/replicate/bug-880898.t"
    "bugs/shard/bug-1251824.t" "features/flock_interrupt.t" "features/readdir-ahead.t" "features/worm.t"
    "gfid2path/get-gfid-to-path.t" "line-coverage/cli-volume-top-profile-coverage.t" "performance/open-behind.t"
    "performance/quick-read.t"
];

/// Runs the selected test scripts from GlusterFS's source tree, and returns whether none failed.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let source = selection.source.as_ref().filter(|source| source.join("tests/include.rc").is_file());
    let Some(source) = source else {
        let skipped: Vec<Scenario<Stage>> =
            SCRIPTS.iter().map(|script| Scenario { needs: NO_SOURCE, ..*script }).collect();
        return scenario::run(&skipped, selection, || bail!("no source tree"));
    };
    if selection.list || !rustix::process::geteuid().is_root() {
        return scenario::run(SCRIPTS, selection, || bail!("not root"));
    }
    // The namespaces ensure that all servers die with this process.
    let _segment = Segment::enter()?;
    let source = fs::canonicalize(source)?;
    let directory = std::env::temp_dir().join("lockstep-gluster-tests");
    scenario::run(SCRIPTS, selection, || Ok(Stage { source, directory, rows: Vec::new() }))
}

/// The context of the suite that runs GlusterFS's own test scripts: GlusterFS's source tree and the results
/// so far.
struct Stage {
    source: PathBuf,
    /// The directory that keeps the transcript and logs of each failed test script.
    directory: PathBuf,
    rows: Vec<[String; 4]>,
}

impl Stage {
    fn compare(&mut self, script: &str) -> anyhow::Result<()> {
        let (original, ours) = std::thread::scope(|scope| {
            let original = scope.spawn(|| self.run_script(script, "original", ""));
            let ours = self.run_script(script, "ours", &lockstep::path().display().to_string());
            (original.join().expect("no panic"), ours)
        });
        let (original, ours) = (original?, ours?);
        let fault = ours.fault.clone().unwrap_or_default();
        self.rows.push([script.to_owned(), original.to_string(), ours.to_string(), fault]);
        if let Some(fault) = original.fault {
            bail!("it fails on the original's servers here: {fault}");
        }
        match ours.fault {
            None => Ok(()),
            Some(fault) => bail!("{fault}\nsee {}", self.directory.join(script).display()),
        }
    }

    /// Runs one of GlusterFS's test scripts in a new container. `program` is the Lockstep executable that
    /// provides the servers, or empty for GlusterFS's own servers.
    fn run_script(&self, script: &str, label: &str, program: &str) -> anyhow::Result<Outcome> {
        let run_dir = self.directory.join(script).join(label);
        if run_dir.exists() {
            fs::remove_dir_all(&run_dir)?;
        }
        let logs = run_dir.join("logs");
        fs::create_dir_all(&logs)?;
        let text = |path: &Path| path.display().to_string();
        let server = Container::start(
            include_str!("gluster_tests/stage.sh"),
            &[&text(&self.source), &text(&logs), program],
        )?;
        let command =
            format!("cd /run/tree; exec timeout -k 5 {} bash tests/{script} 2>&1", TIMEOUT.as_secs());
        let bricks = ("B0", "/mnt/disk/backends".to_owned());
        let finished = server.finish(&command, TIMEOUT + MARGIN, &[bricks])?;
        let outcome = Outcome::read(&finished.stdout, finished.status);
        let transcript = run_dir.join("transcript");
        fs::write(&transcript, finished.stdout).with_context(|| text(&transcript))?;
        drop(server);
        if outcome.fault.is_none() {
            fs::remove_dir_all(&run_dir)?;
        }
        Ok(outcome)
    }
}

/// Prints the results as a table in the format of docs/compatibility.md.
impl Drop for Stage {
    fn drop(&mut self) {
        println!("\n| script | on the original | on ours | first that fails |\n|---|---|---|---|");
        for [script, original, ours, fault] in &self.rows {
            println!("| `{script}` | {original} | {ours} | {fault} |");
        }
        println!();
    }
}
