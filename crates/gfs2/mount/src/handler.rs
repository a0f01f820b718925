//! Translates FUSE requests into file system operations.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use cluster_api::dlm::{FileRange, Mode, PlockOp, PlockResult};
use fuse::abi::{
    AttrOut, CreateIn, CreateOut, EntryOut, FATTR_SIZE, FITRIM, FOPEN_CACHE_DIR, FOPEN_DIRECT_IO,
    FOPEN_KEEP_CACHE, FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR, FS_IOC_GETFLAGS, FS_IOC_SETFLAGS, FallocateIn,
    FileLock, FsXattr, IoctlIn, LK_FLOCK, LkIn, LseekIn, OpenOut, READ_LOCKOWNER, RELEASE_FLOCK_UNLOCK,
    ROOT_ID, ReadIn, SetattrIn, StatfsOut, TrimRange, WriteIn,
};
use fuse::{Answer, Call, Device, Directory, Entry, Errno, MountFlags, Notifier, Operation, Request};
use gfs2_fs::{
    Attributes, Error, FileSystem, FileType, Flags, Namespace, NewInode, RenameMode, Seek, SetXattrMode,
    Timestamp, for_request, ignoring_quota_limits,
};
use rustc_hash::FxHashSet;
use supervisor::mount::Traffic;

use crate::attributes::{
    self, CACHE_TIMEOUT, attr, chattr_flags, decode_device, flags_of_chattr, flags_of_fsxattr, fsxattr,
};
use crate::caller;
use crate::dlm::DlmClient;
use crate::kernel_cache::KernelCache;
use crate::low_space::LowSpace;
use crate::privileges;
use crate::unlinked::UnlinkedInodes;

/// Number of directory entries fetched per batch: more than fit, with attributes, into a one-page READDIRPLUS
/// reply.
const READDIR_BATCH: usize = 64;

/// Constants from linux/fs.h, linux/falloc.h and linux/xattr.h.
const RENAME_NOREPLACE: u32 = 1;
const RENAME_EXCHANGE: u32 = 2;
const FALLOC_KEEP_SIZE: u32 = 1;
const FALLOC_PUNCH_HOLE: u32 = 2;
const XATTR_CREATE: u32 = 1;
const XATTR_REPLACE: u32 = 2;
const SEEK_DATA: u32 = 3;
const SEEK_HOLE: u32 = 4;

type Outcome = Result<Answer, Errno>;

/// Answers the FUSE requests of one mount. The server's threads call `serve` concurrently.
///
/// On a shared mount, a request's glocks are held until its reply is sent. On a single-node mount, a request
/// that is resent after a worker restart is not executed twice.
pub struct Handler {
    pub fs: FileSystem,
    pub unlinked: UnlinkedInodes,
    pub low_space: LowSpace,
    pub traffic: Traffic,
    notifier: Notifier<Arc<Device>>,
    /// The bits of the current `MountFlags`, which a remount changes.
    flags: AtomicU32,
    root: u64,
    block_bytes: u32,
    /// IDs of requests that a previous worker completed, but may not have answered.
    completed: FxHashSet<u64>,
    /// The connection to the lock manager, on a shared mount.
    pub dlm: Option<Arc<DlmClient>>,
    /// Other nodes may have the file system mounted.
    is_shared: bool,
    /// The kernel may cache directory entries, because they never go stale or can be expired.
    caches_dentries: bool,
    /// The next file handle number, on a shared mount.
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
    /// Creates the handler, and installs cache invalidation on a shared mount. `done` lists requests
    /// that must not be executed again if resent.
    pub fn new(
        fs: FileSystem,
        unlinked: UnlinkedInodes,
        low_space: LowSpace,
        notifier: Notifier<Arc<Device>>,
        flags: MountFlags,
        completed: FxHashSet<u64>,
        dlm: Option<Arc<DlmClient>>,
    ) -> Result<Self, Error> {
        let (root, statistics) = (fs.root()?, fs.statfs()?);
        let flags = AtomicU32::new(flags.bits());
        let (mut caches_dentries, is_shared) = (true, dlm.is_some());
        if is_shared {
            let kernel_cache = KernelCache::new(notifier.clone(), root);
            caches_dentries = kernel_cache.can_expire_dentries();
            fs.set_invalidator(kernel_cache);
        }
        Ok(Self {
            fs,
            unlinked,
            low_space,
            traffic: Traffic::default(),
            notifier,
            flags,
            root,
            block_bytes: statistics.block_bytes,
            completed,
            dlm,
            is_shared,
            caches_dentries,
            next_file_handle: AtomicU64::new(1),
        })
    }

    /// The mount's current flags, such as read-only and the atime mode.
    pub fn flags(&self) -> MountFlags {
        MountFlags::from_bits_retain(self.flags.load(Relaxed))
    }

    /// Replaces the mount's flags after a remount.
    pub fn set_flags(&self, flags: MountFlags) {
        self.flags.store(flags.bits(), Relaxed);
    }

    /// The FUSE node ID of inode `ino`.
    pub fn node_id(&self, ino: u64) -> u64 {
        attributes::node_id(ino, self.root)
    }

    fn ino(&self, node: u64) -> u64 {
        if node == ROOT_ID { self.root } else { node }
    }

    fn entry(&self, inode: &Attributes) -> EntryOut {
        let entry = attributes::entry(inode, self.root, self.block_bytes, self.cache_timeout());
        // Expiring a directory's dentry would unmount anything mounted on it, so never cache one.
        let may_be_mounted_on = inode.file_type() == Some(FileType::Directory);
        if self.is_shared && (may_be_mounted_on || !self.caches_dentries) {
            entry.looked_up_each_time()
        } else {
            entry
        }
    }

    /// Builds an entry reply and counts it as one kernel lookup of the inode.
    fn counted_entry(&self, inode: &Attributes) -> EntryOut {
        self.fs.inc_lookup_count(inode.ino);
        self.entry(inode)
    }

    /// The cache timeout for the current reply: zero if another node is waiting for one of its glocks.
    fn cache_timeout(&self) -> Duration {
        if self.fs.is_reply_cacheable() { CACHE_TIMEOUT } else { Duration::ZERO }
    }

    /// Chooses the file handle and caching mode for an open file. `flags` are those of open(2).
    fn next_file_handle(&self, ino: u64, flags: u32) -> Result<OpenOut, Errno> {
        let access = flags & libc::O_ACCMODE as u32;
        if !self.is_shared {
            return Ok(self.low_space.open(&self.fs, access != libc::O_RDONLY as u32));
        }
        if access == libc::O_RDWR as u32 {
            self.fs.add_mapping(ino).map_err(errno_of)?;
        }
        // Writes bypass the page cache, because the kernel's idea of the size and contents may be stale.
        let is_read = access == libc::O_RDONLY as u32;
        let open_flags = if is_read { FOPEN_KEEP_CACHE } else { FOPEN_DIRECT_IO };
        Ok(OpenOut { open_flags, fh: self.next_file_handle.fetch_add(1, Relaxed), ..OpenOut::default() })
    }

    /// Answers a WRITE request on a shared mount.
    fn write_shared(&self, call: Call) {
        let request = call.request();
        let Operation::Write(write, bytes) = request.operation else { return };
        let (node, ino) = (request.node, self.ino(request.node));
        let written = self.drop_privileges(ino, write).and_then(|()| {
            if write.flags & libc::O_APPEND as u32 != 0 {
                // Ignore the kernel's offset: another node may have extended the file since.
                return self.fs.append(ino, bytes);
            }
            self.fs.write(ino, write.offset, bytes).map(|()| write.offset)
        });
        let (size, is_from_cache) = (write.size, write.write_flags & fuse::abi::WRITE_CACHE != 0);
        match written {
            Ok(offset) if !is_from_cache && self.fs.has_cached_pages(ino) => {
                // The kernel invalidated this range before the write, but a reader may have cached it again.
                // Invalidate in another thread, because that waits for reads which this thread may have to
                // answer.
                let notifier = self.notifier.clone();
                std::thread::spawn(move || {
                    let _ = notifier.invalidate_inode(node, offset as i64, size.into());
                    call.answer(Ok(Answer::Written(size)));
                });
            }
            written => call.answer(written.map(|_| Answer::Written(size)).map_err(errno_of)),
        }
    }

    fn lock(&self, ino: u64, args: &LkIn, waits: bool, request: &Request<'_>) -> Outcome {
        let kind = args.lk.kind as i32;
        if args.lk_flags & LK_FLOCK != 0 {
            return self.flock(ino, args.owner, kind, waits, request).map(|()| Answer::Done);
        }
        let op = match kind {
            libc::F_UNLCK => PlockOp::Unlock,
            _ if waits => PlockOp::Wait,
            _ => PlockOp::Try,
        };
        match self.plock(ino, args, op, request)? {
            PlockResult::Busy { .. } => Err(Errno::AGAIN),
            _ => Ok(Answer::Done),
        }
    }

    fn plock(&self, ino: u64, args: &LkIn, op: PlockOp, request: &Request<'_>) -> Result<PlockResult, Errno> {
        let dlm = self.dlm.as_ref().ok_or(Errno::NOSYS)?;
        let range = FileRange {
            file: ino,
            start: args.lk.start,
            end: args.lk.end,
            owner: args.owner,
            pid: args.lk.pid,
            is_exclusive: args.lk.kind as i32 == libc::F_WRLCK,
        };
        dlm.plock(op, range, args.fh, request.unique.number())
    }

    fn flock(
        &self,
        ino: u64,
        owner: u64,
        kind: i32,
        waits: bool,
        request: &Request<'_>,
    ) -> Result<(), Errno> {
        let dlm = self.dlm.as_ref().ok_or(Errno::NOSYS)?;
        let mode = match kind {
            libc::F_RDLCK => Some(Mode::Pr),
            libc::F_WRLCK => Some(Mode::Ex),
            _ => None,
        };
        dlm.flock(ino, owner, mode, waits, request.unique.number())
    }

    fn drop_privileges(&self, ino: u64, write: &WriteIn) -> Result<(), Error> {
        let is_due = write.write_flags & fuse::abi::WRITE_KILL_SUIDGID != 0;
        if is_due { privileges::drop_all(&self.fs, ino) } else { Ok(()) }
    }

    /// Executes a request and sends its reply, or hands it to another thread if it must wait for writeback.
    pub fn serve(&self, call: Call) {
        let request = call.request();
        self.traffic.count(&request.operation);
        if let Operation::Read(read) = request.operation {
            let (ino, ReadIn { offset, size, read_flags, .. }) = (self.ino(request.node), *read);
            // Direct reads carry a lock owner; reads that fill the page cache do not.
            if self.is_shared && read_flags & READ_LOCKOWNER == 0 {
                let _reply_guard = self.fs.begin_reply();
                return call.answer_read(size, |into| {
                    self.fs.read_for_page_cache(ino, offset, into).map_err(errno_of)
                });
            }
            return call.answer_read(size, |into| self.fs.read(ino, offset, into).map_err(errno_of));
        }
        if matches!(request.operation, Operation::Getattr(asked) if self.low_space.must_defer(&self.fs, asked))
        {
            return self.low_space.defer(call);
        }
        if self.is_shared && matches!(request.operation, Operation::Write(..)) {
            return self.write_shared(call);
        }
        if let (Operation::Interrupt(request), Some(dlm)) = (request.operation, &self.dlm) {
            // INTERRUPT needs no reply.
            return dlm.interrupt(request.number());
        }
        let _reply_guard = self.fs.begin_reply();
        let outcome = match self.answer_once(&request) {
            // Check the capability only after a refusal, because that takes longer than most requests.
            Err(Errno::DQUOT) if caller::may_exceed_quotas(request.pid) => {
                ignoring_quota_limits(|| self.answer_once(&request))
            }
            outcome => outcome,
        };
        call.answer(outcome);
    }

    /// Answers the GETATTR requests deferred by `LowSpace`, each after writing back the file's dirty pages.
    /// Returns when the channel closes.
    pub fn answer_deferred_getattrs(&self, calls: &Receiver<Call>) {
        for call in calls {
            let node = call.request().node;
            let ino = self.ino(node);
            let answer = self.low_space.write_back(node, ino).and_then(|()| {
                let inode = self.fs.attributes(ino).map_err(errno_of)?;
                Ok(Answer::Attr(AttrOut::new(attr(&inode, self.block_bytes), Duration::ZERO)))
            });
            call.answer(answer);
        }
    }

    fn answer_once(&self, request: &Request<'_>) -> Outcome {
        if !is_non_idempotent(&request.operation) {
            return self.answer(request);
        }
        let number = request.unique.number();
        if request.unique.is_resent() && self.completed.contains(&number) {
            self.replay_reply(request)
        } else {
            for_request(number, || self.answer(request))
        }
    }

    /// Rebuilds the reply to a resent request that a previous worker has already executed.
    fn replay_reply(&self, request: &Request<'_>) -> Outcome {
        let dir = self.ino(request.node);
        match request.operation {
            Operation::Mknod(_, name)
            | Operation::Mkdir(_, name)
            | Operation::Symlink { name, .. }
            | Operation::Link { name, .. } => self.lookup(dir, name),
            Operation::Create(args, name) => {
                let inode = self.fs.lookup(dir, name.as_bytes()).map_err(errno_of)?;
                let open = self.next_file_handle(inode.ino, args.flags)?;
                Ok(Answer::Created(CreateOut { entry: self.counted_entry(&inode), open }))
            }
            _ => Ok(Answer::Done),
        }
    }

    fn answer(&self, request: &Request<'_>) -> Outcome {
        let ino = self.ino(request.node);
        match request.operation {
            Operation::Lookup(name) => self.lookup(ino, name),
            Operation::Forget(times) => {
                self.forget(ino, times);
                Ok(Answer::Done)
            }
            Operation::BatchForget(all) => {
                all.iter().for_each(|one| self.forget(self.ino(one.nodeid), one.nlookup));
                Ok(Answer::Done)
            }
            Operation::Getattr(_) => self.attributes(&self.fs.attributes(ino).map_err(errno_of)?),
            Operation::Setattr(args) => self.set_attributes(ino, args),
            Operation::Readlink => {
                self.update_atime(ino, MountFlags::NOATIME);
                self.fs.read_link(ino).map(Answer::Bytes).map_err(errno_of)
            }
            Operation::Mknod(args, name) => {
                self.create(request, name, args.mode, args.umask, decode_device(args.rdev), b"")
            }
            Operation::Mkdir(args, name) => self.create(
                request,
                name,
                args.mode & 0o7777 | FileType::Directory as u32,
                args.umask,
                (0, 0),
                b"",
            ),
            Operation::Symlink { name, target } => {
                self.create(request, name, FileType::Symlink as u32 | 0o777, 0, (0, 0), target.as_bytes())
            }
            Operation::Create(args, name) => self.create_and_open(request, args, name),
            Operation::Link { old_node, name } => {
                let inode = self.fs.link(self.ino(old_node), ino, name.as_bytes()).map_err(errno_of)?;
                Ok(Answer::Entry(self.counted_entry(&inode)))
            }
            Operation::Unlink(name) => self.unlink(ino, name, false),
            Operation::Rmdir(name) => self.unlink(ino, name, true),
            Operation::Rename { new_dir, flags, name, new_name } => {
                self.rename((ino, name.as_bytes()), (self.ino(new_dir), new_name.as_bytes()), flags)
            }
            Operation::Open(args) => self.open(ino, args.flags),
            Operation::Opendir(_) => {
                self.update_atime(ino, MountFlags::NOATIME | MountFlags::NODIRATIME);
                let open_flags = if self.is_shared { 0 } else { FOPEN_KEEP_CACHE | FOPEN_CACHE_DIR };
                Ok(Answer::Opened(OpenOut { open_flags, ..OpenOut::default() }))
            }
            Operation::Release(release) => {
                self.low_space.closed(ino, release.fh);
                if release.release_flags & RELEASE_FLOCK_UNLOCK != 0 {
                    self.flock(ino, release.lock_owner, libc::F_UNLCK, false, request)?;
                }
                if let Some(dlm) = &self.dlm {
                    dlm.release_plocks_of_file(ino, release.fh)?;
                }
                if release.flags & libc::O_ACCMODE as u32 == libc::O_RDWR as u32 {
                    self.fs.remove_mapping(ino);
                }
                self.fs.release_reservation(ino);
                Ok(Answer::Done)
            }
            Operation::Releasedir(_) => Ok(Answer::Done),
            Operation::Readdir(read) => self.list(ino, read, false),
            Operation::Readdirplus(read) => self.list(ino, read, true),
            Operation::Write(write, bytes) => {
                self.drop_privileges(ino, write).map_err(errno_of)?;
                let done = self.fs.write(ino, write.offset, bytes);
                self.low_space.written(&self.fs, request.node, ino, write, &done);
                done.map(|()| Answer::Written(write.size)).map_err(errno_of)
            }
            Operation::Setlk(args) => self.lock(ino, args, false, request),
            Operation::Setlkw(args) => self.lock(ino, args, true, request),
            Operation::Getlk(args) => {
                let lk = match self.plock(ino, args, PlockOp::Test, request)? {
                    PlockResult::Busy { start, end, is_exclusive, pid } => {
                        let kind = if is_exclusive { libc::F_WRLCK } else { libc::F_RDLCK };
                        FileLock { start, end, kind: kind as u32, pid }
                    }
                    _ => FileLock { kind: libc::F_UNLCK as u32, ..args.lk },
                };
                Ok(Answer::Lock(lk))
            }
            Operation::Flush(flush) => {
                let dlm = self.dlm.as_ref().ok_or(Errno::NOSYS)?;
                dlm.release_plocks_of_owner(ino, flush.lock_owner).map(|()| Answer::Done)
            }
            Operation::Fallocate(args) => self.allocate(ino, args),
            Operation::Lseek(args) => self.seek(ino, args),
            Operation::Fsync(_) | Operation::Fsyncdir(_) | Operation::Syncfs => {
                self.fs.sync().map(|()| Answer::Done).map_err(errno_of)
            }
            Operation::Destroy => {
                // The kernel releases the device only after this reply, so end any freeze first.
                let _ = self.fs.thaw();
                self.unlinked.shut_down();
                self.fs.close().map(|()| Answer::Done).map_err(errno_of)
            }
            Operation::Statfs => self.statfs(),
            Operation::Getxattr(args, name) => self.xattr(ino, name, args.size),
            Operation::Listxattr(args) => self.xattr_names(ino, args.size),
            Operation::Setxattr { name, value, flags, setxattr_flags } => {
                self.set_xattr(ino, name, value, flags, setxattr_flags)
            }
            Operation::Removexattr(name) => {
                let (space, name) = split(name)?;
                self.fs.remove_xattr(ino, space, name).map(|()| Answer::Done).map_err(errno_of)
            }
            Operation::Ioctl(IoctlIn { cmd: FITRIM, .. }, bytes) => self.trim(request.uid, bytes),
            Operation::Ioctl(args, bytes) => self.ioctl(ino, args, bytes),
            _ => Err(Errno::NOSYS),
        }
    }

    fn forget(&self, ino: u64, times: u64) {
        if self.fs.dec_lookup_count(ino, times) {
            self.unlinked.add(ino);
        }
        self.unlinked.forgotten(ino);
    }

    fn lookup(&self, dir: u64, name: &OsStr) -> Outcome {
        match self.fs.lookup(dir, name.as_bytes()) {
            Ok(inode) => Ok(Answer::Entry(self.counted_entry(&inode))),
            // The kernel may cache the negative entry.
            Err(Error::Refused(Errno::NOENT)) if self.caches_dentries => {
                Ok(Answer::Entry(EntryOut::absent(self.cache_timeout())))
            }
            Err(error) => Err(errno_of(error)),
        }
    }

    fn attributes(&self, inode: &Attributes) -> Outcome {
        Ok(Answer::Attr(AttrOut::new(attr(inode, self.block_bytes), self.cache_timeout())))
    }

    fn set_attributes(&self, ino: u64, args: &SetattrIn) -> Outcome {
        let changes = privileges::apply_to_setattr(&self.fs, ino, args, attributes::changes(args, now()))
            .map_err(errno_of)?;
        if args.valid & FATTR_SIZE != 0 {
            self.fs.resize(ino, args.size).map_err(errno_of)?;
        }
        self.attributes(&self.fs.set_attributes(ino, &changes).map_err(errno_of)?)
    }

    fn new_inode(
        &self,
        request: &Request<'_>,
        name: &OsStr,
        mode: u32,
        umask: u32,
        device: (u32, u32),
        target: &[u8],
    ) -> Result<Attributes, Errno> {
        let new = NewInode { mode, umask, uid: request.uid, gid: request.gid, device, target };
        self.fs.create(self.ino(request.node), name.as_bytes(), &new).map_err(errno_of)
    }

    fn create(
        &self,
        request: &Request<'_>,
        name: &OsStr,
        mode: u32,
        umask: u32,
        device: (u32, u32),
        target: &[u8],
    ) -> Outcome {
        Ok(Answer::Entry(self.counted_entry(&self.new_inode(request, name, mode, umask, device, target)?)))
    }

    fn create_and_open(&self, request: &Request<'_>, args: &CreateIn, name: &OsStr) -> Outcome {
        let mode = args.mode & 0o7777 | FileType::Regular as u32;
        let inode = match self.new_inode(request, name, mode, args.umask, (0, 0), b"") {
            // Another node created the name first. ESTALE makes the kernel repeat the lookup and open the
            // existing file.
            Err(Errno::EXIST) if self.is_shared && args.flags & libc::O_EXCL as u32 == 0 => {
                return Err(Errno::STALE);
            }
            made => made?,
        };
        self.fs.inc_lookup_count(inode.ino);
        // Opening may wait for other nodes, which makes the attributes uncacheable, so build the entry
        // afterwards.
        let open = self.next_file_handle(inode.ino, args.flags)?;
        Ok(Answer::Created(CreateOut { entry: self.entry(&inode), open }))
    }

    fn unlink(&self, dir: u64, name: &OsStr, is_directory: bool) -> Outcome {
        let (ino, was_last) = self.fs.unlink(dir, name.as_bytes(), is_directory).map_err(errno_of)?;
        if was_last {
            self.unlinked.add(ino);
        }
        Ok(Answer::Done)
    }

    fn rename(&self, from: (u64, &[u8]), to: (u64, &[u8]), flags: u32) -> Outcome {
        let how = match flags {
            0 => RenameMode::Replace,
            RENAME_NOREPLACE => RenameMode::NoReplace,
            RENAME_EXCHANGE => RenameMode::Exchange,
            _ => return Err(Errno::INVAL),
        };
        if let Some(replaced) = self.fs.rename(from, to, how).map_err(errno_of)? {
            self.unlinked.add(replaced);
        }
        Ok(Answer::Done)
    }

    /// Updates the access time when an inode is opened or its link is read, since later reads may be served
    /// from the kernel's cache. Does nothing if a mount flag in `unless` is set.
    fn update_atime(&self, ino: u64, unless: MountFlags) {
        let flags = self.flags();
        if flags.intersects(unless) {
            return;
        }
        let is_strict = flags.contains(MountFlags::STRICTATIME);
        // A failed atime update must not fail the read.
        if self.fs.update_atime(ino, is_strict).unwrap_or(false) {
            let _ = self.notifier.invalidate_inode(self.node_id(ino), -1, 0);
        }
    }

    /// Handles OPEN. Enforces the immutable and append-only flags, which the kernel does not know about.
    fn open(&self, ino: u64, flags: u32) -> Outcome {
        let access = flags & libc::O_ACCMODE as u32;
        let writes = access != libc::O_RDONLY as u32;
        if access != libc::O_WRONLY as u32 {
            self.update_atime(ino, MountFlags::NOATIME);
        }
        if writes {
            let inode = self.fs.attributes(ino).map_err(errno_of)?;
            let only_appends = flags & libc::O_APPEND as u32 != 0 && flags & libc::O_TRUNC as u32 == 0;
            if inode.flags.contains(Flags::IMMUTABLE)
                || inode.flags.contains(Flags::APPEND_ONLY) && !only_appends
            {
                return Err(Errno::PERM);
            }
        }
        Ok(Answer::Opened(self.next_file_handle(ino, flags)?))
    }

    fn list(&self, dir: u64, read: &ReadIn, with_attributes: bool) -> Outcome {
        let mut out = Directory::new(read.size);
        let mut from = read.offset;
        loop {
            let names = if with_attributes {
                self.fs.list_with_attributes(dir, from, READDIR_BATCH)
            } else {
                let names = self.fs.list(dir, from, READDIR_BATCH);
                names.map(|names| names.into_iter().map(|name| (name, None)).collect())
            };
            let names = names.map_err(errno_of)?;
            let Some((last, _)) = names.last() else { break };
            from = last.next;
            for (name, inode) in &names {
                let entry = Entry {
                    ino: name.ino,
                    next_offset: name.next,
                    kind: u32::from(name.kind),
                    name: OsStr::from_bytes(&name.name),
                };
                let known = inode.as_ref().map_or_else(EntryOut::default, |inode| self.entry(inode));
                let fits = if with_attributes { out.push_plus(&known, &entry) } else { out.push(&entry) };
                if !fits {
                    return Ok(Answer::Bytes(out.into_bytes()));
                }
                inode.iter().for_each(|inode| self.fs.inc_lookup_count(inode.ino));
            }
            if self.is_shared {
                // Another batch would release the glocks that protect the entries already in the reply.
                break;
            }
        }
        Ok(Answer::Bytes(out.into_bytes()))
    }

    fn allocate(&self, ino: u64, args: &FallocateIn) -> Outcome {
        let end = args.offset.checked_add(args.length).ok_or(Errno::FBIG)?;
        let range = args.offset..end;
        let done = match args.mode {
            0 => self.fs.allocate(ino, range, false),
            FALLOC_KEEP_SIZE => self.fs.allocate(ino, range, true),
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_PUNCH_HOLE => self.fs.punch_hole(ino, range),
            _ => return Err(Errno::OPNOTSUPP),
        };
        done.map(|()| Answer::Done).map_err(errno_of)
    }

    fn seek(&self, ino: u64, args: &LseekIn) -> Outcome {
        let wanted = match args.whence {
            SEEK_DATA => Seek::Data,
            SEEK_HOLE => Seek::Hole,
            _ => return Err(Errno::INVAL),
        };
        self.fs.seek(ino, args.offset, wanted).map(Answer::Offset).map_err(errno_of)
    }

    fn statfs(&self) -> Outcome {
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

    fn xattr(&self, ino: u64, name: &OsStr, size: u32) -> Outcome {
        let (space, name) = split(name)?;
        xattr_reply(self.fs.xattr(ino, space, name).map_err(errno_of)?, size)
    }

    fn xattr_names(&self, ino: u64, size: u32) -> Outcome {
        let names = self.fs.xattr_names(ino).map_err(errno_of)?;
        xattr_reply(names.into_iter().flat_map(|name| name.into_iter().chain([0])).collect(), size)
    }

    fn set_xattr(&self, ino: u64, name: &OsStr, value: &[u8], flags: u32, extended_flags: u32) -> Outcome {
        let (space, name) = split(name)?;
        let how = match flags {
            XATTR_CREATE => SetXattrMode::Create,
            XATTR_REPLACE => SetXattrMode::Replace,
            _ => SetXattrMode::Any,
        };
        self.fs.set_xattr(ino, space, name, value, how).map_err(errno_of)?;
        if extended_flags & fuse::abi::SETXATTR_ACL_KILL_SGID != 0 {
            privileges::drop_setgid(&self.fs, ino).map_err(errno_of)?;
        }
        Ok(Answer::Done)
    }

    /// Handles the FITRIM ioctl of fstrim(8), which only root may use.
    fn trim(&self, user: u32, bytes: &[u8]) -> Outcome {
        if user != 0 {
            return Err(Errno::PERM);
        }
        let args = TrimRange::from_bytes(bytes).ok_or(Errno::INVAL)?;
        let range = args.start..args.start.saturating_add(args.len);
        let len = self.fs.trim(range, args.minlen).map_err(errno_of)?;
        Ok(Answer::Ioctl(0, TrimRange { len, ..args }.to_bytes()))
    }

    fn ioctl(&self, ino: u64, args: &IoctlIn, bytes: &[u8]) -> Outcome {
        let inode = self.fs.attributes(ino).map_err(errno_of)?;
        let is_directory = inode.file_type() == Some(FileType::Directory);
        let set = |flags: Option<(Flags, Flags)>| {
            let (wanted, mask) = flags.ok_or(Errno::OPNOTSUPP)?;
            self.fs.set_flags(ino, wanted, mask).map_err(errno_of)?;
            Ok(Answer::Ioctl(0, Vec::new()))
        };
        match args.cmd {
            FS_IOC_GETFLAGS => Ok(Answer::Ioctl(0, chattr_flags(&inode).to_ne_bytes().to_vec())),
            FS_IOC_FSGETXATTR => Ok(Answer::Ioctl(0, fsxattr(&inode).to_bytes())),
            FS_IOC_SETFLAGS => {
                let bits = bytes.first_chunk().map(|bits| u32::from_ne_bytes(*bits)).ok_or(Errno::INVAL)?;
                set(flags_of_chattr(bits, is_directory))
            }
            FS_IOC_FSSETXATTR => {
                set(flags_of_fsxattr(&FsXattr::from_bytes(bytes).ok_or(Errno::INVAL)?, is_directory))
            }
            _ => Err(Errno::NOTTY),
        }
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

fn split(name: &OsStr) -> Result<(Namespace, &[u8]), Errno> {
    Namespace::split(name.as_bytes()).ok_or(Errno::OPNOTSUPP)
}

/// Builds an xattr reply: the length if `size` is 0, otherwise the bytes, or ERANGE if they exceed `size`.
fn xattr_reply(bytes: Vec<u8>, size: u32) -> Outcome {
    match size as usize {
        0 => Ok(Answer::XattrSize(bytes.len() as u32)),
        low_space if low_space < bytes.len() => Err(Errno::RANGE),
        _ => Ok(Answer::Bytes(bytes)),
    }
}
