//! Translates FUSE requests into operations on the volume.

mod attributes;
mod files;
mod hold;
mod listing;
mod locks;
mod pages;
mod positions;
mod resent;
mod restart;
mod timeouts;
mod xattrs;

use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use async_lock::{RwLock, RwLockReadGuard};
use front::holder::mount::Traffic;
use fuse::abi::{InitFlags, OpenOut};
use fuse::{Answer, Call, Errno, Operation, Request, Server};
use gluster_client::{Handle, Inode, Listing, Volume};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;

use crate::kept::Store;
use crate::kernel::{Kernel, Promise};
use crate::links::Links;
use crate::nodes::{Nodes, Opened, held};
use crate::pruning::Pruning;
use hold::Hold;
use locks::{LockRecords, Waiters};
use positions::Positions;
pub use restart::UPGRADE;

type Outcome = Result<Answer, Errno>;

/// The mount options that affect how requests are handled.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// `attribute-timeout`: how long the kernel may cache attributes that are not leased.
    pub attributes: Duration,
    /// `entry-timeout`: how long the kernel may cache names that are not leased.
    pub names: Duration,
    /// `negative-timeout`: how long the kernel may cache the absence of a name that is not leased.
    pub missing: Duration,
    /// `gid-timeout`: how long a process's groups are cached.
    pub groups: Duration,
    /// `acl`: POSIX ACLs are enforced, and can be read and set.
    pub has_acl: bool,
    /// `selinux`: files have SELinux labels.
    pub has_labels: bool,
    /// `capability` or `selinux`: file capabilities are supported. The kernel then asks for them before each
    /// write.
    pub has_capabilities: bool,
    /// `enable-ino32`: inode numbers are folded to 32 bits.
    pub has_32_bit_inodes: bool,
    /// `direct-io-mode`: reads and writes bypass the page cache.
    pub past_cache: bool,
    /// `lru-limit`: the number of unused inodes that the kernel may cache; 0 for no limit.
    pub inodes_max: usize,
}

/// An open file or directory, and the graph in which it is open.
struct Open<T> {
    volume: Arc<Volume>,
    what: T,
}

/// The FUSE file system of one mount. The reactor runs [`Self::serve`] as a task for each request.
///
/// Node IDs, file handles, listing positions and locks are mirrored in shared memory, so that a successor
/// process can take over the mount.
pub struct Handler {
    /// The current graph. Requests on inodes hold the read lock, which delays a graph switch; open files
    /// refer to their own graph.
    current: RwLock<Arc<Volume>>,
    is_distributed: AtomicBool,
    hold: Hold,
    links: Arc<Links>,
    nodes: Arc<Nodes>,
    kernel: Arc<Kernel>,
    /// Counts the kernel's requests.
    pub traffic: Traffic,
    files: Opened<Open<Arc<Handle>>>,
    directories: Opened<Open<Listing>>,
    positions: Mutex<Positions>,
    locks: Mutex<LockRecords>,
    waiters: Mutex<Waiters>,
    /// Held while a predecessor's file is reopened.
    reclaiming: async_lock::Mutex<()>,
    /// Shared by running requests; an upgrade takes it exclusively.
    serving: RwLock<()>,
    /// The kernel can resend requests to a successor.
    can_restart: bool,
    /// The kernel allows shared mappings of files opened for direct I/O (Linux 6.6).
    can_map_uncached: bool,
    /// Nodes that may have cached pages which no lease recall will drop, with the file size at their last
    /// read if known.
    unleased_pages: Mutex<rustc_hash::FxHashMap<u64, Option<u64>>>,
    options: Options,
    groups: Mutex<HashMap<u32, (Instant, Vec<u32>)>>,
}

fn refusal(errno: gluster_client::Errno) -> Errno {
    Errno::from_raw_os_error(errno.0)
}

impl Handler {
    /// Creates the handler. `root` is the mount's root directory; a successor passes `None` and restores it
    /// from `store`.
    pub fn new(
        links: &Arc<Links>,
        volume: Arc<Volume>,
        root: Option<Arc<Inode>>,
        options: Options,
        server: &Server,
        store: &mut Store,
    ) -> std::io::Result<Self> {
        let nodes = Arc::new(Nodes::new(
            store.table("nodes")?,
            Pruning::start(options.inodes_max, server.notifier())?,
        ));
        let kernel = Arc::new(Kernel::new(server, Arc::clone(&nodes)));
        links.recall_through(&kernel);
        if let Some(root) = root {
            nodes.introduce(root);
        }
        Ok(Self {
            is_distributed: volume.is_distributed().into(),
            current: RwLock::new(volume),
            hold: Hold::default(),
            links: Arc::clone(links),
            nodes,
            kernel,
            traffic: Traffic::default(),
            files: Opened::new(store.table("files")?),
            directories: Opened::new(store.table("directories")?),
            positions: Positions::new(store.table("positions")?).into(),
            locks: LockRecords::new(store.table("locks")?).into(),
            waiters: Mutex::default(),
            reclaiming: async_lock::Mutex::default(),
            serving: RwLock::default(),
            can_restart: server.agreed().flags.contains(InitFlags::HAS_RESEND),
            can_map_uncached: server.agreed().flags.contains(InitFlags::DIRECT_IO_ALLOW_MMAP),
            unleased_pages: Mutex::default(),
            options,
            groups: Mutex::default(),
        })
    }

    async fn volume(&self) -> RwLockReadGuard<'_, Arc<Volume>> {
        self.current.read().await
    }

    /// Switches to a new graph, and carries over the inodes and files that the kernel has open.
    pub async fn change(&self, volume: &Arc<Volume>) {
        let mut current = self.current.write().await;
        let before = std::mem::replace(&mut *current, Arc::clone(volume));
        self.is_distributed.store(volume.is_distributed(), Relaxed);
        self.nodes.change(|inode| volume.adopt(&before, inode));
        drop(current);
        for (number, file) in self.files.each() {
            if Arc::ptr_eq(&file.volume, volume) {
                continue;
            }
            match volume.adopt_open(&file.volume, &file.what).await {
                Ok(what) => {
                    self.files.replace(number, Open { volume: Arc::clone(volume), what });
                    // No new write starts in the old graph, so release its eager lock.
                    file.volume.end_writing(&file.what).await;
                }
                Err(why) => tracing::warn!(?why, "cannot move an open file to the new graph; it keeps using its old bricks"),
            }
        }
    }

    /// The RPC credentials for a request, with the process's supplementary groups.
    fn caller(&self, request: &Request<'_>) -> Caller<'static> {
        let groups = if request.uid == 0 { Vec::new() } else { self.groups(request.pid) };
        Caller { pid: request.pid as i32, uid: request.uid, gid: request.gid, groups, ..Caller::default() }
    }

    fn groups(&self, pid: u32) -> Vec<u32> {
        let mut known = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, groups)) = known.get(&pid).filter(|(since, _)| since.elapsed() < self.options.groups)
        {
            return groups.clone();
        }
        known.retain(|_, (since, _)| since.elapsed() < self.options.groups);
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("Groups:")).unwrap_or_default();
        let groups: Vec<u32> = line.split_whitespace().filter_map(|group| group.parse().ok()).collect();
        known.insert(pid, (Instant::now(), groups.clone()));
        groups
    }

    async fn inode(&self, volume: &Volume, node: u64) -> Result<Arc<Inode>, Errno> {
        self.nodes.get(node, async |gfid| Box::pin(volume.resolve(gfid)).await.map_err(refusal)).await
    }

    /// Executes one FUSE request and sends its reply.
    pub async fn serve(self: Arc<Self>, call: Call) {
        let request = call.request();
        match request.operation {
            Operation::Interrupt(unique) => return held(&self.waiters).interrupt(unique),
            Operation::Ioctl(asked, _) if asked.cmd == UPGRADE => return Box::pin(self.upgrade(call)).await,
            _ => {}
        }
        self.traffic.count(&request.operation);
        if self.is_barred(&request) {
            return call.answer(Err(Errno::IO));
        }
        let (serving, promise) = (self.serving.read().await, Promise::new());
        let mut outcome = match request.operation {
            Operation::Read(&read) => return self.read(call, &read, &promise).await,
            Operation::Setlkw(asked) => Box::pin(self.lock_or_wait(&request, asked, serving)).await,
            _ if request.unique.is_resent() => Box::pin(self.answer_resent(&request, &promise)).await,
            _ => self.answer(&request, &promise).await,
        };
        if let (Err(Errno::NOENT), Operation::Open(_) | Operation::Readlink | Operation::Getattr(_)) =
            (&outcome, request.operation)
        {
            // The inode is gone, but its name may refer to a new one. ESTALE makes the kernel look it up
            // again.
            outcome = Err(Errno::STALE);
        }
        self.check_pages(&promise, &request, &mut outcome).await;
        let outcome = self.with_timeouts(&promise, &request, outcome);
        call.answer(outcome);
    }

    async fn answer(&self, request: &Request<'_>, promise: &Promise) -> Outcome {
        match request.operation {
            Operation::Forget(times) => {
                self.forget(request.node, times);
                return Ok(Answer::Done);
            }
            Operation::BatchForget(all) => {
                all.iter().for_each(|one| self.forget(one.nodeid, one.nlookup));
                return Ok(Answer::Done);
            }
            Operation::Destroy => return Ok(Answer::Done),
            _ => {}
        }
        let caller = &self.caller(request);
        if let Some(answer) = self.answer_open(caller, request).await? {
            return Ok(answer);
        }
        let volume = &*self.volume().await;
        let inode = self.inode(volume, request.node).await?;
        let made = |(inode, found): (Arc<Inode>, Iatt)| Ok(Answer::Entry(self.entry(inode, &found)));
        match request.operation {
            Operation::Lookup(name) => {
                made(volume.lookup(caller, &inode, name.as_bytes()).await.map_err(refusal)?)
            }
            Operation::Getattr(_) => {
                Ok(self.attributes(&volume.attributes(caller, &inode).await.map_err(refusal)?))
            }
            Operation::Setattr(asked) => self.set_attributes(caller, volume, &inode, asked).await,
            Operation::Readlink => {
                Ok(Answer::Bytes(volume.read_link(caller, &inode).await.map_err(refusal)?))
            }
            Operation::Mknod(asked, name) => {
                let (mode, dev) = ((asked.mode, asked.umask), u64::from(asked.rdev));
                made(volume.mknod(caller, &inode, name.as_bytes(), dev, mode).await.map_err(refusal)?)
            }
            Operation::Mkdir(asked, name) => {
                let mode = (asked.mode, asked.umask);
                made(volume.mkdir(caller, &inode, name.as_bytes(), mode).await.map_err(refusal)?)
            }
            Operation::Symlink { name, target } => {
                let (name, target) = (name.as_bytes(), target.as_bytes());
                made(volume.symlink(caller, &inode, name, target, 0).await.map_err(refusal)?)
            }
            Operation::Link { old_node, name } => {
                let file = self.inode(volume, old_node).await?;
                let found = volume.link(caller, &file, &inode, name.as_bytes()).await.map_err(refusal)?;
                made((file, found))
            }
            Operation::Unlink(name) => done(volume.unlink(caller, &inode, name.as_bytes()).await),
            Operation::Rmdir(name) => done(volume.rmdir(caller, &inode, name.as_bytes()).await),
            Operation::Rename { new_dir, flags, name, new_name } => {
                if flags != 0 {
                    return Err(Errno::INVAL);
                }
                let to = self.inode(volume, new_dir).await?;
                let (old, new) = ((&*inode, name.as_bytes()), (&*to, new_name.as_bytes()));
                done(volume.rename(caller, old, new).await)
            }
            Operation::Create(asked, name) => {
                let mode = (asked.mode, asked.umask);
                let created = volume.create(caller, &inode, name.as_bytes(), asked.flags, mode);
                let (handle, found) = created.await.map_err(refusal)?;
                Ok(self.created(volume, request, handle, &found))
            }
            Operation::Open(asked) => {
                let handle = volume.open(caller, inode, asked.flags).await.map_err(refusal)?;
                Ok(Answer::Opened(self.open_file(volume, request.unique, request.node, handle)))
            }
            Operation::Opendir(asked) => {
                let opened = Open { volume: Arc::clone(volume), what: volume.list(inode).map_err(refusal)? };
                let fh = self.directories.add(request.unique, request.node, asked.flags, opened);
                Ok(Answer::Opened(OpenOut { fh, ..OpenOut::default() }))
            }
            Operation::Readdir(read) => self.list(caller, volume, read, None).await,
            Operation::Readdirplus(read) => {
                self.list(caller, volume, read, Some((promise, request.node, &inode))).await
            }
            Operation::Statfs => self.room(caller, volume, inode).await,
            Operation::Getxattr(..)
            | Operation::Listxattr(_)
            | Operation::Setxattr { .. }
            | Operation::Removexattr(_) => self.xattr(caller, volume, &inode, request.operation).await,
            Operation::Fsyncdir(_) => done(volume.sync_directory(&inode).await),
            _ => Err(Errno::NOSYS),
        }
    }
}

fn done(outcome: Result<(), gluster_client::Errno>) -> Outcome {
    outcome.map(|()| Answer::Done).map_err(refusal)
}
