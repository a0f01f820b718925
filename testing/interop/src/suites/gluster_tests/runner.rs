//! Runs one of GlusterFS's test scripts on a disposable server.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use fixtures::container::Container;
use fixtures::subprocess;

use super::tap::Outcome;

/// The time limit of a script.
const TIMEOUT: Duration = Duration::from_secs(400);

/// The additional time in which a script that has reached its limit must clean up.
const MARGIN: Duration = Duration::from_secs(60);

/// The parts of GlusterFS that Lockstep replaces on the server.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum Replaced {
    Nothing,
    Servers,
    All,
}

impl Replaced {
    fn word(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Servers => "servers",
            Self::All => "all",
        }
    }
}

/// Runs scripts of one source tree, and keeps their transcripts.
pub struct Runner {
    source: PathBuf,
    directory: PathBuf,
    /// The first line of `glusterfs --version`.
    original_version: String,
}

impl Runner {
    /// Prepares to run the scripts of `source`. Transcripts, and the logs of failures, go below `directory`.
    pub fn new(source: &Path, directory: &Path) -> anyhow::Result<Self> {
        let version = subprocess::output(&mut subprocess::words("/usr/sbin/glusterfs --version"))?;
        Ok(Self {
            source: fs::canonicalize(source)?,
            directory: directory.to_owned(),
            original_version: version.lines().next().unwrap_or_default().to_owned(),
        })
    }

    /// Runs `script` on GlusterFS alone, unless this version has already passed the same text.
    pub fn run_on_original(&self, script: &str) -> anyhow::Result<Outcome> {
        let directory = self.run_directory(script, Replaced::Nothing);
        let text = fs::read(self.source.join("tests").join(script))?;
        let record = [self.original_version.as_bytes(), b"\n", &text].concat();
        if fs::read(directory.join("passed")).is_ok_and(|passed| passed == record) {
            return Ok(Outcome::read(&fs::read_to_string(directory.join("transcript"))?, Some(0)));
        }
        let outcome = self.run(script, Replaced::Nothing)?;
        if outcome.fault.is_none() {
            fs::write(directory.join("passed"), record)?;
        }
        Ok(outcome)
    }

    /// Runs `script` until its first failed check.
    pub fn run(&self, script: &str, replaced: Replaced) -> anyhow::Result<Outcome> {
        let directory = self.run_directory(script, replaced);
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        let logs = directory.join("logs");
        fs::create_dir_all(&logs)?;
        let text = |path: &Path| path.display().to_string();
        let server = Container::start(
            include_str!("stage.sh"),
            &[&text(&self.source), &text(&logs), &text(&fixtures::program()), replaced.word()],
        )?;
        // The output goes to a file, because a daemon that outlives the script would keep a pipe open.
        // Errors pass through a pipe all the same, because a script that writes to /dev/stderr would truncate the file.
        // A script that reads EXIT_EARLY itself takes it as a request to skip its last checks.
        let command = format!(
            "cd /source; grep -q EXIT_EARLY tests/{script} || export EXIT_EARLY=1
            exec >>/var/log/glusterfs/transcript 2>&1; mkfifo /run/errors; cat /run/errors &
            exec timeout -k 20 {} bash tests/{script} 2>/run/errors",
            TIMEOUT.as_secs()
        );
        // A script detaches every loop device whose file lies below a directory of this name, on any server.
        let bricks = ("B0", format!("/d/b{}", server.init()));
        let finished = server.finish(&command, TIMEOUT + MARGIN, &[bricks]);
        drop(server);
        let transcript = directory.join("transcript");
        fs::rename(logs.join("transcript"), &transcript).with_context(|| text(&transcript))?;
        let status = finished.ok().and_then(|finished| finished.status);
        let outcome = Outcome::read(&String::from_utf8_lossy(&fs::read(&transcript)?), status);
        if outcome.fault.is_none() {
            fs::remove_dir_all(&logs)?;
        }
        Ok(outcome)
    }

    fn run_directory(&self, script: &str, replaced: Replaced) -> PathBuf {
        self.directory.join(script).join(format!("{}-replaced", replaced.word()))
    }
}
