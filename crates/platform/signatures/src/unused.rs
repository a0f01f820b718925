//! Decides whether a command may write its own format over the beginning of a device.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::{ProbeError, probe};

/// The formats that wipefs(8) does not know, each with the offset and the bytes that it begins with.
const CLUSTER_FORMATS: [(&str, usize, &[u8]); 3] = [
    ("an SBD device", 0, b"SBD_SBD_"),
    ("a quorum disk", 0, b"LSLEASE"),
    // The last byte of the magic number is the version.
    ("DRBD's external metadata", 60, &[0x83, 0x74, 0x02]),
];

const HEAD_BYTES: u64 = 512;

/// Why a device must not be overwritten.
#[derive(Debug, thiserror::Error)]
pub enum Occupied {
    #[error("it is mounted, or in use by another program or device")]
    InUse,
    #[error("{0}. If that is not needed any more, erase it with `wipefs --all`")]
    Signature(String),
    #[error("It is {0}. If that is not needed any more, fill its first 4096 bytes with zeroes")]
    ClusterFormat(&'static str),
    #[error("its contents cannot be probed: {0}")]
    Unprobed(#[from] ProbeError),
    #[error("its contents cannot be read: {0}")]
    Unread(#[from] io::Error),
}

/// # Errors
/// If a mount, a mirror or another device has claimed `device` on this host.
pub fn check_unclaimed(device: &Path) -> Result<(), Occupied> {
    match rustix::fs::open(device, OFlags::EXCL | OFlags::CLOEXEC, Mode::empty()) {
        Err(Errno::BUSY) => Err(Occupied::InUse),
        _ => Ok(()),
    }
}

/// # Errors
/// If `device` has a known format, or if that cannot be told.
pub fn check_unformatted(device: &Path) -> Result<(), Occupied> {
    if let Some(found) = probe(device)? {
        return Err(Occupied::Signature(found.trim_end_matches('.').to_owned()));
    }
    let mut head: Vec<u8> = Vec::new();
    File::open(device)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    let has = |offset: usize, magic: &[u8]| head.get(offset..).is_some_and(|rest| rest.starts_with(magic));
    match CLUSTER_FORMATS.iter().find(|(_, offset, magic)| has(*offset, magic)) {
        Some((name, ..)) => Err(Occupied::ClusterFormat(name)),
        None => Ok(()),
    }
}
