//! `lockstep hooks`: runs programs on events. It is a process of its own, so no hook can delay a daemon.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::{CommandFactory, Parser};
use observe::{Daemon, Endpoint, Event};
use os::atomic_file::{self, DEFAULT_MODE, Durability};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{MemfdFlags, Mode, memfd_create};
use rustix::process::{Pid, PidfdFlags, Signal, geteuid, kill_process_group, pidfd_open};

use crate::command::seconds;
use crate::events::json;

/// Run the programs in /etc/lockstep/hooks.d on every event
///
/// Hooks run one at a time, in the order of their names. Each gets the event as JSON on standard input, and in
/// LOCKSTEP_EVENT, LOCKSTEP_SEVERITY, LOCKSTEP_KIND, LOCKSTEP_NAME, LOCKSTEP_MESSAGE, LOCKSTEP_CODE and LOCKSTEP_ITEM.
/// A hook that another user could replace is refused. lockstep-hooks.service runs this command.
#[derive(Parser)]
#[command(name = "lockstep hooks")]
struct Arguments {
    /// The directory with the hooks; it is read again for each event
    #[arg(long, value_name = "DIR", default_value = "/etc/lockstep/hooks.d")]
    directory: PathBuf,
    /// Kill a hook and its process group after this long
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
    timeout: Duration,
}

/// The clap definition of `lockstep hooks`, from which the manual page and shell completions are generated.
pub fn command_line() -> clap::Command {
    Arguments::command()
}

/// Runs `lockstep hooks`, which runs the hook programs on each event and returns only after an error.
pub fn hooks(args: Vec<OsString>) -> ExitCode {
    let Err(error) = serve(&cli::parse(args, 2));
    eprintln!("lockstep hooks: {error}");
    ExitCode::FAILURE
}

/// Why `lockstep hooks` cannot go on, or why one hook failed.
#[derive(Debug)]
enum HooksError {
    /// The log could not be started.
    Log(Box<dyn std::error::Error>),
    /// Accessing or running the file at `path` failed.
    File { path: PathBuf, source: io::Error },
    /// Another `lockstep hooks` holds the file `lock`.
    AlreadyRunning { lock: PathBuf },
    /// No more events can arrive from the daemons.
    EventsEnded,
}

impl fmt::Display for HooksError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(error) => error.fmt(f),
            Self::File { path, source } => write!(f, "{}: {source}", path.display()),
            Self::AlreadyRunning { lock } => {
                write!(f, "it is already running ({} is locked)", lock.display())
            }
            Self::EventsEnded => f.write_str("the stream of events has ended"),
        }
    }
}

impl std::error::Error for HooksError {}

/// Returns a function that attributes an I/O error to the file at `path`.
fn at(path: &Path) -> impl Fn(io::Error) -> HooksError {
    move |source| HooksError::File { path: path.to_owned(), source }
}

fn serve(arguments: &Arguments) -> Result<Infallible, HooksError> {
    logging::Log::new("lockstep-hooks").start().map_err(|error| HooksError::Log(error.into()))?;
    let run = control::run_directory();
    let lock = run.join("hooks.lock");
    let cursor = run.join("hooks.json");
    control::create_socket_directory(&run).map_err(at(&run))?;
    let only_one = File::options().create(true).append(true).mode(0o600).open(&lock).map_err(at(&lock))?;
    only_one.try_lock().map_err(|_| HooksError::AlreadyRunning { lock })?;
    let saved: Option<Vec<_>> = fs::read(&cursor).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let mut seen = BTreeMap::from_iter(saved.unwrap_or_default());
    let events = observe::resume(seen.clone()).map_err(at(&Endpoint::root()))?;
    loop {
        let event = events.recv().map_err(|_| HooksError::EventsEnded)?;
        let mut failures = dispatch(arguments, &event);
        seen.extend(event.sequence.map(|sequence| (event.daemon, sequence)));
        failures.extend(save(&cursor, &mut seen).map_err(at(&cursor)).err());
        failures.iter().for_each(|failure| tracing::warn!("{failure}"));
    }
}

/// Saves in the file `cursor` how far each running daemon's events have been handled, so that a restart of
/// `lockstep hooks` neither repeats nor skips events.
fn save(cursor: &Path, seen: &mut BTreeMap<Daemon, u64>) -> io::Result<()> {
    let running = Endpoint::list()?;
    seen.retain(|daemon, _| running.iter().any(|endpoint| endpoint.daemon == *daemon));
    atomic_file::replace(
        cursor,
        &serde_json::to_vec(&Vec::from_iter(seen))?,
        DEFAULT_MODE,
        Durability::Unsynced,
    )
}

/// Runs all hooks for one event, and returns their failures.
fn dispatch(arguments: &Arguments, event: &Event) -> Vec<HooksError> {
    let mut hooks: Vec<PathBuf> = match fs::read_dir(&arguments.directory) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).filter(|path| is_hook(path)).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return vec![at(&arguments.directory)(error)],
    };
    hooks.sort();
    let run_trusted = |hook| {
        // A user who can write to the directory could link to any of root's programs.
        trusted(&arguments.directory)?;
        run(&trusted(hook)?, event, arguments.timeout)
    };
    hooks.iter().filter_map(|hook| run_trusted(hook).map_err(at(hook)).err()).collect()
}

/// Whether `path` is an executable file, and not a leftover of an editor or package manager.
fn is_hook(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_leftover = name.starts_with(['.', '#']) || name.ends_with('~') || name.contains(".dpkg-");
    !is_leftover && path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0)
}

/// Canonicalizes `path`, and fails if a user other than root or this one could replace the file.
fn trusted(path: &Path) -> io::Result<PathBuf> {
    let real = path.canonicalize()?;
    for part in real.ancestors() {
        let file = part.symlink_metadata()?;
        let mode = Mode::from_raw_mode(file.mode());
        let is_sticky_parent = part != real && mode.contains(Mode::SVTX);
        let fault = if file.uid() != 0 && file.uid() != geteuid().as_raw() {
            "belongs to another user (chown root)"
        } else if mode.intersects(Mode::WGRP | Mode::WOTH) && !is_sticky_parent {
            "is writable by others (chmod go-w)"
        } else {
            continue;
        };
        return Err(io::Error::other(format!("not run: {} {fault}", part.display())));
    }
    Ok(real)
}

fn run(hook: &Path, event: &Event, timeout: Duration) -> io::Result<()> {
    // Unlike a pipe, a file cannot block us when the hook does not read it.
    let mut input = File::from(memfd_create("event", MemfdFlags::CLOEXEC)?);
    writeln!(input, "{}", json(event))?;
    input.rewind()?;
    let (code, item) =
        event.condition.as_ref().map_or(("", ""), |condition| (&condition.code, &condition.item));
    let variables = [
        ("LOCKSTEP_EVENT", &*event.event.to_string()),
        ("LOCKSTEP_SEVERITY", &event.severity.to_string()),
        ("LOCKSTEP_KIND", &event.kind.to_string()),
        ("LOCKSTEP_NAME", &event.name),
        ("LOCKSTEP_MESSAGE", &observe::text::printable(&event.message)),
        ("LOCKSTEP_CODE", code),
        ("LOCKSTEP_ITEM", item),
    ];
    let limit = timeout.try_into().map_err(io::Error::other)?;
    let mut child =
        Command::new(hook).envs(variables).current_dir("/").stdin(input).process_group(0).spawn()?;
    let pid = Pid::from_child(&child);
    let ended = pidfd_open(pid, PidfdFlags::empty())
        .and_then(|fd| poll(&mut [PollFd::new(&fd, PollFlags::IN)], Some(&limit)));
    if ended != Ok(1) {
        let killed = kill_process_group(pid, Signal::KILL);
        // Reap it in the background: a hook that is stuck on a hung mount may not die for a long time.
        std::thread::spawn(move || child.wait());
        ended.and(killed)?;
        return Err(io::Error::other(format!("killed after {timeout:?}")));
    }
    let status = child.wait()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn hooks_that_hang_fail_or_are_unsafe_do_not_stop_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let chmod = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
        let log = "echo ${0##*/} $LOCKSTEP_EVENT $LOCKSTEP_NAME >> ${0%/*}/log";
        for (name, mode, script) in [
            ("1-hangs", 0o755, "sleep 600"),
            ("2-fails", 0o755, "exit 7"),
            ("3-unsafe", 0o775, log),
            ("4-disabled", 0o644, log),
            ("5-good.sh", 0o755, log),
            ("5-good.sh~", 0o755, log),
        ] {
            fs::write(directory.path().join(name), format!("#!/bin/sh\n{script}\n")).unwrap();
            chmod(&directory.path().join(name), mode);
        }
        let documented = include_str!("../../../../docs/events.md").split("```json").nth(1).unwrap();
        let event = serde_json::from_str(documented.split("```").next().unwrap()).unwrap();
        let arguments = Arguments { directory: directory.path().into(), timeout: Duration::from_secs(2) };
        chmod(directory.path(), 0o755);
        let failures: Vec<String> = dispatch(&arguments, &event).iter().map(ToString::to_string).collect();
        let failures = failures.join("\n").replace(&format!("{}/", directory.path().display()), "");
        assert_eq!(
            Vec::from_iter(failures.lines()),
            [
                "1-hangs: killed after 2s",
                "2-fails: exit status: 7",
                "3-unsafe: not run: 3-unsafe is writable by others (chmod go-w)"
            ]
        );
        chmod(directory.path(), 0o1777);
        assert_eq!(dispatch(&arguments, &event).len(), 4);
        assert_eq!(
            fs::read_to_string(directory.path().join("log")).unwrap(),
            "5-good.sh condition-raised r0/0\n"
        );
    }
}
