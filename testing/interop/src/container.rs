//! Lightweight servers on the host's kernel, each with its own UTS, network, mount and pid namespaces.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::subprocess::{self, Finished};

/// A lightweight test server that consists of its own UTS, network, mount and pid namespaces. Dropping it
/// kills all its processes, like a power cut except that the page cache survives.
pub struct Container {
    /// The `unshare` process. Killing it kills the container's init.
    unshare: Child,
    /// The pid of the container's init, as seen from outside.
    init: u32,
}

impl Container {
    /// Starts a container. Its init runs the shell script `setup` with `arguments` as `$1` and so on, and
    /// then reaps orphans.
    pub fn start(setup: &str, arguments: &[&str]) -> anyhow::Result<Self> {
        // The new shell takes `setup` off init's command line, where a search of the process list would find it.
        let first = format!(
            "set -e\n{setup}\necho ready\nexec bash -c 'while :; do sleep 86400 & wait $!; done' >&-"
        );
        let mut unshare = Command::new("unshare")
            .args(["--net", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"])
            .args(["--propagation", "private", "bash", "-c", &first, "init"])
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot run `unshare`")?;
        let mut first_line = String::new();
        if let Some(stdout) = unshare.stdout.take() {
            BufReader::new(stdout).read_line(&mut first_line)?;
        }
        let init = subprocess::child_of(unshare.id()).unwrap_or_default();
        let container = Self { unshare, init };
        ensure!(first_line.trim() == "ready" && init != 0, "the container {arguments:?} did not start");
        Ok(container)
    }

    /// The pid of the container's init, as seen from outside.
    pub fn init(&self) -> u32 {
        self.init
    }

    /// Translates a path inside the container to one that this process can open.
    pub fn path(&self, inside: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{inside}", self.init))
    }

    /// Kills all processes, and returns once they have exited.
    pub fn kill(&self) -> anyhow::Result<()> {
        subprocess::kill_namespace(&self.unshare)
    }

    /// Runs a shell script in the container and waits for it. /run/bin comes first in its `PATH`.
    pub fn finish(
        &self,
        script: &str,
        limit: Duration,
        environment: &[(&str, String)],
    ) -> anyhow::Result<Finished> {
        let mut command = Command::new("nsenter");
        command
            .args([
                "--target",
                &self.init.to_string(),
                "--net",
                "--mount",
                "--uts",
                "--pid",
                "sh",
                "-c",
                script,
            ])
            .env("PATH", "/run/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .env("LC_ALL", "C")
            .envs(environment.iter().map(|(key, value)| (key, value)));
        subprocess::finish(&mut command, limit).with_context(|| format!("in a container: {script}"))
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // Killing `unshare` kills init, and with it every process in the pid namespace.
        let _ = self.unshare.kill();
        let _ = self.unshare.wait();
    }
}
