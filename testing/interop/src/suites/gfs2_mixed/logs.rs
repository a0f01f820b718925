//! Searches the nodes' logs for signs of a failure that no system call has reported.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::bail;

/// Fragments of the kernel's messages about a withdraw, a failed assertion, inconsistent metadata, a stale
/// value block, or a lock manager message that makes no sense to it.
const KERNEL_FAULTS: &[&str] = &[
    "about to withdraw",
    "File system withdrawn",
    "assertion",
    "Assertion",
    "fatal:",
    "consistency error",
    " mismatch",
    "G:  s:",
    "BUG",
    "WARNING:",
    "Kernel panic",
    "ignore invalid message",
    "unknown message type",
];

/// The console of the kernel node whose logs are in `shelf`. It is empty for a Lockstep node.
pub fn console(shelf: &Path) -> String {
    read(&shelf.join("console"))
}

/// Everything that Lockstep's daemons have logged on the node whose logs are in `shelf`.
pub fn of_lockstep(shelf: &Path) -> String {
    let files = fs::read_dir(shelf.join("log/lockstep")).into_iter().flatten().flatten();
    let files: Vec<PathBuf> =
        files.map(|file| file.path()).chain([shelf.join("log/dlm_controld.out")]).collect();
    files.iter().map(|file| read(file)).collect()
}

fn read(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

/// Fails if the node whose logs are in `shelf` has logged a fault of its kernel, or a panic of Lockstep.
pub fn check(shelf: &Path) -> anyhow::Result<()> {
    let console = console(shelf);
    let daemons = of_lockstep(shelf);
    let of_kernel = console.lines().find(|line| KERNEL_FAULTS.iter().any(|fault| line.contains(fault)));
    match of_kernel.or_else(|| daemons.lines().find(|line| line.contains("panic"))) {
        Some(line) => bail!("{}: {}", shelf.display(), line.trim()),
        None => Ok(()),
    }
}
