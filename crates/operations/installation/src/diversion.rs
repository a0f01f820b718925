//! dpkg diversions of programs in /sbin whose callers, mount(8) and pcs, do not look in /usr/local.
//!
//! With a merged /usr, /sbin/NAME and /usr/sbin/NAME are one file but two names to dpkg, and packages move from one to
//! the other between releases. So both are diverted, to different files.

use crate::system::output;

fn spellings(path: &str) -> [(String, String); 2] {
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
    if std::path::Path::new(path).exists() && output("dpkg-query", &["--search", path]).is_ok() {
        spellings.reverse();
    }
    spellings.iter().try_for_each(|spelling| divert("--add", spelling))
}

/// Removes the diversion that [`add`] made, which restores the other package's file.
pub fn remove(path: &str) -> anyhow::Result<()> {
    spellings(path).iter().try_for_each(|spelling| divert("--remove", spelling))
}
