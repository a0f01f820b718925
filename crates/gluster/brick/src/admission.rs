//! Rejects requests that volume options forbid regardless of file permissions: `read-only`, `worm`,
//! `worm-file-level`, `storage.reserve` and `trash`.

use gluster_format::deferral;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{
    ActiveLock, Attributes, Checksum, Created, Entry, EntryPlus, LeaseOf, Linked, Listing, LockRange,
    OpenedFd, PrePost, Renamed, Request, SeekOffset, StatFs, Target, Values,
};
use gluster_format::xdr::Xdr;
use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::dispatch::{Response, read_response};
use crate::outcome::encode_reply;
use crate::{Brick, Call, thin_arbiter};

/// The xdata key that marks an operation that GlusterFS issues internally.
pub const INTERNAL_FOP: &str = "glusterfs-internal-fop";

impl Brick {
    /// Returns the errno with which the brick must reject a request because of a volume option, if any.
    /// Internal clients (negative pid) are exempt from `read-only`, WORM and `storage.reserve`.
    pub(crate) fn rejection(&self, call: &Call<'_>, request: &Request<'_>) -> Option<Errno> {
        let policy = self.policy();
        if policy.is_thin_arbiter && !thin_arbiter::serves(request) {
            return Some(Errno::INVAL);
        }
        if policy.trash.as_ref().is_some_and(|trash| self.displaces_trash(trash, request)) {
            return Some(Errno::PERM);
        }
        if call.caller.pid < 0 {
            return None;
        }
        if policy.is_read_only && violates_read_only(request) || policy.is_worm && violates_worm(request) {
            return Some(Errno::ROFS);
        }
        if let Some(Err(errno)) = policy.retention.map(|it| self.check_retention(&it, call, request)) {
            return Some(errno);
        }
        if matches!(request, Request::Fallocate(_)) {
            self.check_reserve();
        }
        if !self.reserve.is_reached() || !self.allocates_space(call, request) {
            return None;
        }
        // The cached flag may be stale: the file system can have grown, or files been deleted.
        self.check_reserve();
        self.reserve.is_reached().then_some(Errno::NOSPC)
    }

    /// Whether the request may allocate disk space. Internal operations are exempt, and so are those that
    /// a mount has already acknowledged.
    fn allocates_space(&self, call: &Call<'_>, request: &Request<'_>) -> bool {
        let xdata = match request {
            Request::MkNod(r) => &r.xdata,
            Request::MkDir(r) => &r.xdata,
            Request::SymLink(r) => &r.xdata,
            Request::Link(r) => &r.xdata,
            Request::Create(r) => &r.xdata,
            Request::SetXattr(r) => &r.xdata,
            Request::FSetXattr(r) => &r.xdata,
            Request::CopyFileRange(r) => &r.xdata,
            Request::Write(r) if !self.has_blocks(call, r.fd, r.offset, u64::from(r.size)) => &r.xdata,
            Request::Fallocate(r) if !self.has_blocks(call, r.fd, r.offset, r.size) => &r.xdata,
            Request::ZeroFill(r) if !self.has_blocks(call, r.fd, r.offset, r.size) => &r.xdata,
            _ => return false,
        };
        !xdata.contains(INTERNAL_FOP) && !xdata.contains(deferral::KEY)
    }

    /// Whether the open file has no holes and already covers the range.
    fn has_blocks(&self, call: &Call<'_>, fd: i64, offset: u64, size: u64) -> bool {
        let stat = call.client.fd_table.get(fd).and_then(|file| file.object().stat());
        stat.is_ok_and(|stat| {
            offset.saturating_add(size) <= stat.st_size as u64 && stat.st_blocks * 512 >= stat.st_size
        })
    }
}

/// Whether a read-only brick must reject the request.
fn violates_read_only(request: &Request<'_>) -> bool {
    match request {
        Request::Open(r) => has_open_flags(r.flags, OFlags::WRONLY | OFlags::RDWR),
        Request::XattrOp(r) => !is_zero(&r.values),
        Request::FXattrOp(r) => !is_zero(&r.values),
        request => matches!(
            request,
            Request::MkNod(_)
                | Request::MkDir(_)
                | Request::Unlink(_)
                | Request::RmDir(_)
                | Request::SymLink(_)
                | Request::Rename(_)
                | Request::Link(_)
                | Request::Create(_)
                | Request::Truncate(_)
                | Request::FTruncate(_)
                | Request::Write(_)
                | Request::SetXattr(_)
                | Request::FSetXattr(_)
                | Request::RemoveXattr(_)
                | Request::FRemoveXattr(_)
                | Request::SetAttr(_)
                | Request::FSetAttr(_)
                | Request::FsyncDir(_)
                | Request::Fallocate(_)
                | Request::Discard(_)
                | Request::ZeroFill(_)
                | Request::CopyFileRange(_)
        ),
    }
}

/// Whether a WORM brick must reject the request because it alters existing files.
fn violates_worm(request: &Request<'_>) -> bool {
    match request {
        Request::Open(r) => {
            has_open_flags(r.flags, OFlags::WRONLY | OFlags::RDWR | OFlags::APPEND | OFlags::TRUNC)
        }
        Request::XattrOp(r) => !is_zero(&r.values),
        request => matches!(
            request,
            Request::Unlink(_)
                | Request::RmDir(_)
                | Request::Rename(_)
                | Request::Link(_)
                | Request::Truncate(_)
                | Request::FTruncate(_)
                | Request::RemoveXattr(_)
                | Request::FsyncDir(_)
        ),
    }
}

pub fn has_open_flags(flags: u32, forbidden: OFlags) -> bool {
    OFlags::from_bits_retain(flags).intersects(forbidden)
}

fn is_zero(values: &Dict<'_>) -> bool {
    let bytes = values.pairs.iter().filter_map(|(_, value)| Value::as_bytes(value));
    bytes.flatten().all(|&byte| byte == 0)
}

/// Encodes a failure in the reply type that belongs to the request.
pub fn error_response(request: &Request<'_>, errno: Errno) -> Response {
    fn failed<'a, B: Xdr<'a> + Default>(errno: Errno) -> Vec<u8> {
        encode_reply::<B>(Err(errno.into()))
    }
    let encode_failure = match request {
        Request::Read(_) => return read_response(Err(errno)),
        Request::Stat(_) | Request::FStat(_) | Request::ICreate(_) => failed::<Attributes>,
        Request::MkNod(_)
        | Request::MkDir(_)
        | Request::SymLink(_)
        | Request::Link(_)
        | Request::Put(_)
        | Request::CopyFileRange(_) => failed::<Linked>,
        Request::Create(_) => failed::<Created>,
        Request::Rename(_) => failed::<Renamed>,
        Request::ReadLink(_) => failed::<Target<'_>>,
        Request::Open(_) | Request::OpenDir(_) => failed::<OpenedFd>,
        Request::StatFs(_) => failed::<StatFs>,
        Request::Lk(_) => failed::<LockRange<'_>>,
        Request::Lease(_) => failed::<LeaseOf>,
        Request::GetActiveLk(_) => failed::<Listing<ActiveLock<'_>>>,
        Request::GetXattr(_) | Request::FGetXattr(_) | Request::XattrOp(_) | Request::FXattrOp(_) => {
            failed::<Values<'_>>
        }
        Request::RChecksum(_) => failed::<Checksum<'_>>,
        Request::Seek(_) => failed::<SeekOffset>,
        Request::ReadDir(_) => failed::<Listing<Entry<'_>>>,
        Request::ReadDirP(_) => failed::<Listing<EntryPlus<'_>>>,
        Request::Lookup(_)
        | Request::Unlink(_)
        | Request::RmDir(_)
        | Request::Truncate(_)
        | Request::FTruncate(_)
        | Request::Write(_)
        | Request::Fsync(_)
        | Request::SetAttr(_)
        | Request::FSetAttr(_)
        | Request::Fallocate(_)
        | Request::Discard(_)
        | Request::ZeroFill(_)
        | Request::NameLink(_) => failed::<PrePost>,
        _ => failed::<()>,
    };
    encode_failure(errno).into()
}
