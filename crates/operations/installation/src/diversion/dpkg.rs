//! Diversions that dpkg knows, and therefore keeps when it installs or removes the original.
//!
//! With a merged /usr, /sbin/NAME and /usr/sbin/NAME are one file but two names to dpkg, and packages move from one to
//! the other between releases. So both are diverted, to different files.

use std::path::Path;
use std::sync::LazyLock;

use crate::system::output;

/// The files that packages install as /sbin/NAME. A search reads the lists of all packages, so there is only one.
static OWNED_IN_SBIN: LazyLock<String> =
    LazyLock::new(|| output("dpkg-query", &["--search", "/sbin/*"]).unwrap_or_default());

/// Whether dpkg manages this host's files. Other distributions offer dpkg too, for building packages.
pub fn manages_host() -> bool {
    Path::new("/etc/debian_version").exists()
}

/// Both names of /sbin/NAME, each with the file to which it is diverted.
pub fn spellings(path: &str) -> [(String, String); 2] {
    [
        (format!("/usr{path}"), format!("/usr{path}.distrib")),
        (path.to_owned(), format!("{path}.distrib-sbin")),
    ]
}

fn divert(action: &str, (path, target): &(String, String)) -> anyhow::Result<()> {
    output("dpkg-divert", &["--package", "lockstep", "--rename", "--divert", target, action, path]).map(drop)
}

/// Moves another package's /sbin/NAME aside, now and whenever that package is installed.
pub fn add(path: &str) -> anyhow::Result<()> {
    let mut spellings = spellings(path);
    // The first diversion renames the file, and dpkg will look for it by its owner's spelling.
    if Path::new(path).exists() && OWNED_IN_SBIN.lines().any(|line| line.ends_with(&format!(": {path}"))) {
        spellings.reverse();
    }
    spellings.iter().try_for_each(|spelling| divert("--add", spelling))
}

/// Removes the diversion that [`add`] made, which restores the other package's file.
pub fn remove(path: &str) -> anyhow::Result<()> {
    spellings(path).iter().try_for_each(|spelling| divert("--remove", spelling))
}

/// Runs `--add` or `--remove` for a file that the caller moves to `original` itself.
pub fn record(action: &str, path: &Path, original: &Path) -> anyhow::Result<()> {
    let [path, original] = [path, original].map(|path| path.display().to_string());
    output("dpkg-divert", &["--package", "lockstep", "--no-rename", "--divert", &original, action, &path])
        .map(drop)
}
