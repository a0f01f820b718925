//! The hand-over record from which the next worker resumes a mounted FUSE file.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;

use fuse::abi::InitFlags;
use fuse::{Negotiated, Session, WriteReplies};
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use super::FuseFile;
use crate::extent::Access;
use crate::inflight::InFlight;

const MAGIC: [u8; 4] = *b"LSff";
const VERSION: u16 = 1;

/// The fixed-size start of the record from which a restarted daemon resumes serving a device that is exposed
/// as a FUSE file. The mount point and the file name follow it.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout)]
#[repr(C)]
struct Header {
    magic: [u8; 4],
    version: U16,
    read_only: U16,
    minor: U32,
    max_write_bytes: U32,
    flags: U64,
    size_bytes: U64,
    directory_bytes: U32,
    name_bytes: U32,
}

pub(super) fn encode(file: &FuseFile) -> Vec<u8> {
    let negotiated = file.session.negotiated();
    let length =
        |name: &OsStr| U32::new(u32::try_from(name.len()).expect("the kernel bounds names and paths"));
    let head = Header {
        magic: MAGIC,
        version: U16::new(VERSION),
        read_only: U16::new(u16::from(file.access == Access::ReadOnly)),
        minor: U32::new(negotiated.minor),
        max_write_bytes: U32::new(negotiated.max_write_bytes),
        flags: U64::new(negotiated.flags.0),
        size_bytes: U64::new(file.size_bytes),
        directory_bytes: length(file.directory.as_os_str()),
        name_bytes: length(&file.name),
    };
    [head.as_bytes(), file.directory.as_os_str().as_bytes(), file.name.as_bytes()].concat()
}

pub(super) fn decode(fds: Vec<OwnedFd>, record: &[u8]) -> io::Result<FuseFile> {
    let bad = |what: &str| {
        io::Error::new(io::ErrorKind::InvalidData, format!("hand-over record of a FUSE file: {what}"))
    };
    let (head, names) = Header::read_from_prefix(record).map_err(|_| bad("too short"))?;
    if head.magic != MAGIC {
        return Err(bad("wrong magic"));
    }
    if head.version.get() != VERSION {
        return Err(bad(&format!("version {}, only {VERSION} is known", head.version)));
    }
    let directory_bytes = head.directory_bytes.get() as usize;
    if directory_bytes.checked_add(head.name_bytes.get() as usize) != Some(names.len()) {
        return Err(bad("the name lengths do not match the record's length"));
    }
    let (directory, name) = names.split_at(directory_bytes);
    let negotiated = Negotiated {
        minor: head.minor.get(),
        flags: InitFlags(head.flags.get()),
        max_write_bytes: head.max_write_bytes.get(),
    };
    Ok(FuseFile {
        session: Session::take_over(fds, negotiated)?,
        directory: PathBuf::from(OsString::from_vec(directory.to_vec())),
        name: OsString::from_vec(name.to_vec()),
        size_bytes: head.size_bytes.get(),
        access: if head.read_only.get() == 0 { Access::ReadWrite } else { Access::ReadOnly },
        in_flight: InFlight::new(),
        write_replies: WriteReplies::default(),
        write_receipts: Vec::new(),
        discard_blockers: Default::default(),
    })
}
