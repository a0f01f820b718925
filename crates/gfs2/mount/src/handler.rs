//! One FUSE request after the other, answered by the file system.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use cluster_engine::dlm::{FileRange, Mode, RangeAct, RangeAnswer};
use front::holder::mount::Traffic;
use fuse::abi::{
    AttrOut, CreateIn, CreateOut, EntryOut, FATTR_SIZE, FITRIM, FOPEN_CACHE_DIR, FOPEN_DIRECT_IO,
    FOPEN_KEEP_CACHE, FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR, FS_IOC_GETFLAGS, FS_IOC_SETFLAGS, FallocateIn,
    FileLock, FsXattr, IoctlIn, LK_FLOCK, LkIn, LseekIn, OpenOut, READ_LOCKOWNER, RELEASE_FLOCK_UNLOCK,
    ROOT_ID, ReadIn, SetattrIn, StatfsOut, TrimRange, WriteIn,
};
use fuse::{Answer, Call, Device, Directory, Entry, Errno, MountFlags, Notifier, Operation, Request};
use gfs2_fs::{
    Attributes, Error, FileSystem, FileType, Flags, Namespace, NewInode, Renaming, Seek, Setting, Timestamp,
    beyond_limits, for_request,
};
use rustc_hash::FxHashSet;

use crate::attributes::{
    self, VALID, attr, chattr_flags, device, flags_of_chattr, flags_of_fsxattr, fsxattr,
};
use crate::caller;
use crate::locks::Cluster;
use crate::memory::Memory;
use crate::nameless::Nameless;
use crate::privileges;
use crate::room::Room;

/// Names taken from a directory at once: as many as fit into the kernel's buffer of a page with their attributes, and more.
const NAMES_AT_ONCE: usize = 64;

/// linux/fs.h and linux/falloc.h.
const RENAME_NOREPLACE: u32 = 1;
const RENAME_EXCHANGE: u32 = 2;
const FALLOC_KEEP_SIZE: u32 = 1;
const FALLOC_PUNCH_HOLE: u32 = 2;
const XATTR_CREATE: u32 = 1;
const XATTR_REPLACE: u32 = 2;
const SEEK_DATA: u32 = 3;
const SEEK_HOLE: u32 = 4;

type Outcome = Result<Answer, Errno>;

/// What requests are answered with.
pub struct Handler {
    pub fs: FileSystem,
    pub nameless: Nameless,
    pub room: Room,
    pub traffic: Traffic,
    notifier: Notifier<Arc<Device>>,
    /// `MountFlags`; a remount changes them.
    flags: AtomicU32,
    root: u64,
    block_bytes: u32,
    /// Requests that a process did that died, and may not have answered.
    done: FxHashSet<u64>,
    /// With the other nodes' locks.
    pub cluster: Option<Arc<Cluster>>,
    /// Other nodes change it, too.
    is_shared: bool,
    /// The kernel may remember names.
    has_names: bool,
    /// Numbers of open files.
    opened: AtomicU64,
}

fn refusal(error: Error) -> Errno {
    error.errno()
}

fn now() -> Timestamp {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Timestamp { s: since.as_secs() as i64, ns: since.subsec_nanos() }
}

impl Handler {
    /// For a mounted file system. `done` are requests that are not to be done again.
    pub fn new(
        fs: FileSystem,
        nameless: Nameless,
        room: Room,
        notifier: Notifier<Arc<Device>>,
        flags: MountFlags,
        done: FxHashSet<u64>,
        cluster: Option<Arc<Cluster>>,
    ) -> Result<Self, Error> {
        let (root, totals) = (fs.root()?, fs.totals()?);
        let flags = AtomicU32::new(flags.bits());
        let (mut has_names, is_shared) = (true, cluster.is_some());
        if is_shared {
            let memory = Memory::new(notifier.clone(), root);
            has_names = memory.has_names();
            fs.set_listener(memory);
        }
        Ok(Self {
            fs,
            nameless,
            room,
            traffic: Traffic::default(),
            notifier,
            flags,
            root,
            block_bytes: totals.block_bytes,
            done,
            cluster,
            is_shared,
            has_names,
            opened: AtomicU64::new(1),
        })
    }

    /// How it is mounted.
    pub fn flags(&self) -> MountFlags {
        MountFlags::from_bits_retain(self.flags.load(Relaxed))
    }

    /// It is mounted so from now on.
    pub fn set_flags(&self, flags: MountFlags) {
        self.flags.store(flags.bits(), Relaxed);
    }

    /// The kernel's number of an inode.
    pub fn node(&self, ino: u64) -> u64 {
        attributes::node(ino, self.root)
    }

    fn ino(&self, node: u64) -> u64 {
        if node == ROOT_ID { self.root } else { node }
    }

    fn entry(&self, inode: &Attributes) -> EntryOut {
        let entry = attributes::entry(inode, self.root, self.block_bytes, self.valid());
        // When it is told to forget names, the kernel unmounts what is mounted there.
        let may_be_mounted_on = inode.file_type() == Some(FileType::Directory);
        if self.is_shared && (may_be_mounted_on || !self.has_names) {
            entry.looked_up_each_time()
        } else {
            entry
        }
    }

    /// The kernel gets to know an inode, or to know it by another name.
    fn introduce(&self, inode: &Attributes) -> EntryOut {
        self.fs.introduced(inode.ino);
        self.entry(inode)
    }

    /// How long the kernel may believe what it is told: until it hears otherwise.
    fn valid(&self) -> Duration {
        if self.fs.is_lasting() { VALID } else { Duration::ZERO }
    }

    /// How a file is opened; `flags` are those of open(2).
    fn opened(&self, ino: u64, flags: u32) -> Result<OpenOut, Errno> {
        let access = flags & libc::O_ACCMODE as u32;
        if !self.is_shared {
            return Ok(self.room.open(&self.fs, access != libc::O_RDONLY as u32));
        }
        if access == libc::O_RDWR as u32 {
            self.fs.mapped(ino).map_err(refusal)?;
        }
        // Where the end of a file is, and that its pages are the newest, the kernel does not know.
        let is_read = access == libc::O_RDONLY as u32;
        let open_flags = if is_read { FOPEN_KEEP_CACHE } else { FOPEN_DIRECT_IO };
        Ok(OpenOut { open_flags, fh: self.opened.fetch_add(1, Relaxed), ..OpenOut::default() })
    }

    /// Answers a WRITE where other nodes write, too.
    fn write_shared(&self, call: Call) {
        let request = call.request();
        let Operation::Write(write, bytes) = request.operation else { return };
        let (node, ino) = (request.node, self.ino(request.node));
        let written = self.drop_privileges(ino, write).and_then(|()| {
            if write.flags & libc::O_APPEND as u32 != 0 {
                // Where the end is, another node may have changed since the kernel asked.
                return self.fs.append(ino, bytes);
            }
            self.fs.write(ino, write.offset, bytes).map(|()| write.offset)
        });
        let (size, is_from_cache) = (write.size, write.write_flags & fuse::abi::WRITE_CACHE != 0);
        match written {
            Ok(offset) if !is_from_cache && self.fs.is_kept(ino) => {
                // The kernel has emptied its cache there before it asked for this write, and a reader may have filled it since. Emptying it again waits for
                // readers, whom this thread may have to answer.
                let notifier = self.notifier.clone();
                std::thread::spawn(move || {
                    let _ = notifier.invalidate_inode(node, offset as i64, size.into());
                    call.answer(Ok(Answer::Written(size)));
                });
            }
            written => call.answer(written.map(|_| Answer::Written(size)).map_err(refusal)),
        }
    }

    fn lock(&self, ino: u64, asked: &LkIn, waits: bool, request: &Request<'_>) -> Outcome {
        let kind = asked.lk.kind as i32;
        if asked.lk_flags & LK_FLOCK != 0 {
            return self.flock(ino, asked.owner, kind, waits, request).map(|()| Answer::Done);
        }
        let act = match kind {
            libc::F_UNLCK => RangeAct::Unlock,
            _ if waits => RangeAct::Wait,
            _ => RangeAct::Try,
        };
        match self.lock_bytes(ino, asked, act, request)? {
            RangeAnswer::Busy { .. } => Err(Errno::AGAIN),
            _ => Ok(Answer::Done),
        }
    }

    fn lock_bytes(
        &self,
        ino: u64,
        asked: &LkIn,
        act: RangeAct,
        request: &Request<'_>,
    ) -> Result<RangeAnswer, Errno> {
        let cluster = self.cluster.as_ref().ok_or(Errno::NOSYS)?;
        let range = FileRange {
            file: ino,
            start: asked.lk.start,
            end: asked.lk.end,
            owner: asked.owner,
            pid: asked.lk.pid,
            is_exclusive: asked.lk.kind as i32 == libc::F_WRLCK,
        };
        cluster.lock_bytes(act, range, asked.fh, request.unique.number())
    }

    fn flock(
        &self,
        ino: u64,
        owner: u64,
        kind: i32,
        waits: bool,
        request: &Request<'_>,
    ) -> Result<(), Errno> {
        let cluster = self.cluster.as_ref().ok_or(Errno::NOSYS)?;
        let mode = match kind {
            libc::F_RDLCK => Some(Mode::Pr),
            libc::F_WRLCK => Some(Mode::Ex),
            _ => None,
        };
        cluster.flock(ino, owner, mode, waits, request.unique.number())
    }

    fn drop_privileges(&self, ino: u64, write: &WriteIn) -> Result<(), Error> {
        let is_due = write.write_flags & fuse::abi::WRITE_KILL_SUIDGID != 0;
        if is_due { privileges::drop_all(&self.fs, ino) } else { Ok(()) }
    }

    /// Answers a request.
    pub fn serve(&self, call: Call) {
        let request = call.request();
        self.traffic.count(&request.operation);
        if let Operation::Read(read) = request.operation {
            let (ino, ReadIn { offset, size, read_flags, .. }) = (self.ino(request.node), *read);
            // What a program reads past the cache has its name with it.
            if self.is_shared && read_flags & READ_LOCKOWNER == 0 {
                let _told = self.fs.telling();
                return call
                    .answer_read(size, |into| self.fs.read_to_keep(ino, offset, into).map_err(refusal));
            }
            return call.answer_read(size, |into| self.fs.read(ino, offset, into).map_err(refusal));
        }
        if matches!(request.operation, Operation::Getattr(asked) if self.room.is_before_write(&self.fs, asked))
        {
            return self.room.take(call);
        }
        if self.is_shared && matches!(request.operation, Operation::Write(..)) {
            return self.write_shared(call);
        }
        if let (Operation::Interrupt(request), Some(cluster)) = (request.operation, &self.cluster) {
            // It need not be answered.
            return cluster.interrupt(request.number());
        }
        let _told = self.fs.telling();
        let outcome = match self.answer_once(&request) {
            // Looked at only now, as it takes longer than most requests.
            Err(Errno::DQUOT) if caller::exceeds_quotas(request.pid) => {
                beyond_limits(|| self.answer_once(&request))
            }
            outcome => outcome,
        };
        call.answer(outcome);
    }

    /// Answers questions that wait for writes, until there are no more.
    pub fn answer_before_writes(&self, questions: &Receiver<Call>) {
        for question in questions {
            let node = question.request().node;
            let ino = self.ino(node);
            let answer = self.room.collect(node, ino).and_then(|()| {
                let inode = self.fs.attributes(ino).map_err(refusal)?;
                Ok(Answer::Attr(AttrOut::new(attr(&inode, self.block_bytes), Duration::ZERO)))
            });
            question.answer(answer);
        }
    }

    fn answer_once(&self, request: &Request<'_>) -> Outcome {
        if !is_done_once(&request.operation) {
            return self.answer(request);
        }
        let number = request.unique.number();
        if request.unique.is_resent() && self.done.contains(&number) {
            self.answer_again(request)
        } else {
            for_request(number, || self.answer(request))
        }
    }

    /// Answers what was done before.
    fn answer_again(&self, request: &Request<'_>) -> Outcome {
        let dir = self.ino(request.node);
        match request.operation {
            Operation::Mknod(_, name)
            | Operation::Mkdir(_, name)
            | Operation::Symlink { name, .. }
            | Operation::Link { name, .. } => self.lookup(dir, name),
            Operation::Create(asked, name) => {
                let inode = self.fs.lookup(dir, name.as_bytes()).map_err(refusal)?;
                let open = self.opened(inode.ino, asked.flags)?;
                Ok(Answer::Created(CreateOut { entry: self.introduce(&inode), open }))
            }
            _ => Ok(Answer::Done),
        }
    }

    fn answer(&self, request: &Request<'_>) -> Outcome {
        let ino = self.ino(request.node);
        match request.operation {
            Operation::Lookup(name) => self.lookup(ino, name),
            Operation::Forget(times) => {
                self.forgotten(ino, times);
                Ok(Answer::Done)
            }
            Operation::BatchForget(all) => {
                all.iter().for_each(|one| self.forgotten(self.ino(one.nodeid), one.nlookup));
                Ok(Answer::Done)
            }
            Operation::Getattr(_) => self.attributes(&self.fs.attributes(ino).map_err(refusal)?),
            Operation::Setattr(asked) => self.set_attributes(ino, asked),
            Operation::Readlink => {
                self.accessed(ino, MountFlags::NOATIME);
                self.fs.read_link(ino).map(Answer::Bytes).map_err(refusal)
            }
            Operation::Mknod(asked, name) => {
                self.create(request, name, asked.mode, asked.umask, device(asked.rdev), b"")
            }
            Operation::Mkdir(asked, name) => self.create(
                request,
                name,
                asked.mode & 0o7777 | FileType::Directory as u32,
                asked.umask,
                (0, 0),
                b"",
            ),
            Operation::Symlink { name, target } => {
                self.create(request, name, FileType::Symlink as u32 | 0o777, 0, (0, 0), target.as_bytes())
            }
            Operation::Create(asked, name) => self.create_and_open(request, asked, name),
            Operation::Link { old_node, name } => {
                let inode = self.fs.link(self.ino(old_node), ino, name.as_bytes()).map_err(refusal)?;
                Ok(Answer::Entry(self.introduce(&inode)))
            }
            Operation::Unlink(name) => self.unlink(ino, name, false),
            Operation::Rmdir(name) => self.unlink(ino, name, true),
            Operation::Rename { new_dir, flags, name, new_name } => {
                self.rename((ino, name.as_bytes()), (self.ino(new_dir), new_name.as_bytes()), flags)
            }
            Operation::Open(asked) => self.open(ino, asked.flags),
            Operation::Opendir(_) => {
                self.accessed(ino, MountFlags::NOATIME | MountFlags::NODIRATIME);
                let open_flags = if self.is_shared { 0 } else { FOPEN_KEEP_CACHE | FOPEN_CACHE_DIR };
                Ok(Answer::Opened(OpenOut { open_flags, ..OpenOut::default() }))
            }
            Operation::Release(release) => {
                self.room.closed(ino, release.fh);
                if release.release_flags & RELEASE_FLOCK_UNLOCK != 0 {
                    self.flock(ino, release.lock_owner, libc::F_UNLCK, false, request)?;
                }
                if let Some(cluster) = &self.cluster {
                    cluster.released(ino, release.fh)?;
                }
                if release.flags & libc::O_ACCMODE as u32 == libc::O_RDWR as u32 {
                    self.fs.unmapped(ino);
                }
                self.fs.closed(ino);
                Ok(Answer::Done)
            }
            Operation::Releasedir(_) => Ok(Answer::Done),
            Operation::Readdir(read) => self.list(ino, read, false),
            Operation::Readdirplus(read) => self.list(ino, read, true),
            Operation::Write(write, bytes) => {
                self.drop_privileges(ino, write).map_err(refusal)?;
                let done = self.fs.write(ino, write.offset, bytes);
                self.room.written(&self.fs, request.node, ino, write, &done);
                done.map(|()| Answer::Written(write.size)).map_err(refusal)
            }
            Operation::Setlk(asked) => self.lock(ino, asked, false, request),
            Operation::Setlkw(asked) => self.lock(ino, asked, true, request),
            Operation::Getlk(asked) => {
                let lk = match self.lock_bytes(ino, asked, RangeAct::Test, request)? {
                    RangeAnswer::Busy { start, end, is_exclusive, pid } => {
                        let kind = if is_exclusive { libc::F_WRLCK } else { libc::F_RDLCK };
                        FileLock { start, end, kind: kind as u32, pid }
                    }
                    _ => FileLock { kind: libc::F_UNLCK as u32, ..asked.lk },
                };
                Ok(Answer::Lock(lk))
            }
            Operation::Flush(flush) => {
                let cluster = self.cluster.as_ref().ok_or(Errno::NOSYS)?;
                cluster.closed_by(ino, flush.lock_owner).map(|()| Answer::Done)
            }
            Operation::Fallocate(asked) => self.allocate(ino, asked),
            Operation::Lseek(asked) => self.seek(ino, asked),
            Operation::Fsync(_) | Operation::Fsyncdir(_) | Operation::Syncfs => {
                self.fs.sync().map(|()| Answer::Done).map_err(refusal)
            }
            Operation::Destroy => {
                // The kernel waits for this before it lets go of the device. Who froze it is late.
                let _ = self.fs.thaw();
                self.nameless.end();
                self.fs.close().map(|()| Answer::Done).map_err(refusal)
            }
            Operation::Statfs => self.totals(),
            Operation::Getxattr(asked, name) => self.xattr(ino, name, asked.size),
            Operation::Listxattr(asked) => self.xattr_names(ino, asked.size),
            Operation::Setxattr { name, value, flags, setxattr_flags } => {
                self.set_xattr(ino, name, value, flags, setxattr_flags)
            }
            Operation::Removexattr(name) => {
                let (space, name) = split(name)?;
                self.fs.remove_xattr(ino, space, name).map(|()| Answer::Done).map_err(refusal)
            }
            Operation::Ioctl(IoctlIn { cmd: FITRIM, .. }, bytes) => self.trim(request.uid, bytes),
            Operation::Ioctl(asked, bytes) => self.ioctl(ino, asked, bytes),
            _ => Err(Errno::NOSYS),
        }
    }

    fn forgotten(&self, ino: u64, times: u64) {
        if self.fs.forgotten(ino, times) {
            self.nameless.add(ino);
        }
        self.nameless.forgotten(ino);
    }

    fn lookup(&self, dir: u64, name: &OsStr) -> Outcome {
        match self.fs.lookup(dir, name.as_bytes()) {
            Ok(inode) => Ok(Answer::Entry(self.introduce(&inode))),
            // Which the kernel may remember, too.
            Err(Error::Refused(Errno::NOENT)) if self.has_names => {
                Ok(Answer::Entry(EntryOut::absent(self.valid())))
            }
            Err(error) => Err(refusal(error)),
        }
    }

    fn attributes(&self, inode: &Attributes) -> Outcome {
        Ok(Answer::Attr(AttrOut::new(attr(inode, self.block_bytes), self.valid())))
    }

    fn set_attributes(&self, ino: u64, asked: &SetattrIn) -> Outcome {
        let changes =
            privileges::after(&self.fs, ino, asked, attributes::changes(asked, now())).map_err(refusal)?;
        if asked.valid & FATTR_SIZE != 0 {
            self.fs.resize(ino, asked.size).map_err(refusal)?;
        }
        self.attributes(&self.fs.set_attributes(ino, &changes).map_err(refusal)?)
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
        self.fs.create(self.ino(request.node), name.as_bytes(), &new).map_err(refusal)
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
        Ok(Answer::Entry(self.introduce(&self.new_inode(request, name, mode, umask, device, target)?)))
    }

    fn create_and_open(&self, request: &Request<'_>, asked: &CreateIn, name: &OsStr) -> Outcome {
        let mode = asked.mode & 0o7777 | FileType::Regular as u32;
        let inode = match self.new_inode(request, name, mode, asked.umask, (0, 0), b"") {
            // Another node was quicker: the kernel is to look again, and to open what is there as it may.
            Err(Errno::EXIST) if self.is_shared && asked.flags & libc::O_EXCL as u32 == 0 => {
                return Err(Errno::STALE);
            }
            made => made?,
        };
        self.fs.introduced(inode.ino);
        // It may wait for other nodes: what is said of the inode after that is not to be remembered.
        let open = self.opened(inode.ino, asked.flags)?;
        Ok(Answer::Created(CreateOut { entry: self.entry(&inode), open }))
    }

    fn unlink(&self, dir: u64, name: &OsStr, is_directory: bool) -> Outcome {
        let (ino, was_last) = self.fs.unlink(dir, name.as_bytes(), is_directory).map_err(refusal)?;
        if was_last {
            self.nameless.add(ino);
        }
        Ok(Answer::Done)
    }

    fn rename(&self, from: (u64, &[u8]), to: (u64, &[u8]), flags: u32) -> Outcome {
        let how = match flags {
            0 => Renaming::Replace,
            RENAME_NOREPLACE => Renaming::NoReplace,
            RENAME_EXCHANGE => Renaming::Exchange,
            _ => return Err(Errno::INVAL),
        };
        if let Some(gone) = self.fs.rename(from, to, how).map_err(refusal)? {
            self.nameless.add(gone);
        }
        Ok(Answer::Done)
    }

    /// Somebody is about to read an inode, from the kernel's cache perhaps. `unless` are flags of the mount that say that nobody cares.
    fn accessed(&self, ino: u64, unless: MountFlags) {
        let flags = self.flags();
        if flags.intersects(unless) {
            return;
        }
        let is_each = flags.contains(MountFlags::STRICTATIME);
        // It is no reason to refuse to read.
        if self.fs.note_access(ino, is_each).unwrap_or(false) {
            let _ = self.notifier.invalidate_inode(self.node(ino), -1, 0);
        }
    }

    /// The kernel checks modes; what `chattr` forbids it does not know.
    fn open(&self, ino: u64, flags: u32) -> Outcome {
        let access = flags & libc::O_ACCMODE as u32;
        let writes = access != libc::O_RDONLY as u32;
        if access != libc::O_WRONLY as u32 {
            self.accessed(ino, MountFlags::NOATIME);
        }
        if writes {
            let inode = self.fs.attributes(ino).map_err(refusal)?;
            let only_appends = flags & libc::O_APPEND as u32 != 0 && flags & libc::O_TRUNC as u32 == 0;
            if inode.flags.has(Flags::IMMUTABLE) || inode.flags.has(Flags::APPEND_ONLY) && !only_appends {
                return Err(Errno::PERM);
            }
        }
        Ok(Answer::Opened(self.opened(ino, flags)?))
    }

    fn list(&self, dir: u64, read: &ReadIn, with_attributes: bool) -> Outcome {
        let mut out = Directory::new(read.size);
        let mut from = read.offset;
        loop {
            let names = if with_attributes {
                self.fs.list_inodes(dir, from, NAMES_AT_ONCE)
            } else {
                let names = self.fs.list(dir, from, NAMES_AT_ONCE);
                names.map(|names| names.into_iter().map(|name| (name, None)).collect())
            };
            let names = names.map_err(refusal)?;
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
                inode.iter().for_each(|inode| self.fs.introduced(inode.ino));
            }
            if self.is_shared {
                // What it was told stays true only as long as nothing else is asked for.
                break;
            }
        }
        Ok(Answer::Bytes(out.into_bytes()))
    }

    fn allocate(&self, ino: u64, asked: &FallocateIn) -> Outcome {
        let end = asked.offset.checked_add(asked.length).ok_or(Errno::FBIG)?;
        let range = asked.offset..end;
        let done = match asked.mode {
            0 => self.fs.allocate(ino, range, false),
            FALLOC_KEEP_SIZE => self.fs.allocate(ino, range, true),
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_PUNCH_HOLE => self.fs.punch_hole(ino, range),
            _ => return Err(Errno::OPNOTSUPP),
        };
        done.map(|()| Answer::Done).map_err(refusal)
    }

    fn seek(&self, ino: u64, asked: &LseekIn) -> Outcome {
        let wanted = match asked.whence {
            SEEK_DATA => Seek::Data,
            SEEK_HOLE => Seek::Hole,
            _ => return Err(Errno::INVAL),
        };
        self.fs.seek(ino, asked.offset, wanted).map(Answer::Offset).map_err(refusal)
    }

    fn totals(&self) -> Outcome {
        let totals = self.fs.totals().map_err(refusal)?;
        Ok(Answer::Statfs(StatfsOut {
            blocks: totals.blocks,
            bfree: totals.free,
            bavail: totals.free,
            files: totals.inodes + totals.free,
            ffree: totals.free,
            bsize: totals.block_bytes,
            namelen: 255,
            frsize: totals.block_bytes,
            ..StatfsOut::default()
        }))
    }

    fn xattr(&self, ino: u64, name: &OsStr, size: u32) -> Outcome {
        let (space, name) = split(name)?;
        sized(self.fs.xattr(ino, space, name).map_err(refusal)?, size)
    }

    fn xattr_names(&self, ino: u64, size: u32) -> Outcome {
        let names = self.fs.xattr_names(ino).map_err(refusal)?;
        sized(names.into_iter().flat_map(|name| name.into_iter().chain([0])).collect(), size)
    }

    fn set_xattr(&self, ino: u64, name: &OsStr, value: &[u8], flags: u32, more: u32) -> Outcome {
        let (space, name) = split(name)?;
        let how = match flags {
            XATTR_CREATE => Setting::Create,
            XATTR_REPLACE => Setting::Replace,
            _ => Setting::Any,
        };
        self.fs.set_xattr(ino, space, name, value, how).map_err(refusal)?;
        if more & fuse::abi::SETXATTR_ACL_KILL_SGID != 0 {
            privileges::drop_group(&self.fs, ino).map_err(refusal)?;
        }
        Ok(Answer::Done)
    }

    /// fstrim(8).
    fn trim(&self, user: u32, bytes: &[u8]) -> Outcome {
        if user != 0 {
            return Err(Errno::PERM);
        }
        let asked = TrimRange::from_bytes(bytes).ok_or(Errno::INVAL)?;
        let range = asked.start..asked.start.saturating_add(asked.len);
        let len = self.fs.trim(range, asked.minlen).map_err(refusal)?;
        Ok(Answer::Ioctl(0, TrimRange { len, ..asked }.to_bytes()))
    }

    fn ioctl(&self, ino: u64, asked: &IoctlIn, bytes: &[u8]) -> Outcome {
        let inode = self.fs.attributes(ino).map_err(refusal)?;
        let is_directory = inode.file_type() == Some(FileType::Directory);
        let set = |flags: Option<(Flags, Flags)>| {
            let (wanted, mask) = flags.ok_or(Errno::OPNOTSUPP)?;
            self.fs.set_flags(ino, wanted, mask).map_err(refusal)?;
            Ok(Answer::Ioctl(0, Vec::new()))
        };
        match asked.cmd {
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

/// Whether it would fail, or do something else, if it were done twice.
fn is_done_once(operation: &Operation<'_>) -> bool {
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

/// An attribute's bytes, or how many there are.
fn sized(bytes: Vec<u8>, size: u32) -> Outcome {
    match size as usize {
        0 => Ok(Answer::XattrSize(bytes.len() as u32)),
        room if room < bytes.len() => Err(Errno::RANGE),
        _ => Ok(Answer::Bytes(bytes)),
    }
}
