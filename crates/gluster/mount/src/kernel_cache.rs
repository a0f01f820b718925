//! Tracks what the kernel caches under leases, and invalidates it on a recall (docs/dev/gluster-leases.md).
//!
//! *Invariant:* a lease is returned only after the kernel has dropped what it cached under it, or that has
//! timed out. Timeouts are short for two reasons: a notification may block on a directory or page lock whose
//! holder waits, through a brick, for this very lease; and a stopped daemon sends no notifications.

mod page_sources;

use std::cell::Cell;
use std::collections::{HashSet, VecDeque};
use std::ffi::OsStr;
use std::os::fd::AsRawFd;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fuse::abi::InitFlags;
use fuse::{Device, Notifier, Server};
use futures_channel::oneshot;
use gluster_client::LogicalTime;
use gluster_connections::connections::{BrickConnections, uptime};
use gluster_connections::connections::{Invalidated, LeasedCache};
use gluster_format::Gfid;
use gluster_format::lease::KERNEL_CACHE_MAX;
use parking_lot::Mutex;
use rustc_hash::FxHashSet;
use threads::ThreadPool;

use crate::nodes::Nodes;
use page_sources::PageSources;

/// How long to wait between a reply and its invalidation. A reply takes effect only when the requesting
/// process runs again, which cannot be observed; an earlier notification would be lost.
const REPLY_GRACE: Duration = Duration::from_millis(20);

/// An invalidation that blocks is repeated in this many parts. Each takes two threads.
const PARTS_MAX: usize = 64;

/// Records when the handling of a FUSE request began and when its reply was sent, to decide whether leases
/// allow the kernel to cache the reply. The reply counts as sent when this is dropped.
pub struct PendingReply {
    is_estimate: Cell<bool>,
    since: LogicalTime,
    answered_at: Arc<OnceLock<Duration>>,
}

impl PendingReply {
    /// Records that the handling of a FUSE request begins now. Call it before consulting bricks or lease
    /// caches.
    pub fn new() -> Self {
        Self { is_estimate: Cell::new(false), since: LogicalTime::now(), answered_at: Arc::default() }
    }

    /// Keeps the kernel from caching the reply's attributes.
    pub fn mark_as_estimate(&self) {
        self.is_estimate.set(true);
    }

    /// When the request began, unless the reply is an estimate.
    pub fn exact_since(&self) -> Option<LogicalTime> {
        (!self.is_estimate.get()).then_some(self.since)
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        let _ = self.answered_at.set(uptime());
    }
}

/// An inode's attributes, or a name in a directory, that the kernel was allowed to cache and that a lease
/// recall must invalidate.
#[derive(Clone)]
struct CachedEntry {
    gfid: Gfid,
    node: u64,
    name: Option<Box<OsStr>>,
    answered_at: Arc<OnceLock<Duration>>,
}

impl CachedEntry {
    fn has_expired(&self, now: Duration) -> bool {
        self.answered_at.get().is_some_and(|at| now > *at + KERNEL_CACHE_MAX + REPLY_GRACE)
    }
}

/// What the kernel must drop.
#[derive(Default)]
struct Invalidation {
    entries: Vec<CachedEntry>,
    /// The nodes whose pages must go, each after the inode that they were read from, in the order of the inodes.
    pages: Vec<(Gfid, u64)>,
}

/// The kernel's attribute, dentry and page caches for one mount.
pub struct KernelCache {
    notifier: Notifier<Arc<Device>>,
    /// The threads that send notifications, and those that wait for them.
    notifiers: ThreadPool,
    waiters: ThreadPool,
    can_expire: bool,
    nodes: Arc<Nodes>,
    /// The attributes and dentries that the kernel was allowed to cache in about the last second, oldest
    /// first.
    cached: Mutex<VecDeque<CachedEntry>>,
    page_sources: Mutex<PageSources>,
}

/// If no thread can be started, the job is dropped. A recalled lease is then never returned, and the brick closes
/// the connection.
fn run_in(pool: &ThreadPool, job: impl FnOnce() + Send + 'static) {
    if let Err(why) = pool.run(job) {
        tracing::error!(%why, "cannot start a thread to invalidate the kernel's cache");
    }
}

impl KernelCache {
    pub fn new(server: &Server, nodes: Arc<Nodes>) -> Self {
        let can_expire = server.negotiated().flags.contains(InitFlags::HAS_EXPIRE_ONLY);
        let device = server.descriptors().next().expect("a session has a descriptor").as_raw_fd() as u32;
        Self {
            notifier: server.notifier(),
            notifiers: ThreadPool::new("notify", usize::MAX)
                .on_start(move || close_descriptors_except(device)),
            waiters: ThreadPool::new("recall", usize::MAX),
            can_expire,
            nodes,
            cached: Mutex::default(),
            page_sources: Mutex::default(),
        }
    }

    /// Returns how long the kernel may cache the attributes of FUSE inode `node`, or its directory entry
    /// `name`, under the leases that the bricks have granted. Remembers the item, so that a lease recall can
    /// invalidate it. Returns `None` if not all bricks grant leases.
    pub fn timeout(
        &self,
        connections: &BrickConnections,
        pending: &PendingReply,
        node: u64,
        name: Option<&OsStr>,
    ) -> Option<Duration> {
        if pending.is_estimate.get() {
            return Some(Duration::ZERO);
        }
        let gfid = self.nodes.gfid(node)?;
        // A recall either precedes this lock, and ends the coverage, or finds the entry recorded under it.
        let mut cached = self.cached.lock();
        let now = uptime();
        let timeout =
            connections.leased_until(&gfid, pending.since)?.saturating_sub(now).min(KERNEL_CACHE_MAX);
        while cached.pop_front_if(|oldest| oldest.has_expired(now)).is_some() {}
        if !timeout.is_zero() {
            cached.push_back(CachedEntry {
                gfid,
                node,
                name: name.map(Into::into),
                answered_at: Arc::clone(&pending.answered_at),
            });
        }
        Some(timeout)
    }

    /// How much longer the bricks' leases on the FUSE inode `node` remain valid; `None` if not all bricks
    /// grant leases.
    pub fn lease_left(
        &self,
        connections: &BrickConnections,
        pending: &PendingReply,
        node: u64,
    ) -> Option<Duration> {
        Some(connections.leased_until(&self.nodes.gfid(node)?, pending.since)?.saturating_sub(uptime()))
    }

    /// Records that the reply `pending` fills pages of `node` from other inodes, whose recall must drop them.
    /// Returns false if no recall would: the bricks grant leases, but have not granted all of these.
    pub fn add_page_sources(
        &self,
        connections: &BrickConnections,
        pending: &PendingReply,
        node: u64,
        inodes: &[Gfid],
    ) -> bool {
        // A recall either precedes this, and ends the coverage, or finds the entry.
        let is_tracked = self.page_sources.lock().add(node, inodes, pending.since);
        let is_covered =
            |inode| connections.leased_until(inode, pending.since).is_none_or(|until| until > uptime());
        is_tracked && inodes.iter().all(is_covered)
    }

    /// Whether pages of `node` were read from other inodes that are no longer leased, or never were. The caller
    /// must then have them dropped. This is checked at most once per `interval`.
    pub fn take_outdated_pages(&self, connections: &BrickConnections, node: u64, interval: Duration) -> bool {
        let is_leased = |inode: &Gfid, since| {
            connections.leased_until(inode, since).is_some_and(|until| until > uptime())
        };
        self.page_sources.lock().take_if_outdated(node, interval, is_leased)
    }

    /// Called when the kernel has forgotten a node, and with it its pages.
    pub fn forget(&self, node: u64) {
        self.page_sources.lock().forget(node);
    }

    /// Invalidates a node's cached attributes. Never blocks.
    pub fn invalidate_attributes(&self, node: u64) {
        let _ = self.notifier.invalidate_inode(node, -1, 0);
    }

    /// Raises a file's cached size in the background. The receiver completes when that is done.
    pub fn extend(self: &Arc<Self>, node: u64, size: u64) -> oneshot::Receiver<()> {
        self.notify_in_background(move |notifier| _ = notifier.extend(node, size))
    }

    /// Drops a file's cached pages in the background, and tells the kernel its size. The receiver completes
    /// when that is done.
    pub fn drop_pages(self: &Arc<Self>, node: u64, size: u64) -> oneshot::Receiver<()> {
        self.notify_in_background(move |notifier| {
            // The kernel ignores the size in a reply that a notification has overtaken.
            let _ = notifier.extend(node, size);
            let _ = notifier.invalidate_inode(node, 0, 0);
        })
    }

    fn notify_in_background(
        self: &Arc<Self>,
        notify: impl FnOnce(&Notifier<Arc<Device>>) + Send + 'static,
    ) -> oneshot::Receiver<()> {
        let kernel = Arc::clone(self);
        let (notified, completion) = oneshot::channel();
        // A second thread waits for the result, because a notifying thread has no descriptor with which to
        // wake the reactor.
        run_in(&self.waiters, move || {
            let (done, wait) = channel();
            kernel.spawn_notifier(move |kernel| {
                notify(&kernel.notifier);
                let _ = done.send(());
            });
            let _ = wait.recv();
            let _ = notified.send(());
        });
        completion
    }

    /// Expires the kernel's dentry after a rename, unless a lease covers the new name. The kernel would
    /// otherwise keep the cache timeout that it was given for the old name.
    pub fn renamed(
        self: &Arc<Self>,
        connections: &BrickConnections,
        pending: &PendingReply,
        old: (u64, &OsStr),
        (node, name): (u64, &OsStr),
    ) {
        let is_old = |cached: &CachedEntry| cached.node == old.0 && cached.name.as_deref() == Some(old.1);
        if self.timeout(connections, pending, node, Some(name)) == Some(Duration::ZERO)
            && self.cached.lock().iter().any(is_old)
        {
            let name = name.to_owned();
            self.spawn_notifier(move |kernel| _ = kernel.expire(node, &name));
        }
    }

    /// Invalidates the kernel's cached attributes and pages of all inodes, for example after a daemon restart
    /// has ended all leases. Dentries are left to time out, because expiring all at once would unmount
    /// whatever is mounted on them.
    pub fn invalidate_all_inodes(self: &Arc<Self>) {
        let nodes = self.nodes.ids();
        nodes.iter().for_each(|node| drop(self.notifier.invalidate_inode(*node, -1, 0)));
        self.spawn_notifier(move |kernel| {
            nodes.iter().for_each(|node| drop(kernel.notifier.invalidate_inode(*node, 0, 0)))
        });
    }

    /// Runs `work`, which sends FUSE notifications and may use no other descriptor, in the background.
    fn spawn_notifier(self: &Arc<Self>, work: impl FnOnce(&Self) + Send + 'static) {
        let kernel = Arc::clone(self);
        run_in(&self.notifiers, move || work(&kernel));
    }

    /// Expires a dentry. Returns false on kernels before 6.2, whose only way to drop a dentry unmounts what
    /// is mounted below it.
    fn expire(&self, directory: u64, name: &OsStr) -> bool {
        self.can_expire && self.notifier.expire_entry(directory, name).is_ok()
    }

    fn entries(&self, is_meant: impl Fn(&Gfid) -> bool) -> Vec<CachedEntry> {
        let now = uptime();
        self.cached.lock().iter().filter(|it| is_meant(&it.gfid) && !it.has_expired(now)).cloned().collect()
    }

    fn start(self: &Arc<Self>, inodes: Vec<Gfid>, work: Invalidation, then: Invalidated) {
        if work.entries.is_empty() && work.pages.is_empty() {
            return then(&inodes);
        }
        let kernel = Arc::clone(self);
        let work = Arc::new(work);
        run_in(&self.waiters, move || {
            if kernel.complete(Arc::clone(&work)) || inodes.len() < 2 {
                return then(&inodes);
            }
            // A blocked notification must not leave the pages of the other inodes in place. The entries have timed out.
            let mut rest = work.pages.iter().copied().peekable();
            for part in inodes.chunks(inodes.len().div_ceil(PARTS_MAX)) {
                let pages =
                    Vec::from_iter(std::iter::from_fn(|| rest.next_if(|(source, _)| part.contains(source))));
                kernel.start(
                    part.to_vec(),
                    Invalidation { pages, ..Invalidation::default() },
                    Arc::clone(&then),
                );
            }
        });
    }

    /// Blocks until the kernel has dropped everything, or the entries have timed out. Returns false if a notification is
    /// still blocked.
    fn complete(self: &Arc<Self>, work: Arc<Invalidation>) -> bool {
        let settled_at =
            work.entries.iter().map(|it| *it.answered_at.wait() + REPLY_GRACE).max().unwrap_or_default();
        std::thread::sleep(settled_at.saturating_sub(uptime()));
        let (done, wait) = channel::<()>();
        self.spawn_notifier(move |kernel| {
            if kernel.notify(&work) {
                let _ = done.send(());
            }
        });
        let outcome = wait.recv_timeout(KERNEL_CACHE_MAX);
        if outcome == Err(RecvTimeoutError::Disconnected) {
            std::thread::sleep((settled_at + KERNEL_CACHE_MAX).saturating_sub(uptime()));
        }
        outcome != Err(RecvTimeoutError::Timeout)
    }

    /// Returns whether the kernel accepted every notification.
    fn notify(&self, Invalidation { entries: cached, pages }: &Invalidation) -> bool {
        let nodes: HashSet<u64> = cached.iter().map(|cached| cached.node).collect();
        let names: HashSet<_> =
            cached.iter().filter_map(|cached| Some((cached.node, cached.name.as_deref()?))).collect();
        nodes.into_iter().all(|node| self.notifier.invalidate_inode(node, -1, 0).is_ok())
            && pages.iter().all(|(_, node)| self.notifier.invalidate_inode(*node, 0, 0).is_ok())
            && names.into_iter().all(|(directory, name)| self.expire(directory, name))
    }
}

impl LeasedCache for KernelCache {
    fn invalidate_metadata(self: Arc<Self>) {
        let all = Invalidation { entries: self.entries(|_| true), ..Invalidation::default() };
        self.start(Vec::new(), all, Arc::new(|_| {}));
    }

    fn invalidate(self: Arc<Self>, inodes: Vec<Gfid>, then: Invalidated) {
        let meant: FxHashSet<&Gfid> = inodes.iter().collect();
        let entries = self.entries(|gfid| meant.contains(gfid));
        let mut pages: Vec<(Gfid, u64)> = Vec::new();
        for gfid in &inodes {
            let dependents = self.page_sources.lock().take_dependents(gfid);
            pages.extend(dependents.into_iter().chain(self.nodes.find(gfid)).map(|node| (*gfid, node)));
        }
        self.start(inodes, Invalidation { entries, pages }, then);
    }
}

/// Closes the calling thread's copies of the daemon's other descriptors. A notification may block unkillably until a
/// request is answered. If the daemon dies then, the blocked thread would keep the brick sockets open, and with them
/// locks that the restarted daemon needs in order to answer that request.
fn close_descriptors_except(device: u32) {
    for (first, last) in [(device + 1, u32::MAX), (3, device - 1)] {
        // SAFETY: this closes copies in a table of this thread's own, which uses none of them. The `KernelCache` lives as
        // long as the process, so the thread drops no owner of a descriptor either.
        unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_UNSHARE) };
    }
}
