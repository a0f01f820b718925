//! Keeps unlinked files open, so that a power cut leaves them for the next mount to free.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::pattern;

/// File sizes that are empty, stuffed, directly mapped, and mapped through indirect blocks.
const SIZES: [usize; 4] = [0, 100, 30_000, 3_000_000];

/// Creates and unlinks files in `top`, syncs the file system, prints `held`, and keeps them open until the
/// process is killed.
pub fn hold(top: &Path, into: &mut dyn Write) -> anyhow::Result<()> {
    let mut held = Vec::new();
    for size in SIZES {
        let path = top.join(format!("held-{size}"));
        let file = OpenOptions::new().write(true).create_new(true).open(&path)?;
        file.write_all_at(&pattern::bytes(size as u64, size), 0)?;
        fs::remove_file(&path)?;
        held.push(file);
    }
    rustix::fs::syncfs(File::open(top)?)?;
    writeln!(into, "held")?;
    into.flush()?;
    loop {
        std::thread::park();
    }
}
