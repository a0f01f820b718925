//! A minimal but complete in-memory file system on Lockstep's FUSE server. It does almost no work, so it is
//! the baseline for FUSE overhead in benchmarks. Its tests exercise the `fuse` crate against the real kernel.
//!
//! File locks are left to the kernel, and ACLs are not supported.

#![forbid(unsafe_code)]

mod attributes;
mod content;
mod data;
mod entries;
mod names;
mod node;
mod table;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fuse::abi::{InitFlags, OpenOut, StatfsOut, opcode};
use fuse::{Answer, Call, Errno, InitOptions, Mount, MountFlags, Operation, Request};

use crate::table::Table;

/// The timeout of cached attributes and entries. It can be long, because all changes go through the kernel.
const CACHE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The reply to a request, or its error number.
type Outcome = Result<Answer, Errno>;

/// A virtual xattr of the root directory that lists each FUSE opcode received since mounting, with its count.
pub const REQUESTS_ATTRIBUTE: &str = "user.memory-fs.requests";

/// The optional FUSE features that the in-memory test file system negotiates with the kernel.
#[derive(Clone, Copy, Debug, Default)]
pub struct Features {
    /// The kernel opens and closes files without OPEN and RELEASE requests.
    pub stateless: bool,
    /// The kernel's writeback cache is enabled.
    pub writeback: bool,
}

/// An in-memory file system. The FUSE server's threads call `serve` concurrently.
#[derive(Debug)]
pub struct MemoryFs {
    nodes: Table,
    features: Features,
    requests: [AtomicU64; 64],
}

impl MemoryFs {
    /// Creates a file system with an empty root directory.
    pub fn new(features: Features) -> Self {
        Self { nodes: Table::new(), features, requests: [const { AtomicU64::new(0) }; 64] }
    }

    /// The features and limits to request in the INIT reply.
    pub fn init_options(&self) -> InitOptions {
        let mut flags = InitFlags::ASYNC_READ
            .or(InitFlags::ASYNC_DIO)
            .or(InitFlags::CACHE_SYMLINKS)
            .or(InitFlags::DO_READDIRPLUS)
            .or(InitFlags::EXPLICIT_INVAL_DATA)
            .or(InitFlags::HANDLE_KILLPRIV_V2)
            .or(InitFlags::HAS_IOCTL_DIR)
            .or(InitFlags::HAS_RESEND)
            .or(InitFlags::NO_OPENDIR_SUPPORT)
            .or(InitFlags::PARALLEL_DIROPS)
            .or(InitFlags::POSIX_ACL)
            .or(InitFlags::READDIRPLUS_AUTO);
        if self.features.writeback {
            flags = flags.or(InitFlags::WRITEBACK_CACHE);
        }
        // Atomic `O_TRUNC` needs OPEN requests.
        flags = flags.or(if self.features.stateless {
            InitFlags::NO_OPEN_SUPPORT
        } else {
            InitFlags::ATOMIC_O_TRUNC
        });
        InitOptions {
            flags,
            max_write_bytes: 1 << 20,
            max_readahead_bytes: 1 << 20,
            max_background: 64,
            congestion_threshold: 48,
        }
    }

    /// Mounts a FUSE file system on `directory`, and returns its device for the server.
    ///
    /// # Errors
    /// If /dev/fuse cannot be opened or mount(2) fails.
    pub fn attach(directory: &Path) -> std::io::Result<fuse::Device> {
        let mount = Mount {
            source: "memory",
            subtype: "memory",
            block_bytes: None,
            flags: MountFlags::empty(),
            root_mode: 0o040_755,
            user: 0,
            group: 0,
            allow_other: true,
            default_permissions: true,
            max_read_bytes: None,
        };
        mount.attach(directory)
    }

    /// Executes one request and sends its reply.
    pub fn serve(&self, call: Call) {
        let request = call.request();
        self.requests[request.opcode as usize % self.requests.len()].fetch_add(1, Ordering::Relaxed);
        if let Operation::Read(read) = request.operation {
            return self.read(request.node, *read, call);
        }
        let outcome = self.outcome(&request);
        call.answer(outcome);
    }

    fn requests(&self) -> Vec<u8> {
        let counted = self.requests.iter().zip(0..).filter_map(|(count, opcode)| {
            let count = count.load(Ordering::Relaxed);
            (count > 0).then(|| format!("{} {count}\n", opcode::name(opcode)))
        });
        counted.collect::<String>().into_bytes()
    }

    fn outcome(&self, request: &Request<'_>) -> Outcome {
        let node = request.node;
        match request.operation {
            Operation::BatchForget(nodes) => {
                nodes.iter().for_each(|one| self.nodes.forget(one.nodeid, one.nlookup));
                Ok(Answer::Done)
            }
            Operation::CopyFileRange(copy) => {
                self.copy(node, copy).map(|count| Answer::Written(count as u32))
            }
            Operation::CopyFileRange64(copy) => self.copy(node, copy).map(Answer::Copied),
            Operation::Create(create, name) => self.create(request, create, name),
            Operation::Fallocate(allocate) => self.allocate(node, allocate),
            Operation::Forget(count) => {
                self.nodes.forget(node, count);
                Ok(Answer::Done)
            }
            Operation::Getattr(_) => self.attributes(node),
            Operation::Getxattr(get, name) => self.get_xattr(node, name, get.size),
            Operation::Ioctl(ioctl, argument) => self.ioctl(node, ioctl, argument),
            Operation::Link { old_node, name } => self.link(node, old_node, name),
            Operation::Listxattr(list) => self.list_xattrs(node, list.size),
            Operation::Lookup(name) => self.look_up(node, name),
            Operation::Lseek(seek) => self.seek(node, seek),
            Operation::Mkdir(make, name) => self.make_directory(request, make, name),
            Operation::Mknod(make, name) => self.make_node(request, make, name),
            Operation::Open(open) if !self.features.stateless => self.open(node, open),
            Operation::Readdir(read) => self.list(node, read, false),
            Operation::Readdirplus(read) => self.list(node, read, true),
            Operation::Readlink => self.read_link(node),
            Operation::Release(_) => Ok(Answer::Done),
            Operation::Removexattr(name) => self.remove_xattr(node, name),
            Operation::Rename { new_dir, flags, name, new_name } => {
                self.rename((node, name), (new_dir, new_name), flags)
            }
            Operation::Rmdir(name) => self.remove_directory(node, name),
            Operation::Setattr(set) => self.set_attributes(node, set),
            Operation::Setxattr { name, value, flags, .. } => self.set_xattr(node, name, value, flags),
            Operation::Statfs => Ok(Answer::Statfs(self.usage())),
            Operation::Symlink { name, target } => self.make_symlink(request, name, target),
            Operation::Tmpfile(create) => self.make_tmpfile(request, create),
            Operation::Unlink(name) => self.unlink(node, name),
            Operation::Write(write, bytes) => self.write(node, write, bytes),
            // After ENOSYS, the kernel stops sending FLUSH, FSYNC, ACCESS and OPENDIR, none of which is
            // needed.
            _ => Err(Errno::NOSYS),
        }
    }

    fn open(&self, node: u64, open: &fuse::abi::OpenIn) -> Outcome {
        if open.flags & libc::O_TRUNC as u32 != 0 {
            self.truncate(node)?;
        }
        let open_flags = fuse::abi::FOPEN_KEEP_CACHE | fuse::abi::FOPEN_NOFLUSH;
        Ok(Answer::Opened(OpenOut { open_flags, ..OpenOut::default() }))
    }

    /// Builds the STATFS reply. It reports a huge size, since the only real limit of this file system is
    /// memory.
    fn usage(&self) -> StatfsOut {
        let blocks = 1 << 28;
        StatfsOut {
            blocks,
            bfree: blocks,
            bavail: blocks,
            files: u64::from(u32::MAX),
            ffree: u64::from(u32::MAX) - self.nodes.len(),
            bsize: 4096,
            frsize: 4096,
            namelen: 255,
            ..StatfsOut::default()
        }
    }
}
