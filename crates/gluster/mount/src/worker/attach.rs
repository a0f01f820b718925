//! Mounts the FUSE file system and negotiates its options with the kernel.

use std::io;
use std::path::Path;

use fuse::abi::InitFlags;
use fuse::{InitOptions, Mount, MountFlags, Server};
use gluster_connections::error::DaemonError;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use crate::options::MountRequest;

/// The largest READ or WRITE. The kernel's own read limit is in pages, and with 64 KiB pages would exceed
/// what a brick returns.
const TRANSFER_BYTES_MAX: u32 = 1 << 20;

/// The kernel's read-ahead for the mount: two READs of the largest size.
const READ_AHEAD_KIB: u32 = 2048;

/// `FUSE_ALLOW_IDMAP`. The kernel then names the caller only in requests that create an inode.
const ALLOW_IDMAP: InitFlags = InitFlags(1 << 40);

pub(super) fn attach(request: &MountRequest, is_read_only: bool) -> Result<Server, DaemonError> {
    let place = Mount {
        source: &request.source,
        subtype: "glusterfs",
        block_bytes: None,
        flags: if is_read_only { request.flags | MountFlags::RDONLY } else { request.flags },
        root_mode: 0o040_755,
        user: 0,
        group: 0,
        allow_other: true,
        default_permissions: true,
        max_read_bytes: Some(TRANSFER_BYTES_MAX),
    };
    let device = place.attach_labelled(&request.directory, &request.labels).map_err(DaemonError::Mount)?;
    let server = Server::start(device, &init_options(request)).map_err(DaemonError::Fuse)?;
    if let Err(why) = widen_read_ahead(&request.directory) {
        tracing::info!(%why, "cannot raise the kernel's read-ahead above 128 KiB");
    }
    Ok(server)
}

/// Raises the mount's read-ahead through sysfs, because FUSE INIT can only lower it.
fn widen_read_ahead(directory: &Path) -> io::Result<()> {
    // Request no attributes, because the daemon cannot answer yet.
    let found = statx(CWD, directory, AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    let setting = format!("/sys/class/bdi/{}:{}/read_ahead_kb", found.stx_dev_major, found.stx_dev_minor);
    std::fs::write(setting, READ_AHEAD_KIB.to_string())
}

fn init_options(request: &MountRequest) -> InitOptions {
    let options = &request.options;
    let background = request.background_requests;
    // Otherwise the kernel asks for a file's capabilities before each write.
    let privileges =
        if options.has_capabilities { InitFlags::default() } else { InitFlags::HANDLE_KILLPRIV_V2 };
    let acl = if options.has_acl { InitFlags::POSIX_ACL } else { InitFlags::default() };
    let listing = if options.lists_attributes { InitFlags::DO_READDIRPLUS } else { InitFlags::default() };
    let locks = if options.has_local_locks {
        InitFlags::default()
    } else {
        InitFlags::POSIX_LOCKS.or(InitFlags::FLOCK_LOCKS)
    };
    let flags = [
        InitFlags::ASYNC_READ,
        InitFlags::ASYNC_DIO,
        InitFlags::AUTO_INVAL_DATA,
        InitFlags::EXPORT_SUPPORT,
        InitFlags::PARALLEL_DIROPS,
        InitFlags::HAS_EXPIRE_ONLY,
        InitFlags::CACHE_SYMLINKS,
        InitFlags::DONT_MASK,
        InitFlags::HAS_RESEND,
        InitFlags::HAS_IOCTL_DIR,
        InitFlags::DIRECT_IO_ALLOW_MMAP,
        acl,
        listing,
        locks,
        privileges,
        if request.allows_id_mapping { ALLOW_IDMAP } else { InitFlags::default() },
    ];
    InitOptions {
        flags: flags.into_iter().fold(InitFlags::default(), InitFlags::or),
        max_write_bytes: TRANSFER_BYTES_MAX,
        max_readahead_bytes: 1 << 20,
        max_background: background,
        congestion_threshold: request
            .congestion_threshold
            .unwrap_or(background - background / 4)
            .min(background),
    }
}
