//! Runs external programs with a timeout.

use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};

/// The exit status and output of a program.
#[derive(Debug)]
pub struct Finished {
    /// The exit status, or `None` if a signal killed the program.
    pub status: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Whether the program is in `PATH`, /usr/sbin or /sbin.
pub fn is_installed(name: &str) -> bool {
    std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
        .chain(["/usr/sbin".into(), "/sbin".into()])
        .any(|directory| directory.join(name).is_file())
}

/// Runs a command and captures its output. Kills it and fails after `limit`.
pub fn finish(command: &mut Command, limit: Duration) -> anyhow::Result<Finished> {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("cannot run {command:?}"))?;
    let stdout = collect(child.stdout.take());
    let stderr = collect(child.stderr.take());
    let status = wait(&mut child, limit)?;
    let text = |thread: std::thread::JoinHandle<Vec<u8>>| {
        thread.join().map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    };
    let Some(status) = status else {
        bail!("{command:?} did not exit within {} s", limit.as_secs());
    };
    Ok(Finished { status: status.code(), stdout: text(stdout), stderr: text(stderr) })
}

/// Runs a command and returns its standard output. A nonzero status is an error that contains all output.
pub fn output(command: &mut Command) -> anyhow::Result<String> {
    const LIMIT: Duration = Duration::from_secs(60);
    let finished = finish(command, LIMIT)?;
    if finished.status != Some(0) {
        bail!("{command:?} exited with {:?}\n{}{}", finished.status, finished.stdout, finished.stderr);
    }
    Ok(finished.stdout)
}

/// Builds a command by splitting `line` at white space. There is no quoting.
pub fn words(line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words);
    command
}

/// The pid of a process's first child.
pub fn child_of(pid: u32) -> Option<u32> {
    let children = std::fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    children.split_whitespace().next()?.parse().ok()
}

/// Kills an `unshare --pid --kill-child`, and waits until every process in its namespace has exited.
pub fn kill_namespace(unshare: &Child) -> anyhow::Result<()> {
    const LIMIT: Duration = Duration::from_secs(60);
    let Some(init) = child_of(unshare.id()) else { return Ok(()) };
    kill_process(Pid::from_child(unshare), Signal::KILL)?;
    // The init of a namespace becomes a zombie only after all its other processes.
    let is_running =
        || std::fs::read_to_string(format!("/proc/{init}/stat")).is_ok_and(|stat| !stat.contains(") Z "));
    let started = Instant::now();
    while is_running() {
        ensure!(
            started.elapsed() < LIMIT,
            "processes of a killed namespace still run after {} s",
            LIMIT.as_secs()
        );
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}

fn collect(pipe: Option<impl Read + Send + 'static>) -> std::thread::JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut pipe) = pipe {
            // Keep the partial output of a killed program.
            let _ = pipe.read_to_end(&mut bytes);
        }
        bytes
    })
}

/// Waits for the child. Returns `None` if it had to be killed.
fn wait(child: &mut Child, limit: Duration) -> anyhow::Result<Option<std::process::ExitStatus>> {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if started.elapsed() > limit {
            child.kill()?;
            child.wait()?;
            return Ok(None);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}
