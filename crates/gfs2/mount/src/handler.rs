//! Translates FUSE requests into file system operations.

mod atime;
mod durability;
mod file;
mod ioctl;
mod locks;
mod mapped;
mod namespace;
mod write;
mod write_reply;
mod xattr;

use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use fuse::abi::{AttrOut, EntryOut, FITRIM, IoctlIn, ROOT_ID, StatfsOut};
use fuse::{Answer, Call, Device, Errno, MountFlags, Notifier, Operation, Request, Session};
use gfs2_fs::{
    Attributes, Delivery, EntryName, Error, FileRequest, FileSystem, FileType, HandoverKey, HandoverStore,
    LockDlm, NewInode, RequestContext, Resends, Timestamp,
};
use rustc_hash::FxHashSet;
use supervisor::mount::Traffic;

use crate::append_order::AppendOrder;
use crate::attributes::{self, CACHE_TIMEOUT, attr, decode_device};
use crate::cached_reads::CachedReads;
use crate::caller::{Caller, uptime_ns};
use crate::dentry_names::DentryNames;
use crate::direct_writes::DirectWrites;
use crate::failed_writes::FailedWrites;
use crate::handover_table::HandoverTable;
use crate::kernel_cache::may_cache_dentries;
use crate::mappings::Mappings;
use crate::options::MountRequest;
use crate::selinux::{Policy, SELINUXFS};
use crate::sync_window;
use crate::uncached_files::UncachedFiles;
use crate::write_errors::WriteErrors;
use durability::UNIQUE_HANDLE_MIN;
use namespace::new_inode;

type Outcome = Result<Answer, Errno>;

/// An opened file system, with what the worker needs to serve it.
pub struct Mounted {
    pub fs: Arc<FileSystem>,
    /// The requests that a previous worker executed, which must not be executed again if the kernel resends them.
    pub completed: FxHashSet<u64>,
    pub shared: Option<SharedState>,
}

/// The parts that only a shared mount has.
pub struct SharedState {
    pub dlm: Arc<LockDlm>,
    pub handover: Arc<HandoverTable>,
    pub names: Arc<DentryNames>,
}

/// Answers the FUSE requests of one mount. The server's threads call `serve` concurrently.
///
/// On a shared mount, a request's glocks are held until its reply is sent. A request
/// that is resent after a worker restart is not executed twice.
pub struct Handler {
    pub fs: Arc<FileSystem>,
    mappings: Arc<Mappings>,
    append_order: AppendOrder,
    direct_writes: Arc<DirectWrites>,
    uncached_files: UncachedFiles,
    cached_reads: CachedReads,
    failed_writes: FailedWrites,
    write_errors: WriteErrors,
    /// Present if this node has SELinux.
    policy: Option<Policy>,
    /// The kernel does not pass on sync(2) and syncfs(2).
    lacks_syncfs: bool,
    pub traffic: Traffic,
    notifier: Notifier<Arc<Device>>,
    /// The bits of the current `MountFlags`, which a remount changes.
    flags: AtomicU32,
    root: u64,
    block_bytes: u32,
    /// The IDs of the FUSE requests that the previous daemon process executed before it died, but may not
    /// have answered. If the kernel resends one, it must not be executed again.
    completed: FxHashSet<u64>,
    shared: Option<SharedState>,
    resends: Resends,
    /// Other nodes may have the file system mounted.
    is_shared: bool,
    /// The kernel may cache directory entries, because they never go stale or can be expired.
    caches_dentries: bool,
    /// The number for the next FUSE file handle. It exceeds those of all previous workers.
    next_file_handle: AtomicU64,
}

fn errno_of(error: Error) -> Errno {
    error.errno()
}

fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Timestamp { s: since.as_secs() as i64, ns: since.subsec_nanos() }
}

impl Handler {
    pub fn new(
        mounted: Mounted,
        is_resumed: bool,
        notifier: Notifier<Arc<Device>>,
        request: &MountRequest,
    ) -> Result<Self, Error> {
        let Mounted { fs, completed, shared } = mounted;
        let root = fs.root()?;
        let statistics = fs.statfs()?;
        let flags = AtomicU32::new(request.flags.bits());
        let is_shared = shared.is_some();
        let caches_dentries = !is_shared || may_cache_dentries(&notifier, request);
        let first_handle: u64 = shared
            .as_ref()
            .map_or_else(uptime_ns, |shared| shared.handover.first_id().max(UNIQUE_HANDLE_MIN));
        Ok(Self {
            fs,
            mappings: Arc::new(Mappings::new(is_resumed)),
            append_order: AppendOrder::default(),
            direct_writes: Arc::default(),
            uncached_files: UncachedFiles::default(),
            cached_reads: CachedReads::default(),
            failed_writes: FailedWrites::default(),
            write_errors: WriteErrors::default(),
            policy: Policy::open(SELINUXFS.as_ref()),
            lacks_syncfs: sync_window::is_needed(),
            traffic: Traffic::default(),
            notifier,
            flags,
            root,
            block_bytes: statistics.block_bytes,
            completed,
            next_file_handle: AtomicU64::new(first_handle),
            shared,
            resends: Resends::default(),
            is_shared,
            caches_dentries,
        })
    }

    /// The lockspace, on a shared mount.
    pub fn dlm(&self) -> Option<&LockDlm> {
        self.shared.as_ref().map(|shared| &*shared.dlm)
    }

    /// Waits until the previous worker's unanswered requests in `session` are answered, and then
    /// lets other nodes have their inodes.
    pub fn finish_resends(&self, session: &Session<Arc<Device>>, inherited: Vec<(HandoverKey, u64)>) {
        self.resends.wait(|| session.has_requests());
        self.fs.end_resends();
        // These remain if the previous worker exited just after its reply.
        let writes = inherited
            .into_iter()
            .filter(|(key, _)| matches!(key, HandoverKey::WriteOffset(_) | HandoverKey::Written(_)));
        for (key, _) in writes {
            self.shared.as_ref().and_then(|shared| shared.handover.remove(key));
        }
    }

    /// The mount's current flags, such as read-only and the atime mode.
    pub fn flags(&self) -> MountFlags {
        MountFlags::from_bits_retain(self.flags.load(Relaxed))
    }

    /// Replaces the mount's flags after a remount.
    pub fn set_flags(&self, flags: MountFlags) {
        self.flags.store(flags.bits(), Relaxed);
    }

    pub fn node_id(&self, ino: u64) -> u64 {
        attributes::node_id(ino, self.root)
    }

    fn ino(&self, node: u64) -> u64 {
        if node == ROOT_ID { self.root } else { node }
    }

    fn entry(&self, files: &FileRequest<'_>, inode: &Attributes) -> EntryOut {
        let entry = attributes::entry(inode, self.root, self.block_bytes, self.cache_timeout(files));
        let entry = if self.mappings.report(inode) { EntryOut { attr_valid: 0, ..entry } } else { entry };
        if self.caches_dentries { entry } else { entry.looked_up_each_time() }
    }

    /// Builds an entry reply and counts it as one kernel lookup of the inode.
    fn counted_entry(&self, files: &FileRequest<'_>, inode: &Attributes) -> EntryOut {
        files.inc_lookup_count(inode.ino);
        self.entry(files, inode)
    }

    /// How long the kernel may cache the reply: zero if another node is waiting for a glock that the request used.
    fn cache_timeout(&self, files: &FileRequest<'_>) -> Duration {
        if files.is_reply_cacheable() { CACHE_TIMEOUT } else { Duration::ZERO }
    }

    /// Executes a request and sends its reply.
    pub fn serve(&self, call: Call) {
        let request = call.request();
        self.traffic.count(&request.operation);
        let _timer = self.traffic.time(&request.operation);
        // A wait for a file lock may last for ever, and FORGET and INTERRUPT do not keep the order of requests.
        let is_ordered = !matches!(
            request.operation,
            Operation::Setlkw(_) | Operation::Forget(_) | Operation::BatchForget(_) | Operation::Interrupt(_)
        );
        let _resend = is_ordered.then(|| self.resends.begin(self.delivery(&request)));
        if let Operation::Read(&read) = request.operation {
            return self.read(call, read);
        }
        self.write_back_for(&request);
        if let Operation::Write(..) = request.operation {
            return self.answer_write(call);
        }
        if let (Operation::Interrupt(request), Some(dlm)) = (request.operation, self.dlm()) {
            // INTERRUPT needs no reply.
            return dlm.interrupt(request.number());
        }
        let is_synchronous = is_non_idempotent(&request.operation).then(|| self.is_synchronous(&request));
        let caller = Caller::of(&request);
        // On a shared mount, no other node may write between two executions of any request.
        let id = (self.is_shared || is_non_idempotent(&request.operation)).then(|| request.unique.number());
        let files = self.fs.request_with(RequestContext { id, caller: Some(&caller), protects_reply: true });
        let outcome = if is_non_idempotent(&request.operation) && self.delivery(&request) == Delivery::Begun {
            self.replay_reply(&files, &request)
        } else {
            self.answer(&files, &request)
        };
        if let (Some(shared), Ok(answer)) = (&self.shared, &outcome) {
            shared.names.observe(&request, answer);
        }
        call.answer(outcome.and_then(|answer| {
            is_synchronous.map_or(Ok(()), |is_synchronous| self.sync_if(is_synchronous)).map_err(errno_of)?;
            Ok(answer)
        }));
        files.finish();
    }

    fn delivery(&self, request: &Request<'_>) -> Delivery {
        if !request.unique.is_resent() {
            return Delivery::New;
        }
        let handover: Option<&dyn HandoverStore> = self.shared.as_ref().map(|shared| &*shared.handover as _);
        Delivery::of_resent(request.unique.number(), &self.completed, handover)
    }

    /// Rebuilds the reply to a resent request that a previous worker has already executed.
    fn replay_reply(&self, files: &FileRequest<'_>, request: &Request<'_>) -> Outcome {
        let dir = self.ino(request.node);
        match request.operation {
            Operation::Mknod(_, name)
            | Operation::Mkdir(_, name)
            | Operation::Symlink { name, .. }
            | Operation::Link { name, .. } => self.lookup(files, dir, name),
            Operation::Create(args, name) => {
                let inode = files.lookup(dir, name.as_bytes()).map_err(errno_of)?;
                self.open_created(files, &inode, args.flags, Caller::of(request)).map(Answer::Created)
            }
            _ => Ok(Answer::Done),
        }
    }

    fn answer(&self, files: &FileRequest<'_>, request: &Request<'_>) -> Outcome {
        let ino = self.ino(request.node);
        match request.operation {
            Operation::Lookup(name) => self.lookup(files, ino, name),
            Operation::Forget(times) => {
                self.forget(ino, times);
                Ok(Answer::Done)
            }
            Operation::BatchForget(all) => {
                all.iter().for_each(|one| self.forget(self.ino(one.nodeid), one.nlookup));
                Ok(Answer::Done)
            }
            Operation::Getattr(_) => self.attributes(files, &files.attributes(ino).map_err(errno_of)?),
            Operation::Setattr(args) => {
                let inode = self.set_attributes(files, ino, args, Caller::of(request)).map_err(errno_of)?;
                self.sync_for_nfsd(request).map_err(errno_of)?;
                self.attributes(files, &inode)
            }
            Operation::Readlink => {
                self.update_atime(files, ino, false, 0);
                files.read_link(ino).map(Answer::Bytes).map_err(errno_of)
            }
            Operation::Mknod(args, name) => {
                let new = NewInode {
                    device: decode_device(args.rdev),
                    ..new_inode(request, args.mode, args.umask)
                };
                self.create(files, request, name, &new)
            }
            Operation::Mkdir(args, name) => {
                let mode = args.mode & 0o7777 | FileType::Directory as u32;
                self.create(files, request, name, &new_inode(request, mode, args.umask))
            }
            Operation::Symlink { name, target } => {
                let link = new_inode(request, FileType::Symlink as u32 | 0o777, 0);
                self.create(files, request, name, &NewInode { target: target.as_bytes(), ..link })
            }
            Operation::Create(args, name) => self.create_and_open(files, request, args, name),
            Operation::Link { old_node, name } => {
                let inode = files.link(self.ino(old_node), ino, name.as_bytes()).map_err(errno_of)?;
                Ok(Answer::Entry(self.counted_entry(files, &inode)))
            }
            Operation::Unlink(name) => self.unlink(files, ino, name, false),
            Operation::Rmdir(name) => self.unlink(files, ino, name, true),
            Operation::Rename { new_dir, flags, name, new_name } => self.rename(
                files,
                EntryName::new(ino, name.as_bytes()),
                EntryName::new(self.ino(new_dir), new_name.as_bytes()),
                flags,
            ),
            Operation::Open(args) => self.open(files, ino, args.flags, Caller::of(request)),
            Operation::Opendir(args) => self.open_directory(files, ino, args.flags),
            Operation::Release(release) => self.release(files, ino, release, request),
            Operation::Releasedir(_) => Ok(Answer::Done),
            Operation::Readdir(read) => self.list(files, ino, read, false),
            Operation::Readdirplus(read) => self.list(files, ino, read, true),
            Operation::Setlk(args) => self.lock(ino, args, false, request),
            Operation::Setlkw(args) => self.lock(ino, args, true, request),
            Operation::Getlk(args) => self.test_lock(ino, args, request),
            Operation::Flush(flush) => {
                let dlm = self.dlm().ok_or(Errno::NOSYS)?;
                dlm.release_plocks_of_owner(ino, flush.lock_owner).map(|()| Answer::Done)
            }
            Operation::Fallocate(args) => {
                self.allocate(files, ino, args, Caller::of(request)).map_err(errno_of)?;
                self.sync_for_nfsd(request).map(|()| Answer::Done).map_err(errno_of)
            }
            Operation::Lseek(args) => self.seek(files, ino, args),
            Operation::Bmap(args) => self.map_block(files, ino, args),
            Operation::Fsync(args) => self.sync_file(ino, args).map(|()| Answer::Done).map_err(errno_of),
            Operation::Fsyncdir(_) => self.fs.journal().sync().map(|()| Answer::Done).map_err(errno_of),
            Operation::Syncfs => self.sync_all(Caller::of(request)).map(|()| Answer::Done).map_err(errno_of),
            Operation::Destroy => {
                // The kernel releases the device only after this reply, so end any freeze first.
                let _ = self.fs.quiescer().thaw();
                self.fs.unlinked().stop_delete_worker();
                self.fs.close().map(|()| Answer::Done).map_err(errno_of)
            }
            Operation::Statfs => self.statfs(),
            Operation::Getxattr(args, name) => self.xattr(files, ino, name, args.size),
            Operation::Listxattr(args) => self.xattr_names(files, ino, args.size),
            Operation::Setxattr { name, value, flags, setxattr_flags } => {
                self.set_xattr(files, ino, name, value, flags, setxattr_flags)
            }
            Operation::Removexattr(name) => self.remove_xattr(files, ino, name),
            Operation::Ioctl(IoctlIn { cmd: FITRIM, .. }, bytes) => {
                self.trim(files, Caller::of(request), bytes)
            }
            Operation::Ioctl(args, bytes) => self.ioctl(files, ino, args, bytes),
            _ => Err(Errno::NOSYS),
        }
    }

    fn attributes(&self, files: &FileRequest<'_>, inode: &Attributes) -> Outcome {
        let valid = if self.mappings.report(inode) { Duration::ZERO } else { self.cache_timeout(files) };
        Ok(Answer::Attr(AttrOut::new(attr(inode, self.block_bytes), valid)))
    }

    /// Tells the kernel of a change that it does not expect from the request. This waits for no kernel lock, and fails
    /// only after unmount.
    fn invalidate_attributes(&self, ino: u64) {
        let _ = self.notifier.invalidate_inode(self.node_id(ino), -1, 0);
    }

    fn forget(&self, ino: u64, times: u64) {
        self.mappings.forgotten(ino);
        self.cached_reads.forgotten(ino);
        self.fs.unlinked().forget(ino, times);
    }

    fn statfs(&self) -> Outcome {
        self.fs.unlinked().wait_for_deletions();
        let statistics = self.fs.statfs().map_err(errno_of)?;
        Ok(Answer::Statfs(StatfsOut {
            blocks: statistics.blocks,
            bfree: statistics.free,
            bavail: statistics.free,
            files: statistics.inodes + statistics.free,
            ffree: statistics.free,
            bsize: statistics.block_bytes,
            namelen: 255,
            frsize: statistics.block_bytes,
            ..StatfsOut::default()
        }))
    }
}

/// Returns whether repeating the operation would fail or have a different effect.
fn is_non_idempotent(operation: &Operation<'_>) -> bool {
    matches!(
        operation,
        Operation::Mknod(..)
            | Operation::Mkdir(..)
            | Operation::Symlink { .. }
            | Operation::Create(..)
            | Operation::Link { .. }
            | Operation::Unlink(_)
            | Operation::Rmdir(_)
            | Operation::Rename { .. }
            | Operation::Setxattr { .. }
            | Operation::Removexattr(_)
    )
}
