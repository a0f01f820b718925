//! One FUSE request after the other, answered by the volume.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io::IoSlice;
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use fuse::abi::{
    Attr, AttrOut, CreateOut, EntryOut, FATTR_ATIME, FATTR_ATIME_NOW, FATTR_FH, FATTR_GID, FATTR_MODE,
    FATTR_MTIME, FATTR_MTIME_NOW, FATTR_SIZE, FATTR_UID, FOPEN_DIRECT_IO, FOPEN_KEEP_CACHE, FallocateIn,
    FileLock, LK_FLOCK, LkIn, OpenOut, RELEASE_FLOCK_UNLOCK, ReadIn, SetattrIn, StatfsOut,
};
use fuse::{Answer, Call, Directory, Entry, Errno, Operation, Request};
use futures_executor::block_on;
use gluster_client::{Allocation, Handle, Inode, Listing, SetAttributes, Volume};
use gluster_format::fop::{LockCommand, LockKind, LockRange};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use crate::nodes::{Nodes, Opened, number};

/// linux/falloc.h, linux/fs.h and unistd.h.
const FALLOC_KEEP_SIZE: u32 = 1;
const FALLOC_PUNCH_HOLE: u32 = 2;
const FALLOC_ZERO_RANGE: u32 = 16;
const SEEK_DATA: u32 = 3;
const SEEK_HOLE: u32 = 4;

/// Attributes that hold access lists.
const ACCESS_LISTS: &[u8] = b"system.posix_acl_";

/// What every directory has, with the first numbers.
const DOTS: [&str; 2] = [".", ".."];

/// For so long a process's groups are taken to be the same.
const GROUPS_KEPT: Duration = Duration::from_secs(5);

type Outcome = Result<Answer, Errno>;

/// How the volume is mounted.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// `attribute-timeout`: for so long the kernel may believe attributes.
    pub attributes: Duration,
    /// `entry-timeout`: the same of names.
    pub names: Duration,
    /// `negative-timeout`: the same of names that are not there.
    pub missing: Duration,
    /// `acl`: access lists are kept to, and can be seen and changed.
    pub has_acl: bool,
    /// `selinux`: files have labels of SELinux.
    pub has_labels: bool,
    /// `capability`, or `selinux`: programs may have capabilities from their files. The kernel asks for them before each write.
    pub has_capabilities: bool,
    /// `direct-io-mode`: files are read and written past the kernel's cache.
    pub past_cache: bool,
}

/// Something open, and the volume it was opened in.
struct Open<T> {
    volume: Arc<Volume>,
    what: T,
}

/// What requests are answered with.
pub struct Handler {
    /// As it is now. Whoever goes by inodes keeps it from becoming another one meanwhile; open files have their own.
    current: RwLock<Arc<Volume>>,
    is_distributed: AtomicBool,
    nodes: Nodes,
    files: Opened<Open<Arc<Handle>>>,
    directories: Opened<Open<Listing>>,
    options: Options,
    groups: Mutex<HashMap<u32, (Instant, Vec<u32>)>>,
}

fn refusal(errno: gluster_client::Errno) -> Errno {
    Errno::from_raw_os_error(errno.0)
}

fn attr(found: &Iatt) -> Attr {
    Attr {
        ino: number(&found.gfid),
        size: found.size,
        blocks: found.blocks,
        atime: found.atime as u64,
        mtime: found.mtime as u64,
        ctime: found.ctime as u64,
        atimensec: found.atime_nsec,
        mtimensec: found.mtime_nsec,
        ctimensec: found.ctime_nsec,
        mode: found.mode,
        nlink: found.nlink,
        uid: found.uid,
        gid: found.gid,
        rdev: found.device_number(),
        blksize: found.blksize,
        flags: 0,
    }
}

impl Handler {
    /// For a volume whose root directory was found.
    pub fn new(volume: Arc<Volume>, root: Arc<Inode>, options: Options) -> Self {
        let nodes = Nodes::default();
        nodes.introduce(root);
        Self {
            is_distributed: volume.is_distributed().into(),
            current: RwLock::new(volume),
            nodes,
            files: Opened::default(),
            directories: Opened::default(),
            options,
            groups: Mutex::default(),
        }
    }

    fn volume(&self) -> RwLockReadGuard<'_, Arc<Volume>> {
        self.current.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The volume is another one from now on, and what the kernel knows and has open goes on in it.
    pub fn change(&self, volume: &Arc<Volume>) {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut *current, Arc::clone(volume));
        self.is_distributed.store(volume.is_distributed(), Relaxed);
        self.nodes.change(|inode| volume.adopt(&before, inode));
        drop(current);
        for (number, file) in self.files.each() {
            if Arc::ptr_eq(&file.volume, volume) {
                continue;
            }
            match block_on(volume.adopt_open(&file.volume, &file.what)) {
                Ok(what) => {
                    self.files.replace(number, Open { volume: Arc::clone(volume), what });
                    // Nobody begins to write by the one before any more.
                    block_on(file.volume.end_writing(&file.what));
                }
                Err(why) => tracing::warn!(?why, "an open file goes on with the bricks that it had"),
            }
        }
    }

    /// On whose behalf bricks are called.
    fn caller(&self, request: &Request<'_>) -> Caller<'static> {
        let groups = if request.uid == 0 { Vec::new() } else { self.groups(request.pid) };
        Caller { pid: request.pid as i32, uid: request.uid, gid: request.gid, groups, ..Caller::default() }
    }

    fn groups(&self, pid: u32) -> Vec<u32> {
        let mut known = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, groups)) = known.get(&pid).filter(|(since, _)| since.elapsed() < GROUPS_KEPT) {
            return groups.clone();
        }
        known.retain(|_, (since, _)| since.elapsed() < GROUPS_KEPT);
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("Groups:")).unwrap_or_default();
        let groups: Vec<u32> = line.split_whitespace().filter_map(|group| group.parse().ok()).collect();
        known.insert(pid, (Instant::now(), groups.clone()));
        groups
    }

    fn entry(&self, inode: Arc<Inode>, found: &Iatt) -> EntryOut {
        let out = EntryOut::found(self.attr(found), 0, self.options.attributes);
        let names = self.options.names;
        EntryOut {
            nodeid: self.nodes.introduce(inode),
            entry_valid: names.as_secs(),
            entry_valid_nsec: names.subsec_nanos(),
            ..out
        }
    }

    /// Attributes that the kernel and `ls` ask for again and again, and that are not there unless somebody wants them.
    fn is_unseen(&self, xattr: &[u8]) -> bool {
        match xattr {
            b"security.selinux" => !self.options.has_labels,
            b"security.capability" => !self.options.has_capabilities,
            _ => false,
        }
    }

    fn attr(&self, found: &Iatt) -> Attr {
        /// Both of these bits on a file say that it is being moved to another subvolume (`DHT_STRIP_PHASE1_FLAGS`).
        const MOVES: u32 = 0o3000;
        let is_file = found.mode & 0o170_000 == 0o100_000;
        let is_moved = self.is_distributed.load(Relaxed) && is_file && found.mode & MOVES == MOVES;
        Attr { mode: if is_moved { found.mode & !MOVES } else { found.mode }, ..attr(found) }
    }

    fn attributes(&self, found: &Iatt) -> Answer {
        Answer::Attr(AttrOut::new(self.attr(found), self.options.attributes))
    }

    fn open_file(&self, volume: &Arc<Volume>, what: Arc<Handle>) -> OpenOut {
        let open_flags = if self.options.past_cache { FOPEN_DIRECT_IO } else { FOPEN_KEEP_CACHE };
        let volume = Arc::clone(volume);
        OpenOut { fh: self.files.add(Open { volume, what }), open_flags, ..OpenOut::default() }
    }

    /// Answers a request.
    pub fn serve(&self, call: Call) {
        let request = call.request();
        if let Operation::Read(read) = request.operation {
            let caller = self.caller(&request);
            let file = self.files.get(read.fh);
            let done = file.and_then(|file| {
                block_on(file.volume.read(&caller, &file.what, read.offset, read.size)).map_err(refusal)
            });
            return match done {
                Ok(read) => call.answer_bytes(&[IoSlice::new(read.bytes())]),
                Err(errno) => call.answer(Err(errno)),
            };
        }
        let outcome = self.answer(&request);
        call.answer(outcome);
    }

    fn answer(&self, request: &Request<'_>) -> Outcome {
        match request.operation {
            Operation::Forget(times) => {
                self.nodes.forget(request.node, times);
                return Ok(Answer::Done);
            }
            Operation::BatchForget(all) => {
                all.iter().for_each(|one| self.nodes.forget(one.nodeid, one.nlookup));
                return Ok(Answer::Done);
            }
            Operation::Destroy => return Ok(Answer::Done),
            _ => {}
        }
        let caller = &self.caller(request);
        if let Some(answer) = self.answer_open(caller, request)? {
            return Ok(answer);
        }
        let volume = &*self.volume();
        let inode = self.nodes.get(request.node)?;
        let made = |(inode, found): (Arc<Inode>, Iatt)| Ok(Answer::Entry(self.entry(inode, &found)));
        match request.operation {
            Operation::Lookup(name) => match block_on(volume.lookup(caller, &inode, name.as_bytes())) {
                Ok(found) => made(found),
                Err(gluster_client::Errno::NOENT) if !self.options.missing.is_zero() => {
                    Ok(Answer::Entry(EntryOut::absent(self.options.missing)))
                }
                Err(errno) => Err(refusal(errno)),
            },
            Operation::Getattr(_) => {
                Ok(self.attributes(&block_on(volume.attributes(caller, &inode)).map_err(refusal)?))
            }
            Operation::Setattr(asked) => self.set_attributes(caller, volume, &inode, asked),
            Operation::Readlink => {
                Ok(Answer::Bytes(block_on(volume.read_link(caller, &inode)).map_err(refusal)?))
            }
            Operation::Mknod(asked, name) => {
                let (mode, dev) = ((asked.mode, asked.umask), u64::from(asked.rdev));
                made(block_on(volume.mknod(caller, &inode, name.as_bytes(), dev, mode)).map_err(refusal)?)
            }
            Operation::Mkdir(asked, name) => {
                let mode = (asked.mode, asked.umask);
                made(block_on(volume.mkdir(caller, &inode, name.as_bytes(), mode)).map_err(refusal)?)
            }
            Operation::Symlink { name, target } => {
                let (name, target) = (name.as_bytes(), target.as_bytes());
                made(block_on(volume.symlink(caller, &inode, name, target, 0)).map_err(refusal)?)
            }
            Operation::Link { old_node, name } => {
                let file = self.nodes.get(old_node)?;
                let found = block_on(volume.link(caller, &file, &inode, name.as_bytes())).map_err(refusal)?;
                made((file, found))
            }
            Operation::Unlink(name) => done(block_on(volume.unlink(caller, &inode, name.as_bytes()))),
            Operation::Rmdir(name) => done(block_on(volume.rmdir(caller, &inode, name.as_bytes()))),
            Operation::Rename { new_dir, flags, name, new_name } => {
                if flags != 0 {
                    return Err(Errno::INVAL);
                }
                let to = self.nodes.get(new_dir)?;
                let (old, new) = ((&*inode, name.as_bytes()), (&*to, new_name.as_bytes()));
                done(block_on(volume.rename(caller, old, new)))
            }
            Operation::Create(asked, name) => {
                let mode = (asked.mode, asked.umask);
                let created = volume.create(caller, &inode, name.as_bytes(), asked.flags, mode);
                let (handle, found) = block_on(created).map_err(refusal)?;
                let entry = self.entry(Arc::clone(&handle.inode), &found);
                Ok(Answer::Created(CreateOut { entry, open: self.open_file(volume, handle) }))
            }
            Operation::Open(asked) => {
                let handle = block_on(volume.open(caller, inode, asked.flags)).map_err(refusal)?;
                Ok(Answer::Opened(self.open_file(volume, handle)))
            }
            Operation::Opendir(_) => {
                let opened = Open { volume: Arc::clone(volume), what: volume.list(inode).map_err(refusal)? };
                Ok(Answer::Opened(OpenOut { fh: self.directories.add(opened), ..OpenOut::default() }))
            }
            Operation::Readdir(read) => self.list(caller, volume, read, false),
            Operation::Readdirplus(read) => self.list(caller, volume, read, true),
            Operation::Statfs => Self::room(caller, volume, &inode),
            Operation::Getxattr(_, name)
            | Operation::Setxattr { name, .. }
            | Operation::Removexattr(name)
                if !self.options.has_acl && name.as_bytes().starts_with(ACCESS_LISTS) =>
            {
                Err(Errno::OPNOTSUPP)
            }
            Operation::Getxattr(_, name) if self.is_unseen(name.as_bytes()) => Err(Errno::NODATA),
            Operation::Getxattr(asked, name) if name == crate::health::XATTR => {
                sized(crate::health::of(volume).into_bytes(), asked.size)
            }
            Operation::Getxattr(asked, name) => {
                let found = block_on(volume.xattrs(caller, &inode, name.as_bytes())).map_err(refusal)?;
                let value = found.into_iter().find(|(key, _)| key == name.as_bytes()).ok_or(Errno::NODATA)?.1;
                sized(value, asked.size)
            }
            Operation::Listxattr(asked) => {
                let found = block_on(volume.xattrs(caller, &inode, b"")).map_err(refusal)?;
                sized(
                    found.into_iter().flat_map(|(name, _)| name.into_iter().chain([0])).collect(),
                    asked.size,
                )
            }
            Operation::Setxattr { name, value, flags, .. } => {
                done(block_on(volume.set_xattr(caller, &inode, name.as_bytes(), Some(value), flags)))
            }
            Operation::Removexattr(name) => {
                done(block_on(volume.set_xattr(caller, &inode, name.as_bytes(), None, 0)))
            }
            Operation::Fsyncdir(_) => Ok(Answer::Done),
            _ => Err(Errno::NOSYS),
        }
    }

    /// What is asked of something open; none if it is something else.
    fn answer_open(&self, caller: &Caller<'_>, request: &Request<'_>) -> Result<Option<Answer>, Errno> {
        let answer = match request.operation {
            Operation::Releasedir(asked) => {
                if let Some(listing) = self.directories.remove(asked.fh) {
                    block_on(listing.volume.end_list(&listing.what));
                }
                Ok(Answer::Done)
            }
            Operation::Write(write, bytes) => {
                let file = self.files.get(write.fh)?;
                block_on(file.volume.write(caller, &file.what, write.offset, bytes)).map_err(refusal)?;
                Ok(Answer::Written(write.size))
            }
            Operation::Flush(asked) => {
                let file = self.files.get(asked.fh)?;
                let owner = Caller { lock_owner: owner(asked.lock_owner), ..caller.clone() };
                done(block_on(file.volume.flush(&owner, &file.what)))
            }
            Operation::Fsync(asked) => {
                let file = self.files.get(asked.fh)?;
                done(block_on(file.volume.sync(caller, &file.what, asked.fsync_flags & 1 != 0)))
            }
            Operation::Release(asked) => {
                if let Some(file) = self.files.remove(asked.fh) {
                    if asked.release_flags & RELEASE_FLOCK_UNLOCK != 0 {
                        let owner = flock_owner(asked.fh);
                        let caller = Caller { lock_owner: owner.clone(), ..caller.clone() };
                        let all = LockRange { kind: LockKind::Unlock as u32, owner, ..LockRange::default() };
                        let _ = block_on(file.volume.lock(&caller, &file.what, LockCommand::Set, &all));
                    }
                    block_on(file.volume.release(&file.what));
                }
                Ok(Answer::Done)
            }
            Operation::Fallocate(asked) => self.allocate(caller, asked),
            Operation::Lseek(asked) if matches!(asked.whence, SEEK_DATA | SEEK_HOLE) => {
                let file = self.files.get(asked.fh)?;
                let found = file.volume.seek(caller, &file.what, asked.offset, asked.whence == SEEK_HOLE);
                Ok(Answer::Offset(block_on(found).map_err(refusal)?))
            }
            Operation::Getlk(asked) => self.lock(caller, asked, LockCommand::Get),
            Operation::Setlk(asked) => self.lock(caller, asked, LockCommand::Set),
            Operation::Setlkw(asked) => self.lock(caller, asked, LockCommand::SetWait),
            _ => return Ok(None),
        };
        answer.map(Some)
    }

    fn set_attributes(
        &self,
        caller: &Caller<'_>,
        volume: &Volume,
        inode: &Arc<Inode>,
        asked: &SetattrIn,
    ) -> Outcome {
        let is = |bit: u32| asked.valid & bit != 0;
        let mut found = None;
        if is(FATTR_SIZE) {
            let file = if is(FATTR_FH) { self.files.get(asked.fh).ok() } else { None };
            found = Some(match file {
                Some(file) => block_on(file.volume.truncate_open(caller, &file.what, asked.size)),
                None => block_on(volume.truncate(caller, inode, asked.size)),
            });
        }
        let now = || {
            let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            (now.as_secs() as i64, now.subsec_nanos())
        };
        let time = |given: u32, current: u32, s: u64, nsec: u32| {
            if is(current) { Some(now()) } else { is(given).then_some((s as i64, nsec)) }
        };
        let changes = SetAttributes {
            mode: is(FATTR_MODE).then_some(asked.mode & 0o7777),
            uid: is(FATTR_UID).then_some(asked.uid),
            gid: is(FATTR_GID).then_some(asked.gid),
            atime: time(FATTR_ATIME, FATTR_ATIME_NOW, asked.atime, asked.atimensec),
            mtime: time(FATTR_MTIME, FATTR_MTIME_NOW, asked.mtime, asked.mtimensec),
        };
        let found = match found.transpose().map_err(refusal)? {
            Some(found) if changes == SetAttributes::default() => found,
            _ => block_on(volume.set_attributes(caller, inode, &changes)).map_err(refusal)?,
        };
        Ok(self.attributes(&found))
    }

    fn list(
        &self,
        caller: &Caller<'_>,
        volume: &Arc<Volume>,
        read: &ReadIn,
        with_attributes: bool,
    ) -> Outcome {
        let listing = self.directories.get(read.fh)?;
        let mut out = Directory::new(read.size);
        let (mut next, mut is_full) = (read.offset, false);
        while let Some(name) = DOTS.get(next as usize).filter(|_| !is_full) {
            let next_offset = next + 1;
            let (ino, kind) = (u32::MAX.into(), libc::DT_DIR.into());
            let entry = Entry { ino, next_offset, kind, name: OsStr::new(name) };
            let fits =
                if with_attributes { out.push_plus(&EntryOut::default(), &entry) } else { out.push(&entry) };
            (next, is_full) = (next + u64::from(fits), !fits);
        }
        while !is_full {
            let from = next - DOTS.len() as u64;
            let take = |number: u64, named: &gluster_client::Named| {
                let entry = Entry {
                    ino: crate::nodes::number(&named.attributes.gfid),
                    next_offset: DOTS.len() as u64 + number + 1,
                    kind: named.kind,
                    name: OsStr::from_bytes(&named.name),
                };
                let fits = if with_attributes {
                    // What the volume was before has it by other places.
                    let is_current = Arc::ptr_eq(volume, &listing.volume);
                    let inode = if is_current { volume.listed(named) } else { None };
                    let known = inode
                        .clone()
                        .map_or_else(EntryOut::default, |inode| self.entry(inode, &named.attributes));
                    let fits = out.push_plus(&known, &entry);
                    if !fits && inode.is_some() {
                        self.nodes.forget(known.nodeid, 1);
                    }
                    fits
                } else {
                    out.push(&entry)
                };
                if fits {
                    next = entry.next_offset;
                }
                is_full = !fits;
                fits
            };
            let read = listing.volume.read_list(caller, &listing.what, from, take);
            let has_more = block_on(read).map_err(refusal)?;
            if !has_more {
                break;
            }
        }
        Ok(Answer::Bytes(out.into_bytes()))
    }

    fn room(caller: &Caller<'_>, volume: &Volume, inode: &Inode) -> Outcome {
        let found = block_on(volume.room(caller, inode)).map_err(refusal)?;
        Ok(Answer::Statfs(StatfsOut {
            blocks: found.blocks,
            bfree: found.bfree,
            bavail: found.bavail,
            files: found.files,
            ffree: found.ffree,
            bsize: found.bsize as u32,
            namelen: found.namemax as u32,
            frsize: found.frsize as u32,
            ..StatfsOut::default()
        }))
    }

    fn allocate(&self, caller: &Caller<'_>, asked: &FallocateIn) -> Outcome {
        let what = match asked.mode {
            0 => Allocation::Room { keeps_size: false },
            FALLOC_KEEP_SIZE => Allocation::Room { keeps_size: true },
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_PUNCH_HOLE => Allocation::Hole,
            FALLOC_ZERO_RANGE => Allocation::Zeroes { keeps_size: false },
            mode if mode == FALLOC_KEEP_SIZE | FALLOC_ZERO_RANGE => Allocation::Zeroes { keeps_size: true },
            _ => return Err(Errno::OPNOTSUPP),
        };
        let file = self.files.get(asked.fh)?;
        done(block_on(file.volume.allocate(caller, &file.what, what, (asked.offset, asked.length))))
    }

    fn lock(&self, caller: &Caller<'_>, asked: &LkIn, command: LockCommand) -> Outcome {
        let file = self.files.get(asked.fh)?;
        let kind = match asked.lk.kind as i32 {
            libc::F_RDLCK => LockKind::Read,
            libc::F_WRLCK => LockKind::Write,
            _ => LockKind::Unlock,
        } as u32;
        let owner = if asked.lk_flags & LK_FLOCK != 0 { flock_owner(asked.fh) } else { owner(asked.owner) };
        let FileLock { start, end, pid, .. } = asked.lk;
        let length = if end >= i64::MAX as u64 { 0 } else { end - start + 1 };
        let range = LockRange { kind, whence: 0, start, length, pid, owner: owner.clone() };
        let caller = Caller { lock_owner: owner, ..caller.clone() };
        let found = block_on(file.volume.lock(&caller, &file.what, command, &range)).map_err(refusal)?;
        if command != LockCommand::Get {
            return Ok(Answer::Done);
        }
        let kind = match found.kind {
            0 => libc::F_RDLCK,
            1 => libc::F_WRLCK,
            _ => libc::F_UNLCK,
        };
        let end = if found.length == 0 { i64::MAX as u64 } else { found.start + found.length - 1 };
        Ok(Answer::Lock(FileLock { start: found.start, end, kind: kind as u32, pid: found.pid }))
    }
}

fn owner(number: u64) -> std::borrow::Cow<'static, [u8]> {
    number.to_be_bytes().to_vec().into()
}

/// Locks of flock(2) belong to the open file, not to a program.
fn flock_owner(fh: u64) -> std::borrow::Cow<'static, [u8]> {
    owner(fh | 1 << 63)
}

fn done(outcome: Result<(), gluster_client::Errno>) -> Outcome {
    outcome.map(|()| Answer::Done).map_err(refusal)
}

/// As getxattr(2) wants it: how much there is, or that.
fn sized(value: Vec<u8>, size: u32) -> Outcome {
    match size {
        0 => Ok(Answer::XattrSize(value.len() as u32)),
        size if value.len() > size as usize => Err(Errno::RANGE),
        _ => Ok(Answer::Bytes(value)),
    }
}
