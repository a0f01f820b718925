//! Tests whether a brick's disk still reads. The kernel answers listings and xattrs from its cache long after a disk has
//! failed, so they prove nothing.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use block::Buffer;
use gluster_format::brick::INTERNAL_DIR;
use rustix::fs::{Mode, OFlags};
use threads::mpsc::channel;

use super::names::{self, Position, RelativePath};

/// How many files are read.
const SAMPLE_SIZE: usize = 16;

/// A multiple of every sector size.
const READ_BYTES: usize = 4096;

/// Shorter than the time for which another server waits.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Some files with contents, and the stamp, which a brick without those has too.
fn sample(root: &Path) -> Vec<RelativePath> {
    let mut files = names::list(root, Position::start()).names;
    files.retain(|(_, inode)| inode.size > 0);
    let step = files.len().div_ceil(SAMPLE_SIZE).max(1);
    let stamp = format!("{INTERNAL_DIR}/lockstep-brick").into_bytes();
    files.into_iter().step_by(step).map(|(path, _)| path).chain([stamp]).collect()
}

fn read_uncached(root: &Path, path: &[u8]) -> io::Result<()> {
    let flags = OFlags::DIRECT | OFlags::NOATIME | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(names::at_name(root, path, |name| rustix::fs::open(name, flags, Mode::empty()))??);
    file.read_at(&mut Buffer::zeroed(READ_BYTES), 0).map(drop)
}

/// Other errors mean that a file has been removed meanwhile, or that the file system has no direct I/O.
fn is_of_disk(error: &io::Error) -> bool {
    let codes =
        [libc::EIO, libc::ENXIO, libc::ENODEV, libc::ENODATA, libc::EUCLEAN, libc::EBADMSG, libc::ENOLINK];
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// # Errors
/// If a read fails or hangs.
pub(super) fn probe(root: &Path) -> io::Result<()> {
    let root = root.to_owned();
    let (sender, receiver) = channel();
    // A hung disk keeps this thread.
    threads::spawn(move || {
        let mut failures = sample(&root).into_iter().filter_map(|path| read_uncached(&root, &path).err());
        let _ = sender.send(failures.find(is_of_disk));
    });
    match receiver.recv_timeout(TIMEOUT) {
        Ok(failure) => failure.map_or(Ok(()), Err),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    }
}
