//! Scripts that run in the background on a node, and waiting for conditions.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};

use super::node::{Node, PATIENCE};

/// How long a job is watched to show that it is blocked.
const BLOCKED_TIME: Duration = Duration::from_secs(2);

/// Polls `condition` every `interval` until it holds. `what` completes the message "waited in vain for".
pub fn wait_for(
    what: &str,
    interval: Duration,
    mut condition: impl FnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    while !condition()? {
        ensure!(begun.elapsed() < PATIENCE, "waited {} s in vain for {what}", PATIENCE.as_secs());
        std::thread::sleep(interval);
    }
    Ok(())
}

/// The interval for conditions that cost a node nothing, and for those that run a script on it.
pub const OFTEN: Duration = Duration::from_millis(20);
pub const SELDOM: Duration = Duration::from_millis(500);

/// A script that runs in its own session on a node. Its output goes to a file among the node's logs.
pub struct Job {
    node: Arc<Node>,
    /// The stem of the job's files in the node's shelf. The script knows their common prefix as `$job`.
    name: String,
    script: String,
}

impl Job {
    /// Starts `script` with `set -e`.
    pub fn start(node: &Arc<Node>, script: &str) -> anyhow::Result<Self> {
        static JOBS: AtomicU32 = AtomicU32::new(1);
        let name = format!("job-{}", JOBS.fetch_add(1, Ordering::Relaxed));
        node.run(&format!(
            "export top disk shelf name table interop job=$shelf/{name}\ncat >$job.sh <<'END'\n{script}\nEND\n\
             {{ set +e; setsid sh -ec 'echo $$ >$job.pid; . $job.sh'; echo $? >$job.status; }} >$job.out 2>$job.err </dev/null &"
        ))?;
        Ok(Self { node: Arc::clone(node), name, script: script.to_owned() })
    }

    /// The host's path of the file that the script knows as `$job.EXTENSION`.
    pub fn file(&self, extension: &str) -> PathBuf {
        self.node.shelf().join(format!("{}.{extension}", self.name))
    }

    fn read(&self, extension: &str) -> String {
        fs::read_to_string(self.file(extension)).unwrap_or_default()
    }

    /// What the script has printed so far.
    pub fn output(&self) -> String {
        self.read("out")
    }

    fn status(&self) -> Option<i32> {
        self.read("status").strip_suffix('\n')?.parse().ok()
    }

    /// Fails if the script has ended, or its node has lost power.
    pub fn ensure_running(&self) -> anyhow::Result<()> {
        ensure!(self.node.is_on(), "{} lost power during: {}", self.node, self.script);
        match self.status() {
            None => Ok(()),
            Some(status) => bail!("{}: status {status} of: {}\n{}", self.node, self.script, self.read("err")),
        }
    }

    /// Waits until the script has printed `text`.
    pub fn await_output(&self, text: &str) -> anyhow::Result<()> {
        wait_for(&format!("`{text}` on {} from: {}", self.node, self.script), OFTEN, || {
            let running = self.ensure_running();
            if self.output().contains(text) { Ok(true) } else { running.map(|()| false) }
        })
    }

    /// Checks for a while that the script neither ends nor prints `text`.
    pub fn ensure_blocked_before(&self, text: &str) -> anyhow::Result<()> {
        std::thread::sleep(BLOCKED_TIME);
        ensure!(!self.output().contains(text), "{} was not blocked in: {}", self.node, self.script);
        self.ensure_running()
    }

    /// Waits until the script has ended with status 0, and returns its output.
    pub fn wait(&self) -> anyhow::Result<String> {
        wait_for(&format!("{} to finish: {}", self.node, self.script), OFTEN, || {
            Ok(self.status().is_some() || !self.node.is_on())
        })?;
        if self.status() != Some(0) {
            self.ensure_running()?;
        }
        Ok(self.output())
    }

    /// Kills the script with its children, and waits until they have closed their files.
    pub fn kill(self) -> anyhow::Result<()> {
        self.ensure_running()?;
        self.node.run(&format!(
            "read pid <$shelf/{}.pid; kill -KILL -$pid\nwhile ps -o stat= -s $pid | grep -qv Z; do sleep 0.05; done",
            self.name
        ))?;
        Ok(())
    }
}
