//! The cargo workspace: its members, its directories, and building its programs.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use cargo_metadata::{Metadata, MetadataCommand, Package};

use crate::process;

/// Selecting this crate beside another one gives both the dependency features of the whole workspace.
pub const UNIFIED_FEATURES: &str = "unified-features";

/// A profile of the root manifest.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Profile {
    /// The build that tests and demos share.
    Dev,
    /// Optimised, with assertions, for simulations and fuzzers.
    Ci,
    /// The build that is installed and benchmarked.
    Release,
}

impl Profile {
    /// The value of cargo's `--profile`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Dev => "dev",
            Self::Ci => "ci",
            Self::Release => "release",
        }
    }
}

pub struct Workspace {
    /// The members only: resolving dependencies would first download the crates of every platform.
    metadata: Metadata,
}

impl Workspace {
    pub fn load() -> anyhow::Result<Self> {
        let root: &Path =
            Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("xtask has no parent directory")?;
        let metadata: Metadata = MetadataCommand::new()
            .manifest_path(root.join("Cargo.toml"))
            .no_deps()
            .exec()
            .context("`cargo metadata` cannot read the workspace")?;
        Ok(Self { metadata })
    }

    pub fn root(&self) -> &Path {
        self.metadata.workspace_root.as_std_path()
    }

    pub fn target_dir(&self) -> &Path {
        self.metadata.target_directory.as_std_path()
    }

    pub fn members(&self) -> &[Package] {
        &self.metadata.packages
    }

    pub fn member(&self, name: &str) -> Option<&Package> {
        self.members().iter().find(|package| package.name.as_str() == name)
    }

    /// The directory in which cargo puts a profile's programs.
    pub fn bin_dir(&self, profile: Profile) -> PathBuf {
        self.target_dir().join(if profile == Profile::Dev { "debug" } else { profile.name() })
    }

    /// Builds the programs of `packages`, and returns their directory.
    pub fn build_programs(&self, packages: &[&str], profile: Profile) -> anyhow::Result<PathBuf> {
        let mut cargo: Command = process::cargo(self.root());
        cargo.args(["build", "--locked", "--bins", "--profile", profile.name()]);
        for package in packages {
            cargo.args(["--package", package]);
        }
        // A release gets only the features that it needs.
        if profile != Profile::Release {
            cargo.args(["--package", UNIFIED_FEATURES]);
        }
        process::run(&mut cargo)?;
        Ok(self.bin_dir(profile))
    }
}
