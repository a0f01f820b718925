//! Helpers that run programs, query daemons and retry.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use control::Client;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// How long a daemon may take to reply, start or exit.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two checks of a condition.
pub const POLL: Duration = Duration::from_millis(100);

/// Fails unless this process is root, which alone sees and may signal the daemons.
pub fn require_root() -> anyhow::Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "this needs root: run it with sudo");
    Ok(())
}

/// Whether systemd is the init system (sd_booted(3)).
pub fn has_systemd() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Runs a program and returns its trimmed standard output. If it fails, the error carries its standard error.
pub fn output(program: &str, args: &[&str]) -> anyhow::Result<String> {
    let finished =
        Command::new(program).args(args).output().with_context(|| format!("cannot run {program}"))?;
    if !finished.status.success() {
        let stderr = String::from_utf8_lossy(&finished.stderr);
        ensure!(!stderr.trim().is_empty(), "`{program} {}` failed: {}", args.join(" "), finished.status);
        anyhow::bail!("{}", stderr.trim());
    }
    Ok(String::from_utf8_lossy(&finished.stdout).trim().to_owned())
}

/// The path `.NAME.SUFFIX` beside `path`.
pub fn hidden(path: &Path, suffix: &str) -> PathBuf {
    path.with_file_name(format!(".{}.{suffix}", path.file_name().unwrap_or_default().display()))
}

/// Whether `path` exists, if only as a dangling link.
pub fn is_present(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

pub fn remove_if_present(path: &Path) -> anyhow::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| path.display().to_string()),
    }
}

/// Gives new files the SELinux labels of their paths. With that of its directory, systemd refuses to start a unit.
pub fn relabel<'a>(paths: impl Iterator<Item = &'a PathBuf>) -> anyhow::Result<()> {
    let paths = Vec::from_iter(paths.filter_map(|path| path.to_str()));
    if !paths.is_empty() && Path::new("/sys/fs/selinux/enforce").exists() {
        output("restorecon", &paths)?;
    }
    Ok(())
}

/// Runs systemctl(1) and returns its output.
pub fn systemctl(args: &[&str]) -> anyhow::Result<String> {
    output("systemctl", args)
}

/// Sends one request to a control socket and returns the reply.
pub fn call<R: DeserializeOwned>(socket: &Path, request: &impl Serialize) -> anyhow::Result<R> {
    let mut client = Client::connect(socket, TIMEOUT)?;
    client.set_answer_timeout(Some(TIMEOUT))?;
    Ok(client.call(request)?)
}

/// Repeats `attempt` until it succeeds; after [`TIMEOUT`] returns its last error.
pub fn retry<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(POLL),
            outcome => return outcome,
        }
    }
}
