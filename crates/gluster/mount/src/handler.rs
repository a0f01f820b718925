//! Translates FUSE requests into operations on the volume.

mod admission;
mod attributes;
mod cached_reads;
mod closing;
mod commands;
mod credentials;
mod failures;
mod file_handles;
mod files;
mod gfid_access;
mod graph_switch;
mod hold;
mod introspection;
mod listing;
mod locks;
mod meta_requests;
mod own_writes;
mod page_drops;
mod pages;
mod positions;
mod removed_directories;
mod resent;
mod restart;
mod second_attempts;
mod shrinking;
mod snapshot_requests;
mod sorted_names;
mod stable_listing;
mod timeouts;
mod xattrs;

use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use async_lock::{RwLock, RwLockReadGuard};
use fuse::abi::{InitFlags, OpenOut};
use fuse::{Answer, Call, Errno, Operation, Pruning, Request, Server};
use futures_channel::oneshot;
use gluster_client::{DirStream, FileSystem, Handle, Inode, WriteFailure};
use gluster_connections::connections::BrickConnections;
use gluster_connections::copiers::Copiers;
use gluster_connections::upgrade::UPGRADE;
use gluster_format::iatt::Iatt;
use gluster_format::open_flags::OpenFlags;
use gluster_format::rpc::Caller;
use gluster_format::{Gfid, ROOT};
use parking_lot::Mutex;
use supervisor::mount::Traffic;

use crate::groups::GroupCache;
use crate::handover::HandoverStore;
use crate::kernel_cache::{KernelCache, PendingReply};
use crate::meta;
use crate::nodes::{HandleTable, Nodes};
use crate::options::MountRequest;
use crate::snapshot_view::Clients;
use closing::Closing;
pub use graph_switch::Pause;
use hold::Hold;
use introspection::Introspection;
use locks::{LockRecords, Waiters};
use positions::Positions;
use second_attempts::SecondAttempts;
use shrinking::Shrinking;
use snapshot_requests::SnapshotRequests;
use sorted_names::RecentParts;

type Outcome = Result<Answer, Errno>;

/// The mount options that affect how requests are handled.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// `attribute-timeout`: how long the kernel may cache attributes that are not leased.
    pub attribute_timeout: Duration,
    /// `entry-timeout`: how long the kernel may cache names that are not leased.
    pub entry_timeout: Duration,
    /// `negative-timeout`: how long the kernel may cache the absence of a name that is not leased.
    pub negative_timeout: Duration,
    /// `gid-timeout`: how long a process's groups are cached.
    pub gid_timeout: Duration,
    /// `acl`: POSIX ACLs are enforced, and can be read and set.
    pub has_acl: bool,
    /// `selinux`: files have SELinux labels.
    pub has_labels: bool,
    /// `capability` or `selinux`: file capabilities are supported. The kernel then asks for them before each
    /// write.
    pub has_capabilities: bool,
    /// `enable-ino32`: inode numbers are folded to 32 bits.
    pub has_32_bit_inodes: bool,
    /// `aux-gfid-mount`: the root has the directory `.gfid`.
    pub has_gfid_directory: bool,
    /// `direct-io-mode`: reads and writes bypass the page cache.
    pub direct_io: bool,
    /// `use-readdirp`: a listing gives the kernel the attributes of its entries.
    pub lists_attributes: bool,
    /// `partial-listings`: a listing that lacks a subvolume ends without an error.
    pub allows_partial_listings: bool,
    /// `stable-offsets`: every listing has offsets that hold on all mounts, not only those of the kernel's NFS server.
    pub has_stable_offsets: bool,
    /// `localflocks`: the kernel keeps file locks to itself, so they end with this node.
    pub has_local_locks: bool,
    /// `lru-limit`: the number of unused inodes that the kernel may cache; 0 for no limit.
    pub inodes_max: usize,
}

/// An open file or directory, and the translator graph in which it was opened, which may have been replaced
/// since.
struct Open<T> {
    volume: Arc<FileSystem>,
    handle: T,
}

/// The FUSE file system of one mount. The reactor runs [`Self::serve`] as a task for each request.
///
/// Node IDs, file handles, listing positions and locks are mirrored in shared memory, so that a successor
/// process can take over the mount.
pub struct Handler {
    /// The current graph. Requests on inodes hold the read lock, which delays a graph switch; open files
    /// refer to their own graph.
    current: RwLock<Arc<FileSystem>>,
    is_distributed: AtomicBool,
    hold: Hold,
    shrinking: Shrinking,
    connections: Arc<BrickConnections>,
    nodes: Arc<Nodes>,
    kernel: Arc<KernelCache>,
    copiers: Copiers,
    /// Statistics about the FUSE requests that the kernel has sent to this mount.
    pub traffic: Traffic,
    files: HandleTable<Open<Arc<Handle>>>,
    directories: HandleTable<Open<DirStream>>,
    positions: Mutex<Positions>,
    recent_parts: Mutex<RecentParts>,
    locks: Mutex<LockRecords>,
    waiters: Mutex<Waiters>,
    closing: Closing,
    /// Serializes reopening the files that the previous daemon process had open. Holds the failures of that
    /// process's buffered changes, until all of those files are open.
    reclaiming: async_lock::Mutex<Vec<Arc<WriteFailure>>>,
    /// Serializes the migrations that applications ask for.
    migrating: async_lock::Mutex<()>,
    /// A daemon upgrade and a [`Pause`] stop requests here.
    gate: admission::Gate,
    /// The kernel allows shared mappings of files opened for direct I/O (Linux 6.6).
    can_map_uncached: bool,
    /// The FUSE node IDs of files that may have cached pages which no lease recall will drop, each with the
    /// file's size at its last read if known.
    unleased_pages: Mutex<rustc_hash::FxHashMap<u64, Option<u64>>>,
    cached_reads: cached_reads::CachedReads,
    own_writes: own_writes::OwnWrites,
    page_drops: page_drops::PageDrops,
    options: Options,
    introspection: Introspection,
    snapshots: SnapshotRequests,
    second_attempts: SecondAttempts,
    groups: GroupCache,
}

fn to_fuse_errno(errno: gluster_client::Errno) -> Errno {
    Errno::from_raw_os_error(errno.0)
}

impl Handler {
    /// Creates the FUSE file system of a GlusterFS mount. `root` is the mount's root directory. A process
    /// that takes over a running mount passes `None`, and the root is restored from `store`.
    pub fn new(
        connections: &Arc<BrickConnections>,
        volume: Arc<FileSystem>,
        root: Option<Gfid>,
        request: &MountRequest,
        server: &Server,
        store: &mut HandoverStore,
    ) -> std::io::Result<Self> {
        let options = request.options;
        if !server.negotiated().flags.contains(InitFlags::EXPORT_SUPPORT) {
            // Its node IDs were derived from the gfids in another way.
            return Err(std::io::Error::other(
                "a mount that Lockstep 0.2.0 or earlier has made cannot be resumed; unmount it and mount it again",
            ));
        }
        let nodes = Arc::new(Nodes::new(
            store.table("nodes")?,
            Pruning::start(options.inodes_max, server.notifier())?,
        ));
        let kernel = Arc::new(KernelCache::new(server, Arc::clone(&nodes)));
        connections.set_kernel_cache(kernel.clone());
        if let Some(root) = root {
            nodes.register_root(&root);
        }
        Ok(Self {
            copiers: connections.reactor.copiers(),
            is_distributed: volume.is_distributed().into(),
            current: RwLock::new(volume),
            hold: Hold::default(),
            shrinking: Shrinking::default(),
            connections: Arc::clone(connections),
            nodes,
            kernel,
            traffic: Traffic::default(),
            files: HandleTable::new(store.table("files")?),
            directories: HandleTable::new(store.table("directories")?),
            positions: Positions::new(store.table("positions")?).into(),
            recent_parts: Mutex::default(),
            locks: LockRecords::new(store.table("locks")?).into(),
            waiters: Mutex::default(),
            closing: Closing::default(),
            reclaiming: async_lock::Mutex::default(),
            migrating: async_lock::Mutex::default(),
            gate: admission::Gate::default(),
            can_map_uncached: server.negotiated().flags.contains(InitFlags::DIRECT_IO_ALLOW_MMAP),
            unleased_pages: Mutex::default(),
            cached_reads: cached_reads::CachedReads::default(),
            own_writes: own_writes::OwnWrites::default(),
            page_drops: page_drops::PageDrops::default(),
            options,
            introspection: Introspection::new(request),
            snapshots: SnapshotRequests::new(Clients::new(request, connections)),
            second_attempts: SecondAttempts::default(),
            groups: GroupCache::new(options.gid_timeout),
        })
    }

    async fn volume(&self) -> RwLockReadGuard<'_, Arc<FileSystem>> {
        self.current.read().await
    }

    async fn inode(&self, volume: &FileSystem, node: u64) -> Result<Arc<Inode>, Errno> {
        let resolve = async |gfid: Gfid| match gfid {
            ROOT => volume.root(&Caller::default()).await,
            _ => volume.resolve(gfid).await,
        };
        self.nodes.get(node, async |gfid| Box::pin(resolve(gfid)).await.map_err(to_fuse_errno)).await
    }

    /// Executes one FUSE request and sends its reply.
    pub async fn serve(self: Arc<Self>, call: Call) {
        let request = call.request();
        match request.operation {
            Operation::Interrupt(unique) => return self.waiters.lock().interrupt(unique),
            Operation::Ioctl(args, _) if args.cmd == UPGRADE => return Box::pin(self.upgrade(call)).await,
            _ => {}
        }
        self.traffic.count(&request.operation);
        let _timer = self.traffic.time(&request.operation);
        if self.is_refused_by_hold(&request) {
            return call.answer(Err(Errno::IO));
        }
        if self.is_gfid_access(&request) {
            let outcome = Box::pin(self.answer_gfid_access(&request)).await;
            return call.answer(outcome);
        }
        if meta::NODES.contains(&request.node) && !matches!(request.operation, Operation::BatchForget(_)) {
            let outcome = self.answer_meta(&request);
            return call.answer(outcome);
        }
        if self.snapshots.is_meant(&request) {
            let outcome = Box::pin(self.answer_snapshot_view(&request)).await;
            return call.answer(outcome);
        }
        if commands::is_command(&request) {
            let outcome = Box::pin(self.run_command(&request)).await;
            return call.answer(outcome);
        }
        if matches!(request.operation, Operation::Fsync(_)) {
            Box::pin(self.await_commit()).await;
        }
        self.own_writes.request_begins(&request);
        let mut admission = self.gate.admit().await;
        let pending = PendingReply::new();
        let mut outcome = match request.operation {
            Operation::Read(&read) => {
                return Box::pin(self.read(call, &read, &pending, &mut admission)).await;
            }
            _ if file_handles::is_for_file_handle(&request) => {
                let outcome = Box::pin(self.look_up_file_handle(&request, &mut admission)).await;
                return call.answer(outcome);
            }
            Operation::Setlkw(args) => Box::pin(self.lock_or_wait(&request, args, &mut admission)).await,
            _ if request.unique.is_resent() => Box::pin(self.answer_resent(&request, &pending)).await,
            _ => self.dispatch(&request, &pending).await,
        };
        while matches!(outcome, Err(Errno::NOTCONN))
            && Box::pin(self.pause_for_retry(&request, &mut admission)).await
        {
            outcome = Box::pin(self.dispatch(&request, &pending)).await;
        }
        if matches!(outcome, Err(Errno::NOENT | Errno::STALE)) && second_attempts::needs_only_inode(&request)
        {
            outcome = Box::pin(self.answer_for_removed_inode(&request, &pending)).await;
        }
        self.second_attempts.observe(&request, &outcome);
        if matches!(outcome, Err(Errno::NOTCONN)) && file_handles::is_repeated_by_nfs_client(&request) {
            outcome = Err(Errno::TIMEDOUT);
        }
        self.check_pages(&pending, &request, &mut outcome).await;
        let outcome = match meta_requests::meta_directory(&request) {
            Some(directory) if outcome.is_err() => Ok(directory),
            _ => self.with_timeouts(&pending, &request, outcome),
        };
        if let Err(errno) = outcome {
            self.log_failure(&request, errno);
        }
        // A recall and an upgrade must wait until the kernel has the reply.
        if let Some(sent) = self.answer(call, outcome) {
            let _ = sent.await;
        }
    }

    /// Returns a receiver that completes when the reply has been sent, unless that has happened.
    fn answer(&self, call: Call, outcome: Outcome) -> Option<oneshot::Receiver<()>> {
        if !self.copiers.take_all() {
            call.answer(outcome);
            return None;
        }
        let (sender, sent) = oneshot::channel();
        self.copiers.run_soon(0, move || {
            call.answer(outcome);
            drop(sender);
        });
        Some(sent)
    }

    async fn dispatch(&self, request: &Request<'_>, pending: &PendingReply) -> Outcome {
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
        match self.execute_for_caller(request, pending).await {
            Err(errno @ (Errno::NOENT | Errno::STALE)) if removed_directories::can_answer(request) => {
                Box::pin(self.answer_for_removed_directory(request)).await.unwrap_or(Err(errno))
            }
            outcome => outcome,
        }
    }

    async fn execute(&self, caller: &Caller<'_>, request: &Request<'_>, pending: &PendingReply) -> Outcome {
        if let Some(answer) = self.dispatch_file_request(caller, request).await? {
            return Ok(answer);
        }
        Box::pin(self.execute_on_inode(caller, request, pending)).await
    }

    async fn execute_on_inode(
        &self,
        caller: &Caller<'_>,
        request: &Request<'_>,
        pending: &PendingReply,
    ) -> Outcome {
        let volume = &*self.volume().await;
        // A new worker needs the bricks to find an inode, and the health report must not.
        if let Operation::Getxattr(args, name) = request.operation
            && name == gluster_connections::health::XATTR
        {
            return xattrs::sized(
                gluster_connections::health::of(volume.health(), &self.findings()).into_bytes(),
                args.size,
            );
        }
        let inode = self.inode(volume, request.node).await?;
        let made = |(inode, found): (Arc<Inode>, Iatt)| Ok(Answer::Entry(self.entry(inode, &found)));
        match request.operation {
            Operation::Lookup(name) => {
                let holds = self.second_attempts.count_lookup(request.pid);
                made(attributes::lookup(caller, volume, (&inode, name.as_bytes()), holds).await?)
            }
            Operation::Getattr(args) => {
                if let Some(checked) = self.checked_mtime(request.node, args)
                    && let Some(answer) =
                        Box::pin(self.withhold_mtime(caller, volume, &inode, checked, pending)).await?
                {
                    return Ok(answer);
                }
                let found = volume.attributes(caller, &inode).await.map_err(to_fuse_errno)?;
                inode.note_attributes(&found);
                Ok(self.attributes(&found))
            }
            Operation::Setattr(args) => Box::pin(self.set_attributes(caller, volume, &inode, args)).await,
            Operation::Readlink => {
                Ok(Answer::Bytes(volume.read_link(caller, &inode).await.map_err(to_fuse_errno)?))
            }
            Operation::Mknod(args, name) => {
                let mode = (args.mode, args.umask);
                let dev = u64::from(args.rdev);
                made(volume.mknod(caller, &inode, name.as_bytes(), dev, mode).await.map_err(to_fuse_errno)?)
            }
            Operation::Mkdir(args, name) => {
                let mode = (args.mode, args.umask);
                made(volume.mkdir(caller, &inode, name.as_bytes(), mode).await.map_err(to_fuse_errno)?)
            }
            Operation::Symlink { name, target } => {
                let name = name.as_bytes();
                let target = target.as_bytes();
                made(volume.symlink(caller, &inode, name, target, 0).await.map_err(to_fuse_errno)?)
            }
            Operation::Link { old_node, name } => {
                let file = self.inode(volume, old_node).await?;
                let found =
                    volume.link(caller, &file, &inode, name.as_bytes()).await.map_err(to_fuse_errno)?;
                made((file, found))
            }
            Operation::Unlink(name) => done(volume.unlink(caller, &inode, name.as_bytes()).await),
            Operation::Rmdir(name) => done(volume.rmdir(caller, &inode, name.as_bytes()).await),
            Operation::Rename { new_dir, flags, name, new_name } => {
                if flags != 0 {
                    return Err(Errno::INVAL);
                }
                let to = self.inode(volume, new_dir).await?;
                let old = (&*inode, name.as_bytes());
                let new = (&*to, new_name.as_bytes());
                done(volume.rename(caller, old, new).await)
            }
            Operation::Create(args, name) => {
                let mode = (args.mode, args.umask);
                let created =
                    volume.create(caller, &inode, name.as_bytes(), OpenFlags::from_host(args.flags), mode);
                let (handle, found) = created.await.map_err(to_fuse_errno)?;
                Ok(self.created(volume, request, handle, &found))
            }
            Operation::Open(args) => {
                if args.flags as i32 & libc::O_ACCMODE != libc::O_RDONLY {
                    Box::pin(self.check_is_named(request, caller, volume, &inode)).await?;
                }
                let handle = volume
                    .open(caller, inode, OpenFlags::from_host(args.flags))
                    .await
                    .map_err(to_fuse_errno)?;
                Ok(Answer::Opened(self.open_file(volume, request.unique, request.node, handle)))
            }
            Operation::Opendir(args) => {
                let opened = Open { volume: Arc::clone(volume), handle: self.open_directory(volume, inode)? };
                let fh = self.directories.add(request.unique, request.node, args.flags, opened);
                Ok(Answer::Opened(OpenOut { fh, ..OpenOut::default() }))
            }
            Operation::Readdir(read) | Operation::Readdirplus(read)
                if self.needs_stable_offsets(request, read) =>
            {
                Box::pin(self.list_stably(caller, volume, &inode, request, read)).await
            }
            Operation::Readdir(read) => self.list(caller, volume, (request.node, read), None).await,
            Operation::Readdirplus(read) => {
                self.list(caller, volume, (request.node, read), Some((pending, request.node, &inode))).await
            }
            Operation::Statfs => self.statfs(caller, volume, inode).await,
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
    outcome.map(|()| Answer::Done).map_err(to_fuse_errno)
}

#[cfg(test)]
mod tests {
    use super::Handler;

    /// Each level of `await` copies the future below it, whichever request it serves. Large ones must be boxed.
    #[test]
    fn the_future_of_a_request_is_small() {
        fn bytes<A, B, F>(_: fn(A, B) -> F) -> usize {
            size_of::<F>()
        }
        assert!(bytes(Handler::serve) <= 2560, "{} bytes", bytes(Handler::serve));
    }
}
