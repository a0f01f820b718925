//! The store's FUSE file system: one directory with a file for each volume.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

use fuse::abi::{Attr, AttrOut, EntryOut, InitFlags, OpenOut, ROOT_ID, StatfsOut, WriteOut};
use fuse::{InitOptions, Message, Mount, MountFlags, Operation, Received, Session, Unique};
use rustix::io::Errno;
use uuid::Uuid;

use super::files::{IoFailure, OpenVolume, Volumes};
use super::parked::Parked;

/// The attribute and entry cache timeout. It can be long, because a size change is sent to the kernel
/// explicitly.
const VALID_SECONDS: u64 = 3600;

const INIT_OPTIONS: InitOptions = InitOptions {
    flags: InitFlags::ASYNC_READ
        .or(InitFlags::ASYNC_DIO)
        .or(InitFlags::PARALLEL_DIROPS)
        .or(InitFlags::HANDLE_KILLPRIV_V2)
        .or(InitFlags::HAS_RESEND),
    max_write_bytes: 1 << 20,
    max_readahead_bytes: 128 << 10,
    // All volumes share one session, so hung requests on one volume must not use up the background limit.
    max_background: u16::MAX,
    congestion_threshold: u16::MAX,
};

/// Mounts the FUSE file system of the lab's volumes on `directory` and completes the FUSE INIT handshake.
pub fn mount(directory: &Path) -> io::Result<Session> {
    let mount = Mount {
        source: "lockstep-lab",
        subtype: "lockstep",
        block_bytes: None,
        flags: MountFlags::NOSUID | MountFlags::NODEV,
        root_mode: 0o040_700,
        user: 0,
        group: 0,
        allow_other: false,
        default_permissions: true,
        max_read_bytes: None,
    };
    Session::start(mount.attach(directory)?, &INIT_OPTIONS)
}

/// Duplicates a session, so that other threads can reply. The kernel accepts a reply only on the open file
/// that delivered the request.
pub fn reply_session(session: &Session) -> io::Result<Session> {
    let device = fuse::Device::from_inherited(session.as_fd().try_clone_to_owned()?);
    Ok(Session::resume(device, session.negotiated()))
}

/// Serves FUSE requests until the file system is unmounted.
pub fn serve(mut session: Session, volumes: &Volumes, parked: &Parked) -> io::Result<()> {
    let replies = Arc::new(reply_session(&session)?);
    loop {
        match session.receive()? {
            Received::Message(message) => dispatch(&replies, volumes, parked, message)?,
            Received::Nothing => {}
            Received::Ended => return Ok(()),
        }
    }
}

/// The operation that a FUSE request performs on a virtual disk of the test lab.
#[derive(Debug)]
enum IoOp {
    Read { offset: u64, size: usize },
    Write { offset: u64, payload: block::Buffer },
    Flush,
    Allocate { mode: u32, offset: u64, length: u64 },
}

/// An I/O request to a virtual disk of the test lab, with everything needed to retry it and reply from
/// another thread after an injected fault has delayed it.
#[derive(Debug)]
pub struct Job {
    replies: Arc<Session>,
    unique: Unique,
    volume: Arc<OpenVolume>,
    work: IoOp,
}

impl Job {
    pub fn volume_id(&self) -> Uuid {
        self.volume.id
    }

    /// Executes the I/O request and replies, or queues it in `parked` if a fault delays it. `waited` is true
    /// on a retry.
    pub fn run(self, parked: &Parked, waited: bool) -> io::Result<()> {
        let releases_seen = parked.releases();
        let Self { replies, unique, volume, work } = &self;
        let plain = |()| replies.reply(*unique, &[]);
        let served = match work {
            IoOp::Read { offset, size } => {
                let mut buffer = block::Buffer::new(*size);
                let count = volume.read(*offset, &mut buffer, waited);
                count.map(|count| replies.reply(*unique, &buffer[..count]))
            }
            IoOp::Write { offset, payload } => volume.write(*offset, payload, waited).map(|()| {
                let size = u32::try_from(payload.len()).unwrap_or(u32::MAX);
                replies.reply_structure(*unique, &WriteOut { size, padding: 0 })
            }),
            IoOp::Flush => volume.flush(waited).map(plain),
            IoOp::Allocate { mode, offset, length } => {
                volume.allocate(*mode, *offset, *length, waited).map(plain)
            }
        };
        match served {
            Ok(sent) => sent,
            Err(IoFailure::Failed(error)) => replies.reply_error(*unique, errno(&error)),
            Err(IoFailure::Deferred(after)) => {
                parked.park(self, after, releases_seen);
                Ok(())
            }
        }
    }
}

fn directory() -> Attr {
    Attr { ino: ROOT_ID, mode: 0o040_700, nlink: 2, blksize: 4096, ..Attr::default() }
}

fn regular(volume: &OpenVolume) -> Attr {
    let size = volume.size_bytes();
    Attr {
        ino: volume.node(),
        size,
        blocks: size / 512,
        mode: 0o100_600,
        nlink: 1,
        blksize: 4096,
        ..Attr::default()
    }
}

/// Converts an I/O error to the errno for a FUSE reply.
fn errno(error: &io::Error) -> Errno {
    match error.kind() {
        io::ErrorKind::NotFound => Errno::NOENT,
        _ => Errno::from_io_error(error).unwrap_or(Errno::IO),
    }
}

fn dispatch(session: &Arc<Session>, volumes: &Volumes, parked: &Parked, message: Message) -> io::Result<()> {
    let Some(unique) = message.unique() else { return Ok(()) };
    let Ok(request) = message.request() else { return session.reply_error(unique, Errno::IO) };
    let node = request.node;
    let work = match request.operation {
        Operation::Lookup(name) => {
            return look_up(session, unique, volumes, name.to_str().unwrap_or_default());
        }
        Operation::Getattr(_) | Operation::Setattr(_) => return attributes(session, unique, volumes, node),
        Operation::Open(_) | Operation::Opendir(_) => {
            return session.reply_structure(unique, &OpenOut::default());
        }
        Operation::Statfs => {
            let about = StatfsOut { bsize: 4096, frsize: 4096, namelen: 255, ..StatfsOut::default() };
            return session.reply_structure(unique, &about);
        }
        Operation::Readdir(_) | Operation::Release(_) | Operation::Releasedir(_) | Operation::Flush(_) => {
            return session.reply(unique, &[]);
        }
        Operation::Forget(_) | Operation::BatchForget(_) => return Ok(()),
        Operation::Read(read) => IoOp::Read { offset: read.offset, size: read.size as usize },
        Operation::Write(write, _) => {
            let offset = write.offset;
            IoOp::Write { offset, payload: message.into_payload() }
        }
        Operation::Fsync(_) => IoOp::Flush,
        Operation::Fallocate(range) => {
            IoOp::Allocate { mode: range.mode, offset: range.offset, length: range.length }
        }
        _ => return session.reply_error(unique, Errno::NOSYS),
    };
    let Some(volume) = volumes.by_inode(node) else { return session.reply_error(unique, Errno::NOENT) };
    Job { replies: session.clone(), unique, volume, work }.run(parked, false)
}

fn look_up(session: &Session, unique: Unique, volumes: &Volumes, name: &str) -> io::Result<()> {
    match volumes.look_up(name) {
        Ok(volume) => {
            let attr = regular(&volume);
            let found = EntryOut {
                nodeid: volume.node(),
                entry_valid: VALID_SECONDS,
                attr_valid: VALID_SECONDS,
                attr,
                ..EntryOut::default()
            };
            session.reply_structure(unique, &found)
        }
        Err(error) => session.reply_error(unique, errno(&error)),
    }
}

fn attributes(session: &Session, unique: Unique, volumes: &Volumes, node: u64) -> io::Result<()> {
    let attr = match (node, volumes.by_inode(node)) {
        (ROOT_ID, _) => directory(),
        (_, Some(volume)) => regular(&volume),
        (_, None) => return session.reply_error(unique, Errno::NOENT),
    };
    session.reply_structure(unique, &AttrOut { attr_valid: VALID_SECONDS, attr, ..AttrOut::default() })
}
