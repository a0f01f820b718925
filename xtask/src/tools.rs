//! Programs written in Rust that Debian does not package, and how setup installs them into cargo's `bin` directory.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;

use crate::process;

/// A development tool that `cargo xtask setup` installs, from the crate of the same name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Tool {
    pub name: &'static str,
    /// The version of the development tool to install, in a syntax that both cargo and conda understand.
    version: &'static str,
    /// Whether conda-forge has a build, which saves minutes of compiling where micromamba is installed.
    is_prebuilt: bool,
    /// The `opt-level` with which the development tool is compiled: 0 if optimising would take longer than it
    /// saves.
    opt_level: &'static str,
}

pub const CARGO_DEB: Tool = Tool { name: "cargo-deb", version: "3.8.*", is_prebuilt: false, opt_level: "0" };
pub const CARGO_DENY: Tool =
    Tool { name: "cargo-deny", version: "0.19.*", is_prebuilt: true, opt_level: "1" };
pub const FSX: Tool = Tool { name: "fsx", version: "*", is_prebuilt: false, opt_level: "3" };
pub const MDBOOK: Tool = Tool { name: "mdbook", version: "0.5.*", is_prebuilt: true, opt_level: "1" };
pub const NEXTEST: Tool = Tool { name: "cargo-nextest", version: "*", is_prebuilt: false, opt_level: "1" };
pub const PJDFSTEST: Tool = Tool { name: "pjdfstest", version: "*", is_prebuilt: false, opt_level: "0" };

impl Tool {
    /// Installs this development tool from conda-forge if possible, and otherwise builds it from source.
    /// Returns false if both fail.
    pub fn install(self) -> anyhow::Result<bool> {
        Ok((self.is_prebuilt && process::is_installed("micromamba") && self.download()?) || self.build()?)
    }

    fn download(self) -> anyhow::Result<bool> {
        let program = Path::new("bin").join(self.name);
        Ok(conda_create(self.name, &[&format!("{}={}", self.name, self.version)])?
            && symlink(conda_prefix(self.name)?.join(&program), cargo_home()?.join(&program)).is_ok())
    }

    fn build(self) -> anyhow::Result<bool> {
        // Outside the workspace, whose target directory and lock file are not for this.
        let mut cargo = process::cargo(Path::new("/"));
        cargo.env_remove("CARGO_TARGET_DIR");
        cargo.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", self.opt_level).env("CARGO_PROFILE_RELEASE_LTO", "off");
        cargo.args(["install", "--locked", "--quiet", self.name, "--version", self.version]);
        println!("setup: {}", process::typed(&cargo));
        process::succeeds(&mut cargo)
    }
}

pub fn conda_prefix(name: &str) -> anyhow::Result<PathBuf> {
    Ok(cargo_home()?.join("conda").join(name))
}

/// Installs packages of conda-forge in the [`conda_prefix`] of `name`. Returns false if that fails.
pub fn conda_create(name: &str, packages: &[&str]) -> anyhow::Result<bool> {
    let mut micromamba = Command::new("micromamba");
    micromamba.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]);
    micromamba.arg(conda_prefix(name)?).args(packages).stdin(Stdio::null());
    println!("setup: {}", process::typed(&micromamba));
    process::succeeds(&mut micromamba)
}

/// Where cargo keeps installed programs and cargo-deny its databases.
pub fn cargo_home() -> anyhow::Result<PathBuf> {
    let default = || Some(std::env::home_dir()?.join(".cargo"));
    std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(default)
        .context("neither CARGO_HOME nor HOME is set")
}
