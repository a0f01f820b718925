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

pub fn open_to_read(path: &Path) -> io::Result<FileDevice> {
    check_kind(path)?;
    FileDevice::open(path, false)
}

/// Opens a device that nothing else on this node uses, and keeps it so.
///
/// # Errors
/// `ResourceBusy` if it is in use. For a regular file, the error says by what.
pub fn open_exclusively(path: &Path, is_writable: bool) -> io::Result<FileDevice> {
    check_kind(path)?;
    let opened = FileDevice::open_exclusively(path, is_writable);
    if !path.is_file() {
        return opened;
    }
    let text = match loop_device_on(path) {
        Some(name) => format!("it is the file of /dev/{name}. Unmount that, and detach it or use it instead"),
        None if opened.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) => {
            "the file is in use by DRBD or another program; lslocks(8) names it. For a mirror, use /dev/drbdN instead"
                .to_owned()
        }
        None => return opened,
    };
    Err(io::Error::new(io::ErrorKind::ResourceBusy, text))
}

fn loop_device_on(image: &Path) -> Option<String> {
    let image = image.canonicalize().ok()?;
    let has_it = |device: &std::fs::DirEntry| {
        let file = std::fs::read_to_string(device.path().join("loop/backing_file"));
        file.is_ok_and(|file| Path::new(file.trim_end_matches('\n')) == image)
    };
    let device = std::fs::read_dir("/sys/block").ok()?.flatten().find(has_it)?;
    Some(device.file_name().to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    #[test]
    fn a_fifo_is_refused_without_waiting_for_a_writer() {
        let directory = tempfile::tempdir().unwrap();
        let fifo = directory.path().join("fifo");
        mknodat(CWD, &fifo, FileType::Fifo, Mode::RWXU, 0).unwrap();
        assert!(super::open_to_read(&fifo).is_err_and(|why| why.kind() == std::io::ErrorKind::InvalidInput));
    }
}
