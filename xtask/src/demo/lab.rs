//! The demo's lab. Runs commands on the host and in servers, with a timeout and interruptible by Ctrl-C.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use parking_lot::Mutex;

use crate::demo::screen::Screen;
use crate::demo::story::Plot;
use crate::demo::tutorial::LOG;
use crate::process;

/// The timeout of each command, far above what any needs.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(60);

/// The demo prints a notice when it has waited longer than this.
const ANNOUNCE_AFTER: Duration = Duration::from_secs(1);

/// The interval between checks for an interrupt while a command runs.
const POLL: Duration = Duration::from_millis(100);

/// A lab that is dedicated to the demo.
pub struct Lab {
    name: String,
    lockstep: PathBuf,
    interrupted: Arc<AtomicBool>,
    /// The processes that `cargo xtask demo` has started in the background. They are killed when it removes
    /// its test lab.
    background: Mutex<Vec<Child>>,
}

impl Lab {
    /// Picks an unused lab name: `demo`, or `demo-PID` if that exists. From now on SIGINT, SIGTERM and SIGHUP
    /// abort commands instead of killing this process.
    pub fn with_unused_name(lockstep: PathBuf) -> anyhow::Result<Self> {
        let (_, labs) = process::output(Command::new(&lockstep).args(["lab", "ps"]))?;
        let taken = labs.lines().any(|line| line.split('|').nth(1).is_some_and(|lab| lab.trim() == "demo"));
        let name = if taken { format!("demo-{}", std::process::id()) } else { "demo".to_owned() };
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP]
        {
            signal_hook::flag::register(signal, Arc::clone(&interrupted)).context("catching signals")?;
        }
        Ok(Self { name, lockstep, interrupted, background: Mutex::default() })
    }

    /// Whether a signal has asked the demo to stop.
    pub fn is_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    /// Builds `lockstep WORDS…` for this lab, to run on the host.
    pub fn lockstep(&self, words: &[&str]) -> Command {
        let mut command = Command::new(&self.lockstep);
        command.args(words).env("LOCKSTEP_LAB", &self.name).stdin(Stdio::null());
        command
    }

    /// Starts `lockstep WORDS…` in the background until the lab is taken down.
    pub fn run_in_background(&self, words: &[&str]) -> anyhow::Result<()> {
        let mut command = self.lockstep(words);
        // A separate process group keeps Ctrl-C from the child: the demo must take the lab down first.
        command.stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let child = command.spawn().with_context(|| format!("cannot run `{}`", process::typed(&command)))?;
        self.background.lock().push(child);
        Ok(())
    }

    /// Builds a command that runs `line` in bash on the host, where `lockstep` and `nova` refer to this lab.
    pub fn shell(&self, line: &str) -> Command {
        let script =
            format!("lockstep() {{ command \"$0\" \"$@\"; }}; nova() {{ lockstep nova \"$@\"; }}\n{line}");
        let mut command = Command::new("bash");
        command
            .args(["-ec", &script])
            .arg(&self.lockstep)
            .env("LOCKSTEP_LAB", &self.name)
            .stdin(Stdio::null());
        command
    }

    /// Builds a command that runs `line` in bash in a server.
    pub fn ssh(&self, server: &str, line: &str) -> Command {
        // Quote the line, so that the /bin/sh of `nova ssh` passes it to bash unchanged.
        let quoted = line.replace('\'', r"'\''");
        self.lockstep(&["nova", "ssh", server, &format!("LC_ALL=C exec bash -c '{quoted}'")])
    }

    /// Runs a command to completion. Returns whether it succeeded, and its interleaved stdout and stderr.
    pub fn run(&self, command: Command) -> anyhow::Result<(bool, String)> {
        self.run_with(command, "")
    }

    /// Like [`Self::run`], with `input` on the command's stdin.
    pub fn run_with(&self, mut command: Command, input: &str) -> anyhow::Result<(bool, String)> {
        if !input.is_empty() {
            command.stdin(Stdio::piped());
        }
        let typed = process::typed(&command);
        let (mut from, to) = std::io::pipe().context("making a pipe")?;
        command.stdout(to.try_clone().context("making a pipe")?).stderr(to);
        let mut child = command.spawn().with_context(|| format!("cannot run `{typed}`"))?;
        // `command` holds the pipe's write ends, which would prevent end of file.
        drop(command);
        if let Some(mut stdin) = child.stdin.take() {
            let input = input.to_owned();
            // Ignore a failed write: the exit status tells whether the command worked.
            thread::spawn(move || std::io::Write::write_all(&mut stdin, input.as_bytes()));
        }
        let (sender, ended) = mpsc::channel();
        thread::spawn(move || {
            let mut output = Vec::new();
            let read = from.read_to_end(&mut output).map(|_| output);
            // After an interrupt the receiver is gone.
            let _ = sender.send(read);
        });
        let output = self.wait(&mut child, &ended, &typed)?.context("reading what it prints")?;
        let status = child.wait().with_context(|| format!("waiting for `{typed}`"))?;
        self.check_interrupt()?;
        Ok((status.success(), String::from_utf8_lossy(&output).into_owned()))
    }

    fn wait<T>(&self, child: &mut Child, ended: &mpsc::Receiver<T>, typed: &str) -> anyhow::Result<T> {
        let begun = Instant::now();
        loop {
            match ended.recv_timeout(POLL) {
                Ok(output) => return Ok(output),
                Err(RecvTimeoutError::Disconnected) => {
                    bail!("the thread that reads the output of `{typed}` panicked")
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            let too_long = begun.elapsed() > COMMAND_TIME_MAX;
            if too_long || self.is_interrupted() {
                // Do not wait, because the child may be blocked in the kernel.
                let _ = child.kill();
                self.check_interrupt()?;
                bail!("`{typed}` did not end within {} s", COMMAND_TIME_MAX.as_secs());
            }
        }
    }

    /// Waits, up to a timeout, for the host to write back dirty data such as a fresh build. Otherwise the
    /// sync(2) in fdisk would wait for it.
    pub fn settle_disk(&self, screen: &Screen) -> anyhow::Result<()> {
        let mut sync = Command::new("sync").spawn().context("cannot run `sync`")?;
        let begun = Instant::now();
        let mut is_announced = false;
        while sync.try_wait().context("waiting for `sync`")?.is_none() && begun.elapsed() < COMMAND_TIME_MAX {
            self.check_interrupt()?;
            if !is_announced && begun.elapsed() > ANNOUNCE_AFTER {
                screen.narrate("Waiting for the build to be written to disk (sync).");
                is_announced = true;
            }
            thread::sleep(POLL);
        }
        Ok(())
    }

    /// Fails if a signal, such as that of Ctrl-C, has asked `cargo xtask demo` to stop.
    pub fn check_interrupt(&self) -> anyhow::Result<()> {
        if self.is_interrupted() {
            bail!("interrupted");
        }
        Ok(())
    }

    /// Removes the lab and stops the background processes.
    pub fn take_down(&self, screen: &Screen) -> anyhow::Result<()> {
        let mut down = self.lockstep(&["lab", "down"]);
        // A second Ctrl-C must not interrupt the removal.
        down.process_group(0);
        if !process::succeeds(&mut down)? {
            bail!("the lab `{}` is still there: lockstep lab --lab {} down", self.name, self.name);
        }
        for mut child in self.background.lock().drain(..) {
            // The process may have exited with the lab.
            let _ = child.kill();
            child.wait().context("waiting for a background process")?;
        }
        screen.narrate("The lab is taken down.");
        Ok(())
    }

    /// Returns the commands that `cargo xtask demo` suggests to the user for exploring the test lab, if it
    /// leaves the lab running.
    pub fn how_to_look_around(&self, plot: Plot) -> String {
        let suggestions = match plot {
            Plot::Mirror | Plot::Gfs2 => [
                "lockstep nova ssh drbd0                   # a shell in it; drbd1 likewise",
                "lockstep nova ssh drbd0 lockstep proc drbd",
                "lockstep nova ssh drbd0 drbdadm status",
                &format!("lockstep nova ssh drbd0 {LOG}"),
            ]
            .join("\n  "),
            Plot::Gluster => [
                "lockstep nova ssh webHead0                # a shell in it; the volume is /webData",
                "lockstep nova ssh gluster-00 gluster volume status",
                "lockstep lab entry balancer               # which heads are in use",
                "lockstep lab forward 8080 balancer:80     # then browse http://127.0.0.1:8080",
            ]
            .join("\n  "),
        };
        let programs = self.lockstep.parent().unwrap_or(&self.lockstep).display();
        format!(
            "The lab `{}` is left up. To look around:\n\
             \x20 export LOCKSTEP_LAB={} PATH={programs}:$PATH\n\
             \x20 lockstep nova list\n\
             \x20 {suggestions}\n\
             \x20 lockstep lab fault --help                 # more to break\n\
             and to take it down:\n\
             \x20 lockstep lab down",
            self.name, self.name,
        )
    }
}
