//! A model of what the kernel keeps for a FUSE mount: inodes with their lookup counts, attributes, dentries and
//! pages.
//!
//! Only the file system's invalidations protect these caches from other nodes. Against calls on the same node,
//! the kernel has locks and version numbers. The model has one rule instead: a reply is not cached if a local
//! change of the inode overlapped its request.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Formatter};
use std::sync::Arc;
use std::time::Duration;

use gfs2_fs::{Attributes, CacheInvalidator, FileType};
use threads::simulation::Signal;

use crate::gfs2::history::Tag;
use crate::shared::Shared;

/// The kernel's clock, which advances with every local change. A request notes it before it is sent.
pub type Version = u64;

/// The tag that the workload gave an inode. It is stored as the major device number, which files do not use.
pub fn tag_of(attributes: &Attributes) -> Tag {
    attributes.device.major
}

#[derive(Debug, Default)]
struct CachedInode {
    tag: Tag,
    is_directory: bool,
    lookups: u64,
    users: u32,
    /// The inode is forgotten as soon as it has no users.
    is_unlinked: bool,
    attributes: Option<Attributes>,
    pages: BTreeMap<u64, Vec<u8>>,
    /// A number for each page that is being read or is dirty.
    busy_pages: Vec<u64>,
    changed_at: Version,
    running_changes: u32,
    /// A system call holds the inode's `i_rwsem`.
    is_locked: bool,
}

#[derive(Debug, Default)]
struct State {
    root: u64,
    version: Version,
    /// The version at which an inode was last forgotten, and with it the record of its changes.
    forgotten_at: Version,
    inodes: BTreeMap<u64, CachedInode>,
    /// By directory and name, the inode number, or `None` if the name does not exist.
    dentries: BTreeMap<(u64, u32), Option<u64>>,
    /// The FORGET requests that the daemon has not read: inode numbers and lookup counts.
    forgets: Vec<(u64, u64)>,
    last_page: u64,
}

#[derive(Debug)]
pub struct Kernel {
    state: Shared<State>,
    has_forgets: Signal,
    /// Notified when a page stops being busy, and when an invalidation starts.
    pages_changed: Signal,
    /// Changes of one inode wait for each other, as in Linux. Only resending relies on that.
    locks_inodes: bool,
    unlocked: Signal,
}

/// A reference to an inode, which keeps the kernel from forgetting it.
pub struct Inode {
    kernel: Arc<Kernel>,
    pub ino: u64,
    pub tag: Tag,
    pub is_directory: bool,
}

impl Debug for Inode {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "#{} at {}", self.tag, self.ino)
    }
}

impl Clone for Inode {
    fn clone(&self) -> Self {
        self.kernel.state.with(|state| state.open(&self.kernel, self.ino))
    }
}

impl Drop for Inode {
    fn drop(&mut self) {
        let is_unlinked = self.kernel.with_inode(self.ino, |inode| {
            inode.users -= 1;
            inode.is_unlinked
        });
        if is_unlinked {
            self.kernel.prune(self.ino);
        }
    }
}

impl State {
    fn open(&mut self, kernel: &Arc<Kernel>, ino: u64) -> Inode {
        let inode = self.inodes.get_mut(&ino).expect("the inode is cached");
        inode.users += 1;
        Inode { kernel: Arc::clone(kernel), ino, tag: inode.tag, is_directory: inode.is_directory }
    }

    fn unchanged(&mut self, ino: u64, since: Version) -> Option<&mut CachedInode> {
        self.inodes.get_mut(&ino).filter(|inode| inode.running_changes == 0 && inode.changed_at <= since)
    }

    fn note_change(&mut self, ino: u64, running: i32) {
        self.version += 1;
        let inode = self.inodes.get_mut(&ino).expect("the inode is in use");
        inode.running_changes = inode.running_changes.strict_add_signed(running);
        inode.changed_at = self.version;
        inode.attributes = None;
        inode.pages.clear();
    }
}

impl Kernel {
    pub fn new(root: u64, locks_inodes: bool) -> Self {
        let inodes: BTreeMap<u64, CachedInode> =
            [(root, CachedInode { is_directory: true, ..Default::default() })].into();
        let state = Shared::new(State { root, inodes, ..State::default() });
        Self {
            state,
            has_forgets: Signal::default(),
            pages_changed: Signal::default(),
            locks_inodes,
            unlocked: Signal::default(),
        }
    }

    fn with_inode<T>(&self, ino: u64, act: impl FnOnce(&mut CachedInode) -> T) -> T {
        self.state.with(|state| act(state.inodes.get_mut(&ino).expect("the inode is in use")))
    }

    pub fn root(self: &Arc<Self>) -> Inode {
        self.state.with(|state| state.open(self, state.root))
    }

    pub fn version(&self) -> Version {
        self.state.with(|state| state.version)
    }

    pub fn is_known(&self, ino: u64) -> bool {
        self.state.with(|state| state.inodes.contains_key(&ino))
    }

    /// Counts a lookup of the inode in a reply. The result has another tag than the attributes if the kernel
    /// still knows an earlier inode with that number.
    pub fn instantiate(self: &Arc<Self>, attributes: &Attributes) -> Inode {
        self.state.with(|state| {
            let inode = state.inodes.entry(attributes.ino).or_insert_with(|| CachedInode {
                tag: tag_of(attributes),
                is_directory: attributes.file_type() == Some(FileType::Directory),
                changed_at: state.forgotten_at,
                ..CachedInode::default()
            });
            inode.lookups += 1;
            state.open(self, attributes.ino)
        })
    }

    pub fn attributes(&self, inode: &Inode) -> Option<Attributes> {
        self.with_inode(inode.ino, |inode| inode.attributes)
    }

    pub fn cache_attributes(&self, attributes: &Attributes, since: Version) {
        self.state.with(|state| {
            if let Some(inode) = state.unchanged(attributes.ino, since) {
                inode.attributes = Some(*attributes);
            }
        });
    }

    /// The cached result of a lookup, if there is one.
    pub fn dentry(self: &Arc<Self>, directory: &Inode, name: u32) -> Option<Option<Inode>> {
        self.state.with(|state| {
            Some((*state.dentries.get(&(directory.ino, name))?).map(|ino| state.open(self, ino)))
        })
    }

    /// Caches the result of a lookup, unless it is a directory, which the daemon makes the kernel look up each time.
    pub fn cache_dentry(&self, directory: &Inode, name: u32, found: Option<&Inode>, since: Version) {
        self.state.with(|state| {
            if state.unchanged(directory.ino, since).is_some()
                && found.is_none_or(|inode| !inode.is_directory)
            {
                state.dentries.insert((directory.ino, name), found.map(|inode| inode.ino));
            }
        });
    }

    pub fn drop_dentry(&self, directory: &Inode, name: u32) {
        self.state.with(|state| state.dentries.remove(&(directory.ino, name)));
    }

    /// Runs a system call that changes inodes.
    pub fn change<T>(&self, inodes: &[&Inode], request: impl FnOnce() -> T) -> T {
        let mark = |is_locked: bool, running: i32| {
            for inode in inodes {
                self.with_inode(inode.ino, |inode| inode.is_locked = is_locked);
                self.state.with(|state| state.note_change(inode.ino, running));
            }
        };
        self.unlocked
            .wait_until(|| inodes.iter().all(|inode| !self.with_inode(inode.ino, |inode| inode.is_locked)));
        mark(self.locks_inodes, 1);
        let result = request();
        mark(false, -1);
        self.unlocked.notify_all();
        result
    }

    /// Runs the writeback of a page, which does not lock the inode.
    pub fn write_back<T>(&self, inode: &Inode, request: impl FnOnce() -> T) -> T {
        self.state.with(|state| state.note_change(inode.ino, 1));
        let result = request();
        self.state.with(|state| state.note_change(inode.ino, -1));
        result
    }

    pub fn mark_unlinked(&self, inode: &Inode) {
        self.with_inode(inode.ino, |inode| inode.is_unlinked = true);
    }

    pub fn page(&self, inode: &Inode, index: u64) -> Option<Vec<u8>> {
        self.with_inode(inode.ino, |inode| inode.pages.get(&index).cloned())
    }

    pub fn cache_page(&self, inode: &Inode, index: u64, bytes: &[u8], since: Version) {
        self.state.with(|state| {
            state.unchanged(inode.ino, since).map(|inode| inode.pages.insert(index, bytes.to_vec()))
        });
    }

    /// Runs `act` while a page is locked or dirty, so that an invalidation of the inode's pages waits for it.
    pub fn with_busy_page<T>(&self, inode: &Inode, act: impl FnOnce() -> T) -> T {
        let number = self.state.with(|state| {
            state.last_page += 1;
            state.last_page
        });
        self.with_inode(inode.ino, |inode| inode.busy_pages.push(number));
        let result = act();
        self.with_inode(inode.ino, |inode| inode.busy_pages.retain(|other| *other != number));
        self.pages_changed.notify_all();
        result
    }

    /// Blocks until a dirty page is to be written back: after `delay`, or earlier for an invalidation.
    pub fn wait_for_writeback(&self, delay: Duration) {
        self.pages_changed.wait_timeout(delay);
    }

    /// Forgets an inode, unless it is in use.
    fn prune(&self, ino: u64) {
        self.state.with(|state| {
            let Some(inode) = state.inodes.get(&ino).filter(|inode| inode.users == 0 && ino != state.root)
            else {
                return;
            };
            state.forgets.push((ino, inode.lookups));
            state.inodes.remove(&ino);
            state.dentries.retain(|(directory, _), found| *directory != ino && *found != Some(ino));
            state.forgotten_at = state.version;
            self.has_forgets.notify_all();
        });
    }

    /// Forgets all inodes that are not in use, as under memory pressure.
    pub fn shrink(&self) {
        let inodes: Vec<u64> = self.state.with(|state| state.inodes.keys().copied().collect());
        inodes.into_iter().for_each(|ino| self.prune(ino));
    }

    /// Blocks until there is a FORGET request, and returns its inode number and lookup count.
    pub fn next_forget(&self) -> (u64, u64) {
        self.has_forgets.wait_for(|| self.state.with(|state| state.forgets.pop()))
    }
}

/// The notifications that the file system sends to the kernel.
pub struct Notifier(pub Arc<Kernel>);

impl CacheInvalidator for Notifier {
    fn invalidate_inode(&self, ino: u64, is_directory: bool) {
        threads::sleep(Duration::ZERO);
        self.0.state.with(|state| {
            if let Some(inode) = state.inodes.get_mut(&ino) {
                inode.attributes = None;
            }
            // The kernel expires all dentries, which would hide a missing invalidation of another directory.
            state.dentries.retain(|(directory, _), _| !is_directory || *directory != ino);
        });
    }

    fn invalidate_pages(&self, ino: u64) {
        let kernel = &self.0;
        let last = kernel.state.with(|state| state.last_page);
        kernel.pages_changed.notify_all();
        kernel.pages_changed.wait_until(|| {
            kernel.state.with(|state| {
                let Some(inode) = state.inodes.get_mut(&ino) else { return true };
                inode.attributes = None;
                inode.pages.clear();
                inode.busy_pages.iter().all(|number| *number > last)
            })
        });
        threads::sleep(Duration::ZERO);
    }

    fn evict_inode(&self, ino: u64) {
        self.0.prune(ino);
    }
}
