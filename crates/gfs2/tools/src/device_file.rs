//! Opens the device or image file that a command line names.

use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use block::FileDevice;

/// Refuses other kinds of files before they are opened: a FIFO would block, and a watchdog would be armed.
pub fn check_kind(path: &Path) -> io::Result<()> {
    let kind = path.metadata()?.file_type();
    if kind.is_file() || kind.is_block_device() {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, "neither a file nor a block device"))
}

pub fn open(path: &Path, is_writable: bool) -> io::Result<FileDevice> {
    check_kind(path)?;
    FileDevice::open(path, is_writable)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    #[test]
    fn a_fifo_is_refused_without_waiting_for_a_writer() {
        let directory = tempfile::tempdir().unwrap();
        let fifo = directory.path().join("fifo");
        mknodat(CWD, &fifo, FileType::Fifo, Mode::RWXU, 0).unwrap();
        assert!(super::open(&fifo, false).is_err_and(|why| why.kind() == std::io::ErrorKind::InvalidInput));
    }
}
