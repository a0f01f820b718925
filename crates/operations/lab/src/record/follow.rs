//! Copies what is appended to a log file, like `tail -F`.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::error::{Context, Result};

/// Copies data that is appended to a file, up to a size limit.
#[derive(Debug)]
pub struct Follower {
    source: PathBuf,
    open: Option<File>,
    target: PathBuf,
    copy: File,
    limit_bytes: u64,
    /// The number of bytes copied so far from the log file that is being tailed.
    pub kept_bytes: u64,
    /// The number of bytes appended to the log file that were not copied, because the copy had reached its
    /// size limit.
    pub left_out_bytes: u64,
}

impl Follower {
    /// Follows the log file `source` from its current end, copying at most `limit_bytes` to `target`. The log
    /// need not exist yet.
    pub fn from_now_on(source: &Path, target: &Path, limit_bytes: u64) -> Result<Self> {
        let mut follower = Self::from_the_start(source, target, limit_bytes)?;
        if let Some(open) = &mut follower.open {
            open.seek(SeekFrom::End(0)).context(|| format!("read {}", source.display()))?;
        }
        Ok(follower)
    }

    /// Follows the log file `source` from its beginning, copying at most `limit_bytes` to `target`. The log
    /// need not exist yet.
    pub fn from_the_start(source: &Path, target: &Path, limit_bytes: u64) -> Result<Self> {
        Ok(Self {
            source: source.to_owned(),
            open: open(source).context(|| format!("open {}", source.display()))?,
            target: target.to_owned(),
            copy: File::create(target).context(|| format!("create {}", target.display()))?,
            limit_bytes,
            kept_bytes: 0,
            left_out_bytes: 0,
        })
    }

    /// Returns the path of the file to which the followed log is copied.
    pub fn target(&self) -> &Path {
        &self.target
    }

    /// Copies what was appended since the last call. If the file was replaced, finishes the old one and then
    /// reads the new one from its start.
    pub fn catch_up(&mut self) -> Result<()> {
        self.drain()?;
        if self.was_replaced() {
            self.open = open(&self.source).context(|| format!("open {}", self.source.display()))?;
            self.drain()?;
        }
        Ok(())
    }

    /// Whether the followed log's path now names a different file than the open one, as after a rotation.
    /// Also true if the log exists but is not open yet.
    fn was_replaced(&self) -> bool {
        let Ok(there) = fs::metadata(&self.source) else { return false };
        let ours = self.open.as_ref().and_then(|open| open.metadata().ok());
        ours.is_none_or(|ours| (ours.dev(), ours.ino()) != (there.dev(), there.ino()))
    }

    fn drain(&mut self) -> Result<()> {
        let Some(open) = &mut self.open else { return Ok(()) };
        let room = self.limit_bytes - self.kept_bytes;
        self.kept_bytes += io::copy(&mut open.take(room), &mut self.copy)
            .context(|| format!("copy {} to {}", self.source.display(), self.target.display()))?;
        if self.kept_bytes == self.limit_bytes {
            self.left_out_bytes += io::copy(open, &mut io::sink()).context(|| "read a log".into())?;
        }
        self.copy.flush().context(|| format!("write {}", self.target.display()))
    }
}

fn open(path: &Path) -> io::Result<Option<File>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::Follower;

    #[test]
    fn only_what_is_added_and_only_up_to_the_limit() {
        let directory = tempfile::tempdir().expect("a directory");
        let source = directory.path().join("log");
        let target = directory.path().join("copy");
        let add = |text: &str| {
            use std::io::Write;
            let file = fs::File::options().create(true).append(true).open(&source);
            file.and_then(|mut file| file.write_all(text.as_bytes())).expect("a log");
        };
        add("before\n");
        let mut follower = Follower::from_now_on(&source, &target, 12).expect("a follower");
        add("one\n");
        follower.catch_up().expect("copied");
        // The file is replaced between two polls: both the old file's tail and the new file must be copied.
        add("two\n");
        fs::remove_file(&source).expect("removed");
        add("three\n");
        follower.catch_up().expect("copied");
        assert_eq!(fs::read_to_string(&target).expect("a copy"), "one\ntwo\nthre");
        assert_eq!((follower.kept_bytes, follower.left_out_bytes), (12, 2));
    }
}
