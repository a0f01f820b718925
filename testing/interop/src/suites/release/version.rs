//! Which release an executable is, where that decides what a scenario can expect of it.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Context;

/// An earlier release of Lockstep.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Version {
    /// Commit 0432d6f.
    V0_1,
    /// Commit 88b32ef.
    V0_2,
}

impl Version {
    /// Both releases print 0.1.0 as their version, so this looks for a command that only 0.2.0 has.
    pub fn of(program: &Path) -> anyhow::Result<Self> {
        let status = Command::new(program)
            .args(["tls", "--help"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .with_context(|| format!("cannot run {}", program.display()))?;
        Ok(if status.success() { Self::V0_2 } else { Self::V0_1 })
    }
}
