//! What the host that lint runs on offers: kernel, devices and programs.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

const SELINUX_MODE: &str = "/sys/fs/selinux/enforce";

/// A Linux version: major and minor.
pub type Kernel = (u32, u32);

/// The machine whose kernel, devices and installed programs lint checks, by reading files such as /proc and
/// /dev.
#[derive(Debug)]
pub struct Host {
    root: PathBuf,
}

impl Host {
    /// The host that this process runs on.
    pub fn local() -> Self {
        Self::at(Path::new("/"))
    }

    /// Describes a machine for lint to check, whose /proc, /dev and programs are looked up below `root`
    /// instead of /.
    pub fn at(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        self.root.join(path.as_ref().strip_prefix("/").unwrap_or(path.as_ref()))
    }

    /// The running kernel's version, or `None` without /proc.
    pub(crate) fn kernel(&self) -> Option<Kernel> {
        let release = fs::read_to_string(self.path("/proc/sys/kernel/osrelease")).ok()?;
        let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    }

    pub(crate) fn has_selinux(&self) -> bool {
        self.path(SELINUX_MODE).exists()
    }

    pub(crate) fn is_selinux_enforcing(&self) -> bool {
        fs::read_to_string(self.path(SELINUX_MODE)).is_ok_and(|mode| mode.trim() == "1")
    }

    /// Whether a path is known not to exist. A path that the caller may not examine counts as present.
    pub(crate) fn lacks(&self, path: impl AsRef<Path>) -> bool {
        self.path(path).try_exists().is_ok_and(|exists| !exists)
    }

    /// Whether `path` is certainly missing, a directory or not executable on the machine that lint checks.
    pub(crate) fn lacks_program(&self, path: &str) -> bool {
        let is_unusable = |file: fs::Metadata| file.is_dir() || file.permissions().mode() & 0o111 == 0;
        self.lacks(path) || fs::metadata(self.path(path)).is_ok_and(is_unusable)
    }
}
