//! The Pacemaker whose decisions count: the installed one, or one from unpacked packages.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use fixtures::subprocess;

pub const INSTALLED: &str = "/usr/sbin/crm_simulate";

pub struct Judge {
    packages: Option<PathBuf>,
    major_version: u32,
}

impl Judge {
    /// `packages` is a directory into which Debian's pacemaker-cli-utils and all that it depends on are unpacked.
    pub fn new(packages: Option<&Path>) -> anyhow::Result<Self> {
        let resolve = |root: &Path| root.canonicalize().with_context(|| root.display().to_string());
        let mut judge = Self { packages: packages.map(resolve).transpose()?, major_version: 0 };
        for file in judge.packages.iter().flat_map(|root| [program(root), loader(root)]) {
            ensure!(
                file.exists(),
                "{} is missing: unpack pacemaker-cli-utils and all that it depends on, libc6 included",
                file.display()
            );
        }
        let answer = subprocess::finish(judge.command().arg("--version"), Duration::from_secs(60))?;
        let major = answer.stdout.strip_prefix("Pacemaker ").and_then(|rest| rest.split('.').next());
        judge.major_version = major
            .and_then(|major| major.parse().ok())
            .with_context(|| format!("crm_simulate does not tell its version: {}", answer.stderr))?;
        Ok(judge)
    }

    pub fn is_pacemaker_3(&self) -> bool {
        self.major_version >= 3
    }

    /// Unpacked packages are built for a newer C library than this machine may have, so their own loader runs them.
    pub fn command(&self) -> Command {
        let Some(root) = &self.packages else { return Command::new(INSTALLED) };
        let mut command = Command::new(loader(root));
        command.arg("--library-path").arg(libraries(root)).arg(program(root));
        command.env("PCMK_schema_directory", root.join("usr/share/pacemaker"));
        command
    }
}

fn program(root: &Path) -> PathBuf {
    root.join("usr/sbin/crm_simulate")
}

fn libraries(root: &Path) -> PathBuf {
    root.join("usr/lib/x86_64-linux-gnu")
}

fn loader(root: &Path) -> PathBuf {
    libraries(root).join("ld-linux-x86-64.so.2")
}
