//! Fills an empty file system with every kind of file. The result depends only on the plan and the block
//! size.

mod attributes;
mod directories;
mod files;
mod kinds;

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::pattern;

/// The seed and the largest directory size for filling a test file system with every kind of file.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The seed of the pseudo-random data that is written to the test files.
    pub seed: u64,
    /// The number of entries to create in the largest directory of the test file system.
    pub entries: u32,
}

/// Fills the file system that is mounted at `top`. Needs root.
pub fn populate(top: &Path, plan: Plan) -> anyhow::Result<()> {
    let block_bytes = usize::try_from(rustix::fs::statfs(top)?.f_bsize).context("the size of a block")?;
    let mut filler = Filler { top: top.to_owned(), next_stamp: plan.seed << 32, block_bytes };
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    directories::fill(&mut filler, plan.entries).context("directories")?;
    files::fill(&mut filler).context("files")?;
    kinds::fill(&mut filler).context("kinds of files")?;
    attributes::fill(&mut filler).context("attributes")?;
    rustix::fs::syncfs(File::open(top)?)?;
    Ok(())
}

/// Creates the files and directories of a test tree, generating different data for each write.
struct Filler {
    top: PathBuf,
    /// The seed of the test data for the most recent write. It is incremented for each new write.
    next_stamp: u64,
    block_bytes: usize,
}

impl Filler {
    fn path(&self, path: &str) -> PathBuf {
        self.top.join(path)
    }

    /// The maximum size of a stuffed GFS2 file at this block size.
    fn stuffed_bytes_max(&self) -> usize {
        const DINODE_BYTES: usize = 232;
        self.block_bytes - DINODE_BYTES
    }

    fn directory(&self, path: &str) -> anyhow::Result<PathBuf> {
        let full = self.path(path);
        fs::create_dir(&full).with_context(|| path.to_owned())?;
        Ok(full)
    }

    /// Creates a file at `path` in the test tree, and writes `bytes` bytes of newly generated test data to
    /// it.
    fn file(&mut self, path: &str, bytes: usize) -> anyhow::Result<File> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(self.path(path))
            .with_context(|| path.to_owned())?;
        self.write(&file, 0, bytes).with_context(|| path.to_owned())?;
        Ok(file)
    }

    /// Overwrites `bytes` bytes of `file` at `offset` with newly generated test data.
    fn write(&mut self, file: &File, mut offset: u64, mut bytes: usize) -> anyhow::Result<()> {
        const PART_BYTES: usize = 1 << 20;
        self.next_stamp += 1;
        let mut buffer = vec![0; bytes.min(PART_BYTES)];
        while bytes > 0 {
            let part = &mut buffer[..bytes.min(PART_BYTES)];
            pattern::fill(self.next_stamp, offset, part);
            file.write_all_at(part, offset)?;
            offset += part.len() as u64;
            bytes -= part.len();
        }
        Ok(())
    }
}
