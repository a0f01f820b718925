//! What a client knows of an inode.

use std::ops::{Deref, Index};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{AcqRel, Acquire};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use gluster_format::Gfid;
use gluster_format::fop::{ANONYMOUS_FD, LockRange};
use rustc_hash::FxHashMap;

use crate::connected::Connected;
use crate::layout::Layout;
use crate::replicate::{Readable, Writing};

/// `S_IFDIR`, `S_IFREG` and `S_IFLNK`.
pub(crate) const DIRECTORY: u32 = 0o040_000;
pub(crate) const FILE: u32 = 0o100_000;
pub(crate) const SYMBOLIC_LINK: u32 = 0o120_000;

/// `S_IFMT` of a mode.
pub(crate) const fn kind(mode: u32) -> u32 {
    mode & 0o170_000
}

/// An inode that somebody uses.
#[derive(Debug)]
pub struct Inode {
    /// Its name in the volume.
    pub gfid: Gfid,
    /// `S_IFMT` of its mode.
    pub kind: u32,
    place: Mutex<Place>,
    /// It has lost its last name.
    is_nameless: AtomicBool,
    /// Whoever has it open here.
    handles: Mutex<Vec<Weak<Handle>>>,
}

/// Where it is.
#[derive(Debug, Default)]
struct Place {
    /// The subvolume that has it; a directory is on all of them.
    subvolume: usize,
    layout: Option<Arc<Layout>>,
    /// When that was read, in seconds since 1970.
    layout_read_s: u64,
    /// Of a directory: what it is in, and its name there, as they were seen last.
    name: Option<(Gfid, Vec<u8>)>,
    /// Bricks that miss nothing, of each subvolume that was asked.
    readable: Vec<(usize, Readable)>,
    /// What this client has locked to write to it, by subvolume: while a file is moved it is written to on two.
    writing: Vec<(usize, Arc<Writing>)>,
}

impl Inode {
    /// Whether it is one.
    pub const fn is_directory(&self) -> bool {
        self.kind == DIRECTORY
    }

    fn place(&self) -> MutexGuard<'_, Place> {
        self.place.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Through what it is reached if it has no name any more.
    pub(crate) fn nameless_fds(&self) -> Option<Fds> {
        if !self.is_nameless() {
            return None;
        }
        self.handles().into_iter().map(|handle| handle.fds()).find(Fds::is_open)
    }

    /// One of so many names is gone.
    pub(crate) fn lose_name(&self, names: u32) {
        self.is_nameless.fetch_or(names <= 1, AcqRel);
    }

    pub(crate) fn regain_name(&self) {
        self.is_nameless.fetch_and(false, AcqRel);
    }

    /// Where it is open here.
    pub(crate) fn handles(&self) -> Vec<Arc<Handle>> {
        let handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        handles.iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn subvolume(&self) -> usize {
        self.place().subvolume
    }

    pub(crate) fn move_to(&self, subvolume: usize) {
        self.place().subvolume = subvolume;
    }

    pub(crate) fn name(&self) -> Option<(Gfid, Vec<u8>)> {
        self.place().name.clone()
    }

    pub(crate) fn set_name(&self, parent: Gfid, name: &[u8]) {
        self.place().name = Some((parent, name.to_vec()));
    }

    pub(crate) fn layout(&self) -> Option<Arc<Layout>> {
        self.place().layout.clone()
    }

    pub(crate) fn layout_read_s(&self) -> u64 {
        self.place().layout_read_s
    }

    pub(crate) fn set_layout(&self, layout: Layout, read_s: u64) {
        let mut place = self.place();
        place.layout_read_s = read_s;
        if place.layout.as_deref() != Some(&layout) {
            place.layout = Some(Arc::new(layout));
        }
    }

    pub(crate) fn readable(&self, subvolume: usize) -> Option<Readable> {
        self.place().readable.iter().find(|(at, _)| *at == subvolume).map(|(_, readable)| *readable)
    }

    pub(crate) fn set_readable(&self, subvolume: usize, readable: Option<Readable>) {
        let known = &mut self.place().readable;
        known.retain(|(at, _)| *at != subvolume);
        known.extend(readable.map(|readable| (subvolume, readable)));
    }

    pub(crate) fn writing(&self, subvolume: usize) -> Arc<Writing> {
        let all = &mut self.place().writing;
        if let Some((_, writing)) = all.iter().find(|(at, _)| *at == subvolume) {
            return Arc::clone(writing);
        }
        let writing = Arc::default();
        all.push((subvolume, Arc::clone(&writing)));
        writing
    }

    pub(crate) fn is_nameless(&self) -> bool {
        self.is_nameless.load(Acquire)
    }
}

/// All inodes that somebody uses: two names of one lead to the same.
#[derive(Debug, Default)]
pub(crate) struct Inodes(Mutex<FxHashMap<Gfid, Weak<Inode>>>);

/// Inodes that nobody uses any more are looked for whenever the table has grown by so many.
const SWEEP: usize = 4096;

impl Inodes {
    /// Every open file.
    pub fn handles(&self) -> Vec<Arc<Handle>> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let inodes: Vec<_> = all.values().filter_map(Weak::upgrade).collect();
        drop(all);
        inodes.iter().flat_map(|inode| inode.handles()).collect()
    }

    /// The inode of this name, if somebody uses it.
    pub fn known(&self, gfid: &Gfid) -> Option<Arc<Inode>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(gfid).and_then(Weak::upgrade)
    }

    /// One of another volume's table, which is on this subvolume here.
    pub fn adopt(&self, inode: &Inode, subvolume: usize) -> Arc<Inode> {
        let adopted = self.get(inode.gfid, inode.kind, subvolume);
        adopted.is_nameless.fetch_or(inode.is_nameless.load(Acquire), AcqRel);
        adopted.place().name = inode.name();
        adopted
    }

    /// The inode of this name, which has just been seen with this mode on a subvolume.
    pub fn get(&self, gfid: Gfid, mode: u32, subvolume: usize) -> Arc<Inode> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all.get(&gfid).and_then(Weak::upgrade).filter(|known| known.kind == kind(mode)) {
            known.move_to(subvolume);
            return known;
        }
        if all.len() % SWEEP == SWEEP - 1 {
            all.retain(|_, inode| inode.strong_count() > 0);
        }
        let place = Mutex::new(Place { subvolume, ..Place::default() });
        let inode = Arc::new(Inode {
            gfid,
            kind: kind(mode),
            place,
            is_nameless: AtomicBool::new(false),
            handles: Mutex::default(),
        });
        all.insert(gfid, Arc::downgrade(&inode));
        inode
    }
}

/// The numbers that bricks have given an open file, by their places in the subvolume; `ANONYMOUS_FD` where it is not open.
#[derive(Clone, Debug)]
pub(crate) struct Fds {
    /// Whose bricks these are.
    pub subvolume: usize,
    numbers: Arc<[i64]>,
    /// On which the bricks have given them.
    connected: Option<Arc<Connected>>,
    /// The same for all numbers that one open file ever has.
    file: Arc<()>,
}

impl Fds {
    /// Of an open file that is not known yet.
    pub fn new(subvolume: usize, numbers: Vec<i64>) -> Self {
        Self { subvolume, numbers: numbers.into(), connected: None, file: Arc::default() }
    }

    /// The same, valid only as long as these connections last.
    pub fn on(self, connected: &Connected) -> Self {
        Self { connected: Some(Arc::new(connected.clone())), ..self }
    }

    pub fn is_same_file(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file)
    }

    /// Whether bricks have it open: else what has lost its last name is gone.
    pub fn is_open(&self) -> bool {
        self.iter().any(|fd| *fd != ANONYMOUS_FD)
    }
}

impl Deref for Fds {
    type Target = [i64];

    fn deref(&self) -> &[i64] {
        &self.numbers
    }
}

/// The number to send now. On another connection the brick's number would mean another file, or none.
impl Index<usize> for Fds {
    type Output = i64;

    fn index(&self, place: usize) -> &i64 {
        let is_valid = self.connected.as_ref().is_none_or(|connected| connected.lasts(place));
        if is_valid { &self.numbers[place] } else { &ANONYMOUS_FD }
    }
}

/// An open file.
#[derive(Debug)]
pub struct Handle {
    /// Of what.
    pub inode: Arc<Inode>,
    /// As open(2) had them.
    pub flags: u32,
    opened: Mutex<Opened>,
    /// Bricks that are there again open it anew for one caller at a time.
    pub(crate) turn: futures_util::lock::Mutex<()>,
}

#[derive(Debug)]
struct Opened {
    fds: Fds,
    connected: Connected,
    /// Programs' locks; those of one owner do not overlap.
    locks: Vec<LockRange<'static>>,
    /// Somebody else has got one of them while bricks were away.
    has_lost_locks: bool,
    is_closed: bool,
}

impl Handle {
    pub(crate) fn new(inode: Arc<Inode>, flags: u32, fds: Fds, connected: Connected) -> Arc<Self> {
        let opened = Opened {
            fds: fds.on(&connected),
            connected,
            locks: Vec::new(),
            has_lost_locks: false,
            is_closed: false,
        };
        let handle = Arc::new(Self { inode, flags, opened: opened.into(), turn: ().into() });
        let mut handles = handle.inode.handles.lock().unwrap_or_else(PoisonError::into_inner);
        handles.retain(|known| known.strong_count() > 0);
        handles.push(Arc::downgrade(&handle));
        drop(handles);
        handle
    }

    /// The same open file in another volume: its bricks have these numbers for it, on these connections.
    pub(crate) fn moved(&self, inode: Arc<Inode>, fds: Fds, connected: Connected) -> Arc<Self> {
        let handle = Self::new(inode, self.flags, fds, connected);
        let old = self.opened();
        (handle.opened().locks, handle.opened().has_lost_locks) = (old.locks.clone(), old.has_lost_locks);
        drop(old);
        handle
    }

    fn opened(&self) -> MutexGuard<'_, Opened> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn fds(&self) -> Fds {
        self.opened().fds.clone()
    }

    /// Bricks of this subvolume know it by these numbers from now on; gives those from before if they were another one's.
    pub(crate) fn set_fds(&self, subvolume: usize, numbers: Vec<i64>, connected: Connected) -> Option<Fds> {
        let mut opened = self.opened();
        let fds = Fds::new(subvolume, numbers).on(&connected);
        opened.connected = connected;
        if opened.fds.subvolume == subvolume {
            opened.fds = Fds { file: Arc::clone(&opened.fds.file), ..fds };
            return None;
        }
        Some(std::mem::replace(&mut opened.fds, fds))
    }

    /// By which connections bricks know it.
    pub(crate) fn connected(&self) -> Connected {
        self.opened().connected.clone()
    }

    /// The locks that programs hold through it.
    pub fn locks(&self) -> Vec<LockRange<'static>> {
        self.opened().locks.clone()
    }

    pub(crate) fn change_locks(&self, change: impl FnOnce(&mut Vec<LockRange<'static>>)) {
        change(&mut self.opened().locks);
    }

    /// Forgets the locks of a program; whether there were any.
    pub(crate) fn forget_locks(&self, owner: &[u8]) -> bool {
        let locks = &mut self.opened().locks;
        let before = locks.len();
        locks.retain(|known| *known.owner != *owner);
        locks.len() < before
    }

    pub(crate) fn close(&self) {
        self.opened().is_closed = true;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.opened().is_closed
    }

    pub(crate) fn lose_locks(&self) {
        self.opened().has_lost_locks = true;
    }

    pub(crate) fn has_lost_locks(&self) -> bool {
        self.opened().has_lost_locks
    }
}
