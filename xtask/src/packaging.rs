//! `cargo xtask package`: builds the Debian package, the RPM and the CSI driver's image from one binary.

mod deb;
mod glibc;
mod image;
mod layout;
mod rpm;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Parser, ValueEnum};

use crate::workspace::Workspace;

#[derive(Clone, Copy, Eq, PartialEq, ValueEnum)]
enum Format {
    Deb,
    Rpm,
    /// The CSI driver's container image, and its Helm chart
    Oci,
}

/// The options of `cargo xtask package`.
#[derive(clap::Args)]
pub struct Options {
    /// Build only this package [default: all, or the one that --output names]
    #[arg(long)]
    format: Option<Format>,
    /// The file or directory to write [default: target/debian/, target/rpm/ and target/oci/]
    #[arg(long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// The Debian revision and the RPM's release, after the version
    #[arg(long, default_value = "1")]
    revision: String,
    /// The oldest glibc on which the RPM must run; RHEL 9 has 2.34, and RHEL 10 has 2.39
    #[arg(long, value_name = "VERSION", default_value = "2.34")]
    glibc: glibc::Version,
    /// Compress quickly instead of well
    #[arg(long)]
    fast: bool,
}

impl Options {
    fn formats(&self) -> anyhow::Result<Vec<Format>> {
        let Some(file) = self.output.as_deref().filter(|path| !names_directory(path)) else {
            return Ok(self.format.map_or(Format::value_variants().to_vec(), |format| vec![format]));
        };
        let named: Option<Format> =
            file.extension().and_then(|extension| Format::from_str(extension.to_str()?, false).ok());
        let format = self.format.or(named).unwrap_or(Format::Deb);
        ensure!(
            named.is_none_or(|named| named == format),
            "--output {} contradicts --format: change its extension",
            file.display()
        );
        Ok(vec![format])
    }

    /// The absolute path to write to. A directory exists afterwards.
    fn destination(&self, default: &Path) -> anyhow::Result<PathBuf> {
        let path = self.output.as_deref().unwrap_or(default);
        if names_directory(path) {
            fs::create_dir_all(path).with_context(|| format!("creating {}", path.display()))?;
        }
        Ok(std::path::absolute(path)?)
    }
}

fn names_directory(path: &Path) -> bool {
    path.is_dir() || path.to_string_lossy().ends_with('/')
}

/// Builds the Debian package `name` of `binary` for the guests of `interop hosts`, and returns its path.
pub fn for_guests(workspace: &Workspace, binary: &Path, name: &str) -> anyhow::Result<PathBuf> {
    #[derive(Parser)]
    struct Defaults {
        #[command(flatten)]
        options: Options,
    }

    let package = workspace.target_dir().join(name);
    // Emulated guests unpack gzip much faster than xz.
    let options = Options { output: Some(package.clone()), fast: true, ..Defaults::parse_from([""]).options };
    run(workspace, binary, &options)?;
    Ok(package)
}

/// Packages `binary`, and prints the path of each package.
pub fn run(workspace: &Workspace, binary: &Path, options: &Options) -> anyhow::Result<bool> {
    // rpmbuild records the modes of the staged directories.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    for format in options.formats()? {
        match format {
            Format::Deb => deb::build(workspace, binary, options)?,
            Format::Rpm => rpm::build(workspace, binary, options)?,
            Format::Oci => image::build(workspace, binary, options)?,
        }
    }
    Ok(true)
}
