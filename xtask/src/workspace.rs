//! The cargo workspace: its members, its directories, and building its programs.

use std::path::{Path, PathBuf};

use anyhow::Context;
use cargo_metadata::{Metadata, MetadataCommand, Package};

use crate::process;

/// The name of a crate that enables every dependency feature used in the workspace. Adding it to a `cargo
/// build -p` gives the dependencies the same features as in a build of the whole workspace.
pub const UNIFIED_FEATURES: &str = "unified-features";

/// A cargo build profile from the workspace's Cargo.toml.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Profile {
    /// The cargo profile for the binaries that tests and demos run.
    Dev,
    /// The cargo profile for simulations and fuzzers: optimised, but with assertions.
    Ci,
    /// The cargo profile for the binaries that are installed and benchmarked.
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
    /// The output of `cargo metadata` for the workspace members only. Resolving their dependencies would
    /// first download the crates of every platform.
    metadata: Metadata,
}

impl Workspace {
    pub fn load() -> anyhow::Result<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("xtask has no parent directory")?;
        let metadata = MetadataCommand::new()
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
        let mut cargo = process::cargo(self.root());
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
