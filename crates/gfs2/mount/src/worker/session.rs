//! Mounts the file system and starts a new FUSE session.

use fuse::abi::InitFlags;
use fuse::{InitOptions, Mount, Server};

use super::error::{WorkerError, system};
use crate::namespace;
use crate::options::MountRequest;

/// The maximum size of a READ request. Read-ahead of this size bypasses the disk's page cache, and several such
/// reads in parallel finish sooner than one large read.
const READ_BYTES_MAX: u32 = 512 << 10;

/// Mounts in the namespace of process `caller` and negotiates the FUSE session. Unmounts again if that fails.
pub(super) fn mount(
    request: &MountRequest,
    caller: &str,
    block_bytes: u32,
    is_shared: bool,
) -> Result<Server, WorkerError> {
    let source = request.device.to_string_lossy();
    let mount = Mount {
        source: &source,
        subtype: "gfs2",
        block_bytes: Some(block_bytes),
        flags: request.flags,
        root_mode: 0o040_000,
        user: 0,
        group: 0,
        allow_other: true,
        default_permissions: true,
        max_read_bytes: Some(READ_BYTES_MAX),
    };
    let attach = || mount.attach_labelled(&request.directory, &request.labels);
    let device =
        namespace::run_in(caller, attach).and_then(|attached| attached).map_err(system("cannot mount"))?;
    let mut options = init_options();
    if is_shared && !request.has_local_locks {
        options.flags = options.flags.or(InitFlags::FLOCK_LOCKS).or(InitFlags::POSIX_LOCKS);
    }
    let started = Server::start(device, &options).map_err(system("cannot mount"));
    let detach = || namespace::run_in(caller, || fuse::detach(&request.directory));
    started.inspect_err(|_| drop(detach()))
}

/// The FUSE features to request. The writeback cache is not among them: with it, write(2) would succeed before the
/// daemon has found space for the data or checked the file's flags.
fn init_options() -> InitOptions {
    let flags = [
        InitFlags::CACHE_SYMLINKS,
        InitFlags::ASYNC_READ,
        InitFlags::ASYNC_DIO,
        InitFlags::PARALLEL_DIROPS,
        InitFlags::DO_READDIRPLUS,
        InitFlags::READDIRPLUS_AUTO,
        InitFlags::HANDLE_KILLPRIV_V2,
        InitFlags::POSIX_ACL,
        InitFlags::DONT_MASK,
        InitFlags::SETXATTR_EXT,
        InitFlags::EXPORT_SUPPORT,
        InitFlags::HAS_IOCTL_DIR,
        InitFlags::HAS_RESEND,
        // Files that are opened with direct I/O must remain mappable.
        InitFlags::DIRECT_IO_ALLOW_MMAP,
    ];
    InitOptions {
        flags: flags.into_iter().fold(InitFlags::default(), InitFlags::or),
        max_write_bytes: 1 << 20,
        max_readahead_bytes: 1 << 20,
        max_background: 64,
        congestion_threshold: 48,
    }
}
