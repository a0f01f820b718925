//! Puts links in the place of programs whose callers, such as mount(8), cron and Pacemaker, do not look in /usr/local.
//!
//! rpm has no diversions, and overwrites a link when it upgrades the original. The RPM's triggers then have
//! [`add`] run again, so a file that is found in a link's place is always the newest original.

mod dpkg;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

pub use dpkg::manages_host as uses_dpkg;

use crate::system::{hidden, is_present, remove_if_present};

/// Whether `path` may belong to another package.
pub fn is_needed(path: &Path) -> bool {
    !path.starts_with("/usr/local")
}

/// Moves the original at `path` aside, if there is one, and links `path` to `source`.
pub fn add(path: &Path, source: &Path) -> anyhow::Result<()> {
    if dpkg::manages_host() {
        if path.starts_with("/sbin") {
            dpkg::add(&path.to_string_lossy())?;
            return Ok(symlink(source, path)?);
        }
        dpkg::record("--add", path, &original(path))?;
    }
    displace(path, source)
}

/// Undoes [`add`], also if that was interrupted before it made the link.
pub fn remove(path: &Path, is_linked: bool) -> anyhow::Result<()> {
    restore(path, is_linked)?;
    match (dpkg::manages_host(), path.starts_with("/sbin")) {
        (true, true) => dpkg::remove(&path.to_string_lossy()),
        (true, false) => dpkg::record("--remove", path, &original(path)),
        (false, _) => Ok(()),
    }
}

/// Whether another package's program is installed at `path`, or would be without a diversion.
pub fn has_original(path: &Path) -> bool {
    let diverted = dpkg::spellings(&path.to_string_lossy()).map(|(_, target)| PathBuf::from(target));
    let mut places = diverted.into_iter().chain([original(path), path.to_owned()]);
    places.any(|place| place.symlink_metadata().is_ok_and(|file| file.is_file()))
}

/// Pacemaker does not list names that start with a dot as agents.
fn original(path: &Path) -> PathBuf {
    hidden(path, "distrib")
}

/// The name never disappears, because Pacemaker may run a monitor at any moment.
fn displace(path: &Path, source: &Path) -> anyhow::Result<()> {
    if is_present(path) {
        remove_if_present(&original(path))?;
        fs::hard_link(path, original(path))?;
    }
    let staged = hidden(path, "new");
    remove_if_present(&staged)?;
    symlink(source, &staged)?;
    Ok(fs::rename(staged, path)?)
}

fn restore(path: &Path, is_linked: bool) -> anyhow::Result<()> {
    let original = original(path);
    if !is_linked && is_present(path) {
        remove_if_present(&original)
    } else if is_present(&original) {
        Ok(fs::rename(original, path)?)
    } else {
        remove_if_present(path)
    }
}
