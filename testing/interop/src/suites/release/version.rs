//! Which release an executable is, where that decides what a scenario can expect of it.

use std::path::Path;
use std::process::Command;

use anyhow::bail;
use fixtures::subprocess;

/// An earlier release of Lockstep.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Version {
    /// Commit 0432d6f.
    V0_1,
    /// Commit 88b32ef.
    V0_2,
    /// Commit 2e9bbe6.
    V0_3,
}

impl Version {
    pub fn of(program: &Path) -> anyhow::Result<Self> {
        let printed = subprocess::output(Command::new(program).arg("--version"))?;
        match printed.trim() {
            "lockstep 0.3.0" => Ok(Self::V0_3),
            // Release 0.2.0 prints this too, and differs by having the command `tls`.
            "lockstep 0.1.0" if subprocess::output(Command::new(program).args(["tls", "--help"])).is_ok() => {
                Ok(Self::V0_2)
            }
            "lockstep 0.1.0" => Ok(Self::V0_1),
            other => bail!("{} is no earlier release: it prints `{other}` as its version", program.display()),
        }
    }
}
