//! Records where an online move has put internal meta-data, so that the tools find it if the disk later grows while
//! detached. On the peer of the node that runs `drbdadm resize`, only the daemon knows of the move.

use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};

use drbd_format::meta::LastKnown;
use os::atomic_file::{AtomicFile, DEFAULT_MODE, Durability};

/// Writes the minor's .lkbd file on another thread, because the resource's thread must not wait for the root disk.
pub fn record(minor: u32, disk: impl AsFd, position: LastKnown) {
    let path = std::fs::read_link(format!("/proc/self/fd/{}", disk.as_fd().as_raw_fd()));
    let known = LastKnown { path: path.ok().map(|path| path.display().to_string()), ..position };
    let warn = move |error: io::Error| {
        tracing::warn!(minor, %error, "cannot record the new position of the meta-data");
    };
    let write = move || save(minor, &known).unwrap_or_else(warn);
    if let Err(error) = std::thread::Builder::new().name("lkbd".to_owned()).spawn(write) {
        warn(error);
    }
}

fn save(minor: u32, known: &LastKnown) -> io::Result<()> {
    std::fs::create_dir_all(LastKnown::DIRECTORY)?;
    // The temporary name differs from that of `drbdadm resize`, which writes the same file at the same time.
    let mut file = AtomicFile::create(LastKnown::file_of(minor).as_ref(), "moved", DEFAULT_MODE)?;
    file.file().write_all(known.text().as_bytes())?;
    file.commit(Durability::Synced)
}
