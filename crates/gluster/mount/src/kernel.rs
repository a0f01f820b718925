//! What the kernel may remember under leases, and how it is made to forget (docs/gluster-leases.md).
//!
//! *Invariant:* a lease is returned only when the kernel has dropped what it was told under it, or that has timed out. Timeouts are
//! short because a notification may wait for a directory or page lock whose holder waits, through a brick, for this very return; and
//! because a stopped daemon sends none.

use std::collections::{HashSet, VecDeque};
use std::ffi::OsStr;
use std::os::fd::AsRawFd;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use fuse::abi::InitFlags;
use fuse::{Device, Notifier, Server};
use futures_channel::oneshot;
use gluster_client::Moment;
use gluster_format::Gfid;
use gluster_format::lease::HANDED_ON_MAX;

use crate::links::{Links, uptime};
use crate::nodes::{Nodes, held};

/// An answer takes effect when the process that asked runs again, which nothing reports. A notification before that would be lost.
const SETTLE: Duration = Duration::from_millis(20);

/// One request's answer. It counts as sent when this is dropped.
pub struct Promise {
    since: Moment,
    answered_at: Arc<OnceLock<Duration>>,
}

impl Promise {
    /// To be made before bricks or sessions are asked for the answer.
    pub fn new() -> Self {
        Self { since: Moment::now(), answered_at: Arc::default() }
    }
}

impl Drop for Promise {
    fn drop(&mut self) {
        let _ = self.answered_at.set(uptime());
    }
}

/// Attributes of an inode, or a name in it, that the kernel was given with a timeout.
#[derive(Clone)]
struct Told {
    gfid: Gfid,
    node: u64,
    name: Option<Box<OsStr>>,
    answered_at: Arc<OnceLock<Duration>>,
}

impl Told {
    fn has_expired(&self, now: Duration) -> bool {
        self.answered_at.get().is_some_and(|at| now > *at + HANDED_ON_MAX + SETTLE)
    }
}

/// The kernel's caches of one mount.
pub struct Kernel {
    notifier: Notifier<Arc<Device>>,
    /// The notifier's descriptor.
    device: u32,
    can_expire: bool,
    nodes: Arc<Nodes>,
    /// About the last second's, oldest first.
    told: Mutex<VecDeque<Told>>,
}

impl Kernel {
    pub fn new(server: &Server, nodes: Arc<Nodes>) -> Self {
        let can_expire = server.agreed().flags.contains(InitFlags::HAS_EXPIRE_ONLY);
        let device = server.descriptors().next().expect("a session has a descriptor").as_raw_fd() as u32;
        Self { notifier: server.notifier(), device, can_expire, nodes, told: Mutex::default() }
    }

    /// The timeout for a node's attributes, or for a name in it; none if not all bricks grant leases.
    pub fn timeout(
        &self,
        links: &Links,
        promise: &Promise,
        node: u64,
        name: Option<&OsStr>,
    ) -> Option<Duration> {
        let gfid = self.nodes.gfid(node)?;
        // A recall either comes before this lock, and uncovers the inode, or finds what is noted under it.
        let mut told = held(&self.told);
        let now = uptime();
        let timeout = links.leased_until(&gfid, promise.since)?.saturating_sub(now).min(HANDED_ON_MAX);
        while told.pop_front_if(|oldest| oldest.has_expired(now)).is_some() {}
        if !timeout.is_zero() {
            told.push_back(Told {
                gfid,
                node,
                name: name.map(Into::into),
                answered_at: Arc::clone(&promise.answered_at),
            });
        }
        Some(timeout)
    }

    /// How much longer a node is leased; none if not all bricks grant leases.
    pub fn lease_left(&self, links: &Links, promise: &Promise, node: u64) -> Option<Duration> {
        Some(links.leased_until(&self.nodes.gfid(node)?, promise.since)?.saturating_sub(uptime()))
    }

    /// Has the kernel forget a node's attributes. Never waits.
    pub fn forget_attributes(&self, node: u64) {
        let _ = self.notifier.invalidate_inode(node, -1, 0);
    }

    /// Has the kernel drop the pages of a file of this size; completes when it has.
    pub fn drop_pages(self: &Arc<Self>, node: u64, size: u64) -> oneshot::Receiver<()> {
        let (kernel, (dropped, completion)) = (Arc::clone(self), oneshot::channel());
        // A notifying thread has no descriptor to wake the reactor with.
        in_background(move || {
            let (done, wait) = channel();
            kernel.notifying(move |kernel| {
                // The kernel ignores the size in an answer that a notification has overtaken.
                let _ = kernel.notifier.extend(node, size);
                let _ = done.send(kernel.notifier.invalidate_inode(node, 0, 0));
            });
            let _ = wait.recv();
            let _ = dropped.send(());
        });
        completion
    }

    /// A rename takes the kernel's entry to another name, with the timeout that it has. Without a lease there, that has to end.
    pub fn renamed(
        self: &Arc<Self>,
        links: &Links,
        promise: &Promise,
        old: (u64, &OsStr),
        (node, name): (u64, &OsStr),
    ) {
        let is_old = |told: &Told| told.node == old.0 && told.name.as_deref() == Some(old.1);
        if self.timeout(links, promise, node, Some(name)) == Some(Duration::ZERO)
            && held(&self.told).iter().any(is_old)
        {
            let name = name.to_owned();
            self.notifying(move |kernel| _ = kernel.expire(node, &name));
        }
    }

    /// Has the kernel forget the attributes and pages of all inodes: a predecessor's leases have ended with its connections. Names are
    /// left to their timeouts, as expiring all at once would unmount what is mounted on them.
    pub fn forget_inodes(self: &Arc<Self>) {
        let nodes = self.nodes.ids();
        nodes.iter().for_each(|node| drop(self.notifier.invalidate_inode(*node, -1, 0)));
        self.notifying(move |kernel| {
            nodes.iter().for_each(|node| drop(kernel.notifier.invalidate_inode(*node, 0, 0)))
        });
    }

    /// Sends notifications that may wait, unkillably, for a request. If the daemon dies then, only its successor can answer that, and
    /// needs the locks that the bricks keep as long as the old sockets are open. So `work` has the notifier's descriptor and no other.
    fn notifying(self: &Arc<Self>, work: impl FnOnce(&Self) + Send + 'static) {
        let kernel = Arc::clone(self);
        in_background(move || {
            for (first, last) in [(kernel.device + 1, u32::MAX), (3, kernel.device - 1)] {
                // SAFETY: this closes copies in a table of this thread's own, which uses none of them. The kernel lives as long as
                // the process, so the thread drops no owner of a descriptor either.
                unsafe { libc::syscall(libc::SYS_close_range, first, last, libc::CLOSE_RANGE_UNSHARE) };
            }
            work(&kernel);
        });
    }

    /// False on a kernel before 6.2, whose only way to drop a name unmounts what is mounted below it.
    fn expire(&self, directory: u64, name: &OsStr) -> bool {
        self.can_expire && self.notifier.expire_entry(directory, name).is_ok()
    }

    /// Has the kernel forget an inode's attributes, pages and names; without a gfid all attributes and names. Never waits.
    pub fn forget(self: &Arc<Self>, gfid: Option<Gfid>, then: impl FnOnce() + Send + 'static) {
        let now = uptime();
        let is_meant = |told: &&Told| gfid.is_none_or(|gfid| told.gfid == gfid) && !told.has_expired(now);
        let told: Vec<Told> = held(&self.told).iter().filter(is_meant).cloned().collect();
        let with_pages = gfid.and_then(|gfid| self.nodes.find(&gfid));
        if told.is_empty() && with_pages.is_none() {
            return then();
        }
        let kernel = Arc::clone(self);
        in_background(move || {
            let settled_at =
                told.iter().map(|told| *told.answered_at.wait() + SETTLE).max().unwrap_or_default();
            std::thread::sleep(settled_at.saturating_sub(uptime()));
            let (done, wait) = channel();
            kernel.notifying(move |kernel| {
                if kernel.notify(&told, with_pages) {
                    let _ = done.send(());
                }
            });
            if wait.recv_timeout(HANDED_ON_MAX) == Err(RecvTimeoutError::Disconnected) {
                std::thread::sleep((settled_at + HANDED_ON_MAX).saturating_sub(uptime()));
            }
            then();
        });
    }

    /// Whether the kernel has dropped all of it.
    fn notify(&self, told: &[Told], with_pages: Option<u64>) -> bool {
        let nodes: HashSet<u64> = told.iter().map(|told| told.node).collect();
        let names: HashSet<_> =
            told.iter().filter_map(|told| Some((told.node, told.name.as_deref()?))).collect();
        nodes.into_iter().all(|node| self.notifier.invalidate_inode(node, -1, 0).is_ok())
            && with_pages.is_none_or(|node| self.notifier.invalidate_inode(node, 0, 0).is_ok())
            && names.into_iter().all(|(directory, name)| self.expire(directory, name))
    }
}

/// Without a thread the lease is not returned, and the brick ends the connection.
fn in_background(work: impl FnOnce() + Send + 'static) {
    if let Err(why) = std::thread::Builder::new().name("recall".to_owned()).spawn(work) {
        tracing::error!(%why, "no thread to notify the kernel");
    }
}
