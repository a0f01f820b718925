//! Runs the scripts in `hooks/1/EVENT/pre` and `post` on each server that applies a change, with GlusterFS's arguments.
//!
//! A `pre` script runs before this server changes its files and processes, but cannot prevent the change. `post` scripts
//! run afterwards in the background, one at a time.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use gluster_api::VolumeState;
use gluster_api::rebalance::RemovalStep;
use gluster_engine::pool::{Change, Pool};
use rustix::process::{Pid, Signal};
use threads::Instant;

use super::bounded_queue::BoundedQueue;
use super::detached::spawn_detached;

const EVENTS: [&str; 8] = ["create", "start", "stop", "delete", "add-brick", "remove-brick", "set", "reset"];

/// How long a `pre` script may hold up this server's bricks.
const PRE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a `post` script may hold up the later ones.
const POST_TIMEOUT: Duration = Duration::from_secs(600);

/// The most events whose `post` scripts wait to run.
const QUEUED_MAX: usize = 1024;

const POLL: Duration = Duration::from_millis(5);

/// Scripts of GlusterFS's packages that are not run. They set up features that Lockstep lacks or provides itself, and
/// some act unasked: one exports every volume through Samba.
const SKIPPED: [&str; 10] = [
    "S10selinux-del-fcontext",
    "S10selinux-label-brick",
    "S28Quota-enable-root-xattr-heal",
    "S30samba-set",
    "S30samba-start",
    "S30samba-stop",
    "S31ganesha-start",
    "S32gluster_enable_shared_storage",
    "S56glusterd-geo-rep-create-post",
    "S57glusterfind-delete-post",
];

/// One change, as hook scripts see it.
#[derive(Debug, Eq, PartialEq)]
pub struct Event {
    name: &'static str,
    arguments: Vec<String>,
}

pub struct Hooks {
    /// `glusterd`'s working directory.
    directory: PathBuf,
    queue: BoundedQueue<Event>,
}

impl Hooks {
    /// Creates the scripts' directories below the working `directory`, and starts the thread for `post` scripts.
    ///
    /// # Errors
    /// If a directory or the thread cannot be created.
    pub fn start(directory: &Path) -> io::Result<Self> {
        for event in EVENTS {
            ["pre", "post"]
                .iter()
                .try_for_each(|stage| fs::create_dir_all(scripts_in(directory, event, stage)))?;
        }
        let (queue, events) = BoundedQueue::new(QUEUED_MAX);
        let own = directory.to_owned();
        let work = move || events.for_each(|event| run_all(&own, &event, "post", POST_TIMEOUT));
        threads::spawn_named("hooks", work)?;
        Ok(Self { directory: directory.to_owned(), queue })
    }

    /// Runs the `pre` scripts of the `changes` that follow `before`. Returns the events for [`Self::after`].
    pub fn before(&self, before: &Pool, changes: &[Change]) -> Vec<Event> {
        let events = events(before, changes, &self.directory);
        events.iter().for_each(|event| run_all(&self.directory, event, "pre", PRE_TIMEOUT));
        events
    }

    /// Queues the `post` scripts.
    pub fn after(&self, events: Vec<Event>) {
        for event in events {
            let name = event.name;
            if self.queue.push(event).is_err() {
                tracing::error!("the post hooks of {name} are not run: too many are waiting");
            }
        }
    }
}

fn scripts_in(directory: &Path, event: &str, stage: &str) -> PathBuf {
    directory.join("hooks/1").join(event).join(stage)
}

fn events(before: &Pool, changes: &[Change], directory: &Path) -> Vec<Event> {
    let mut pool = before.clone();
    let workdir = format!("--gd-workdir={}", directory.display());
    let operation =
        |name: &str| vec!["--version=1".to_owned(), format!("--volume-op={name}"), workdir.clone()];
    let mut event = |change: &Change| -> Option<Event> {
        pool.apply(change).ok()?;
        let started = pool.volumes.iter().filter(|volume| volume.state == VolumeState::Started).count();
        let answer = |is_so: bool| if is_so { "yes" } else { "no" };
        let (name, volume, more): (&str, &str, Vec<String>) = match change {
            Change::Create(new) => ("create", &new.name, Vec::new()),
            Change::Delete { volume } => ("delete", volume, Vec::new()),
            Change::Start { volume, .. } => (
                "start",
                volume,
                [vec![format!("--first={}", answer(started == 1))], operation("start")].concat(),
            ),
            Change::Stop { volume, .. } => ("stop", volume, vec![format!("--last={}", answer(started == 0))]),
            Change::AddBricks { volume, .. } => ("add-brick", volume, operation("add-brick")),
            Change::RemoveBricks { volume, step, .. } if *step != RemovalStep::Status => {
                ("remove-brick", volume, Vec::new())
            }
            Change::Set { volume, options } => {
                let pairs = options.iter().map(|(key, value)| format!("{key}={value}"));
                (
                    "set",
                    volume,
                    std::iter::once("-o".to_owned()).chain(pairs).chain([workdir.clone()]).collect(),
                )
            }
            Change::Reset { volume, .. } => ("reset", volume, operation("reset")),
            _ => return None,
        };
        Some(Event { name, arguments: std::iter::once(format!("--volname={volume}")).chain(more).collect() })
    };
    changes.iter().filter_map(&mut event).collect()
}

fn is_enabled(name: &str) -> bool {
    let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
    let is_leftover = ["rpmsave", "rpmnew"].contains(&extension) || extension.starts_with("dpkg-");
    name.starts_with('S') && !is_leftover && !SKIPPED.contains(&stem)
}

fn run_all(directory: &Path, event: &Event, stage: &str, timeout: Duration) {
    let entries = fs::read_dir(scripts_in(directory, event.name, stage)).into_iter().flatten().flatten();
    let enabled = entries.filter(|entry| is_enabled(&entry.file_name().to_string_lossy()));
    let mut scripts: Vec<PathBuf> = enabled.map(|entry| entry.path()).collect();
    scripts.sort();
    for script in scripts {
        let line = format!("{} {}", script.display(), event.arguments.join(" "));
        match check_owners(&script, directory).and_then(|()| run(&script, &event.arguments, timeout)) {
            Ok(status) if status.success() => tracing::info!("ran the hook {line}"),
            Ok(status) => tracing::warn!("the hook {line} failed with {status}"),
            Err(error) => tracing::error!("cannot run the hook {line}: {error}"),
        }
    }
}

/// Refuses a script that another user could have written, judging by it and its directories up to `top`.
fn check_owners(script: &Path, top: &Path) -> io::Result<()> {
    script.ancestors().take_while(|path| path.starts_with(top)).try_for_each(|path| {
        let metadata = fs::metadata(path)?;
        let is_shared = metadata.mode() & 0o002 != 0 || metadata.mode() & 0o020 != 0 && metadata.gid() != 0;
        if is_shared || !control::is_own_user(metadata.uid()) {
            return Err(io::Error::other(format!("another user can change {}", path.display())));
        }
        Ok(())
    })
}

fn run(script: &Path, arguments: &[String], timeout: Duration) -> io::Result<ExitStatus> {
    let mut command = Command::new(script);
    command.args(arguments).current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = spawn_detached(&mut command)?;
    let until = Instant::now() + timeout;
    while Instant::now() < until {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        threads::sleep(POLL);
    }
    let _ = rustix::process::kill_process_group(Pid::from_child(&child), Signal::KILL);
    // A script that hangs on a dead mount may outlast the signal.
    super::detached::reap(child, format!("hook {}", script.display()));
    Err(io::Error::other(format!("it was killed after {timeout:?}")))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn write_script(path: &Path, body: &str, mode: u32) {
        fs::write(path, format!("#!/bin/sh\n{body}\n")).expect("a script");
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("its mode");
    }

    #[test]
    fn enabled_scripts_run_in_order_for_accepted_changes() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let directory = temporary.path();
        let output = temporary.path().join("output");
        let hooks = Hooks::start(directory).expect("the hooks");
        let scripts = [
            ("S2", 0o755),
            ("S1", 0o755),
            ("K1", 0o755),
            ("S3.rpmnew", 0o755),
            ("S30samba-set.sh", 0o755),
            ("S4", 0o757),
        ];
        for (name, mode) in scripts {
            let body = format!("echo {name} \"$@\" >>{}; false", output.display());
            write_script(&scripts_in(directory, "set", "pre").join(name), &body, mode);
        }
        let set = |volume: &str| Change::Set {
            volume: volume.into(),
            options: vec![("cluster.server-quorum-ratio".into(), "60".into())],
        };
        assert_eq!(hooks.before(&Pool::default(), &[set("missing"), set("all")]).len(), 1);
        let arguments =
            format!("--volname=all -o cluster.server-quorum-ratio=60 --gd-workdir={}", directory.display());
        assert_eq!(fs::read_to_string(output).expect("output"), format!("S1 {arguments}\nS2 {arguments}\n"));
    }

    #[test]
    fn a_script_that_hangs_is_killed() {
        let error =
            run(Path::new("/bin/sleep"), &["60".into()], Duration::from_millis(20)).expect_err("a timeout");
        assert!(error.to_string().contains("killed"), "{error}");
    }
}
