//! Controls a running QEMU through its machine protocol, QMP.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde_json::{Value, json};

use super::patience::until;

const ANSWER_TIME_MAX: Duration = Duration::from_secs(120);

#[derive(Clone)]
pub struct Monitor {
    socket: PathBuf,
}

impl Monitor {
    pub fn new(socket: PathBuf) -> Self {
        Self { socket }
    }

    fn execute(&self, command: &str, arguments: Value) -> anyhow::Result<Value> {
        let mut stream = UnixStream::connect(&self.socket).context("QEMU does not run")?;
        stream.set_read_timeout(Some(ANSWER_TIME_MAX))?;
        writeln!(stream, "{}", json!({"execute": "qmp_capabilities"}))?;
        writeln!(stream, "{}", json!({"execute": command, "arguments": arguments, "id": 1}))?;
        for line in BufReader::new(stream).lines() {
            let mut message: Value = serde_json::from_str(&line?)?;
            if message["id"] == 1 {
                ensure!(message["error"].is_null(), "QEMU refuses `{command}`: {}", message["error"]);
                return Ok(message["return"].take());
            }
        }
        bail!("QEMU ended during `{command}`")
    }

    fn status(&self) -> anyhow::Result<Value> {
        Ok(self.execute("query-status", json!({}))?["status"].take())
    }

    pub fn is_running(&self) -> anyhow::Result<bool> {
        Ok(self.status()? == "running")
    }

    /// Waits until QEMU has started, and has read its snapshot if it has one.
    pub fn wait_until_ready(&self) -> anyhow::Result<()> {
        until("QEMU's start", || {
            ensure!(self.status()? != "inmigrate", "it still reads the snapshot");
            Ok(())
        })
    }

    pub fn pause(&self) -> anyhow::Result<()> {
        self.execute("stop", json!({})).map(drop)
    }

    pub fn resume(&self) -> anyhow::Result<()> {
        self.execute("cont", json!({})).map(drop)
    }

    /// Boots a paused machine anew, which to the guest ends a power cut. A running machine is left alone.
    pub fn power_on(&self) -> anyhow::Result<()> {
        if self.is_running()? {
            return Ok(());
        }
        self.execute("system_reset", json!({}))?;
        self.resume()
    }

    /// Writes the memory and the devices' state of a paused machine to `file`, and flushes its disks.
    pub fn save(&self, file: &Path) -> anyhow::Result<()> {
        self.execute("migrate-set-parameters", json!({"max-bandwidth": 1_u64 << 40}))?;
        self.execute("migrate", json!({"uri": format!("file:{}", file.display())}))?;
        until("the snapshot", || {
            let migration = self.execute("query-migrate", json!({}))?;
            ensure!(migration["status"] == "completed", "{migration}");
            Ok(())
        })
    }
}
