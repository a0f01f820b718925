//! Open files: the bricks' descriptors, and the POSIX locks held through them.

use std::ops::{Deref, Index};
use std::sync::{Arc, Weak};

use async_lock::{RwLock, RwLockReadGuardArc, RwLockWriteGuard};
use gluster_format::fop::{ANONYMOUS_FD, LockRange};
use gluster_format::open_flags::{O_ACCMODE, O_DIRECT, O_WRONLY, OpenFlags};
use gluster_format::rpc::{CallTime, Caller};
use parking_lot::{Mutex, MutexGuard};

use super::write_failure::WriterState;
use crate::Errno;
use crate::connection_snapshot::ConnectionSnapshot;
use crate::inode::Inode;

/// The bricks' descriptors for an open file, by replica index. `ANONYMOUS_FD` marks a brick where it is not
/// open.
#[derive(Clone, Debug)]
pub struct Fds {
    pub subvolume: usize,
    numbers: Arc<[i64]>,
    /// A descriptor is invalid once its brick has reconnected.
    connected: Option<Arc<ConnectionSnapshot>>,
    /// Its address identifies the open file, also after a reopen.
    file: Arc<()>,
    /// Delays the close of the file from which the descriptors are borrowed.
    _loan: Option<Arc<RwLockReadGuardArc<()>>>,
}

impl Fds {
    /// The result counts as a different open file from all existing ones.
    pub fn new(subvolume: usize, numbers: Vec<i64>) -> Self {
        Self { subvolume, numbers: numbers.into(), connected: None, file: Arc::default(), _loan: None }
    }

    /// Ties each descriptor to its brick's current connection, so that it becomes invalid after a reconnect.
    pub fn bound_to(self, connected: &ConnectionSnapshot) -> Self {
        Self { connected: Some(Arc::new(connected.clone())), ..self }
    }

    /// The same descriptors for another open file. The last one that has a descriptor closes it.
    pub fn shared(&self) -> Self {
        Self::new(self.subvolume, (0..self.len()).map(|member| self[member]).collect())
    }

    pub fn is_same_file(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.file, &other.file)
    }

    /// Whether any brick has the file open. If none has, an unlinked file no longer exists.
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

/// Returns the descriptor to send to a brick, or `ANONYMOUS_FD` after a reconnect, when the old number could
/// refer to another file.
impl Index<usize> for Fds {
    type Output = i64;

    fn index(&self, place: usize) -> &i64 {
        let is_valid = self.connected.as_ref().is_none_or(|connected| connected.is_still_connected(place));
        if is_valid { &self.numbers[place] } else { &ANONYMOUS_FD }
    }
}

/// An open file: the bricks' descriptors and the POSIX locks taken through it.
#[derive(Debug)]
pub struct Handle {
    pub inode: Arc<Inode>,
    /// The flags with which the file is open on the bricks.
    pub flags: OpenFlags,
    /// The user who has opened the file, as whom it is reopened if the bricks refuse root.
    pub opener: Caller<'static>,
    opened: Mutex<HandleState>,
    pub writer: WriterState,
    /// Serializes reopening the file on reconnected bricks.
    pub reopen_lock: futures_util::lock::Mutex<()>,
    /// Each borrower of the descriptors has a read lock, and the close has the write lock.
    loans: Arc<RwLock<()>>,
}

#[derive(Debug)]
struct HandleState {
    fds: Fds,
    connected: ConnectionSnapshot,
    /// The POSIX locks held through this file. Ranges of one owner never overlap.
    locks: Vec<LockRange<'static>>,
    /// The error of all further I/O: EBADFD if a lock could not be reacquired after a brick was disconnected, and
    /// ESTALE if the volume has been restored.
    failure: Option<Errno>,
    is_closed: bool,
    /// The number of operations for which a brick has lacked a descriptor.
    degraded_uses: u32,
    /// The flags of open(2) that a layer above DHT implements, and the bricks must not see.
    withheld_flags: OpenFlags,
    /// The timestamp of a write that is in flight.
    write_time: Weak<CallTime>,
}

impl Handle {
    /// Whether the bricks may refuse I/O through this file that is not aligned to their sectors.
    pub const fn is_direct(&self) -> bool {
        self.flags.intersects(O_DIRECT)
    }

    pub fn new(
        inode: Arc<Inode>,
        (opener, flags): (&Caller<'_>, OpenFlags),
        fds: Fds,
        connected: ConnectionSnapshot,
    ) -> Arc<Self> {
        let opened = HandleState {
            fds: fds.bound_to(&connected),
            connected,
            locks: Vec::new(),
            failure: None,
            is_closed: false,
            degraded_uses: 0,
            withheld_flags: OpenFlags::NONE,
            write_time: Weak::new(),
        };
        let opened = opened.into();
        let writer = WriterState::default();
        let reopen_lock = ().into();
        let handle = Arc::new(Self {
            inode,
            flags,
            opener: opener.credentials(),
            opened,
            writer,
            reopen_lock,
            loans: Arc::default(),
        });
        handle.inode.register_handle(&handle);
        handle
    }

    /// The same open file and POSIX locks in the next graph.
    pub fn moved(&self, inode: Arc<Inode>, fds: Fds, connected: ConnectionSnapshot) -> Arc<Self> {
        let handle = Self::new(inode, (&self.opener, self.flags), fds, connected);
        let old = self.opened();
        (handle.opened().locks, handle.opened().failure) = (old.locks.clone(), old.failure);
        handle.withhold_flags(old.withheld_flags);
        drop(old);
        handle.writer.adopt(&self.writer);
        handle
    }

    /// The file and this handle, as the target of an operation on its data.
    pub const fn target(&self) -> (&Arc<Inode>, Option<&Self>) {
        (&self.inode, Some(self))
    }

    pub fn open_flags(&self) -> OpenFlags {
        self.flags | self.opened().withheld_flags
    }

    pub const fn is_writable(&self) -> bool {
        self.flags.intersects(O_ACCMODE)
    }

    pub fn is_readable(&self) -> bool {
        self.flags & O_ACCMODE != O_WRONLY
    }

    pub fn withhold_flags(&self, flags: OpenFlags) {
        self.opened().withheld_flags = flags;
    }

    fn opened(&self) -> MutexGuard<'_, HandleState> {
        self.opened.lock()
    }

    pub fn fds(&self) -> Fds {
        self.opened().fds.clone()
    }

    /// The descriptors for an operation that does not go through this file, so that nothing else keeps it open. They
    /// stay valid until they are dropped. Returns `None` if no brick has the file open, or its close has begun.
    pub(crate) fn lend_fds(&self) -> Option<Fds> {
        let loan = self.loans.try_read_arc()?;
        self.has_descriptors().then(|| Fds { _loan: Some(Arc::new(loan)), ..self.fds() })
    }

    /// Waits until no descriptors are lent, and lends none while the result lives.
    pub async fn recall_fds(&self) -> RwLockWriteGuard<'_, ()> {
        self.loans.write().await
    }

    pub fn has_descriptors(&self) -> bool {
        let opened = self.opened();
        !opened.is_closed && opened.fds.is_open()
    }

    /// Replaces the descriptors. Returns the old ones if they belong to another subvolume, so that the caller
    /// can close them.
    pub fn set_fds(&self, subvolume: usize, numbers: Vec<i64>, connected: ConnectionSnapshot) -> Option<Fds> {
        let mut opened = self.opened();
        let fds = Fds::new(subvolume, numbers).bound_to(&connected);
        opened.connected = connected;
        if opened.fds.subvolume == subvolume {
            opened.fds = Fds { file: Arc::clone(&opened.fds.file), ..fds };
            return None;
        }
        Some(std::mem::replace(&mut opened.fds, fds))
    }

    /// The connections on which the file was last opened.
    pub fn connected(&self) -> ConnectionSnapshot {
        self.opened().connected.clone()
    }

    /// The POSIX locks that applications hold through this file.
    pub fn locks(&self) -> Vec<LockRange<'static>> {
        self.opened().locks.clone()
    }

    pub fn change_locks(&self, change: impl FnOnce(&mut Vec<LockRange<'static>>)) {
        change(&mut self.opened().locks);
    }

    /// Drops the record of `owner`'s locks. Returns whether there were any.
    pub fn forget_locks(&self, owner: &[u8]) -> bool {
        let locks = &mut self.opened().locks;
        let before = locks.len();
        locks.retain(|known| *known.owner != *owner);
        locks.len() < before
    }

    /// Counts an operation, and returns whether to try again to open the file on the bricks that lack a descriptor.
    /// Self-heal may have given them the file since.
    pub fn is_reopen_due(&self) -> bool {
        const INTERVAL: u32 = 64;
        let mut opened = self.opened();
        let is_degraded = opened.fds.is_open() && opened.fds.contains(&ANONYMOUS_FD);
        opened.degraded_uses = opened.degraded_uses.wrapping_add(is_degraded.into());
        is_degraded && opened.degraded_uses.is_multiple_of(INTERVAL)
    }

    /// The timestamp for a write: `now`, or that of a write which is still in flight. Bricks then skip most updates of the
    /// stored times, each of which locks the inode against direct I/O. The write must keep the result until it ends.
    pub fn write_time(&self, now: CallTime) -> Arc<CallTime> {
        let shared = &mut self.opened().write_time;
        let own = Arc::new(shared.upgrade().map_or(now, |running| *running));
        if shared.strong_count() == 0 {
            *shared = Arc::downgrade(&own);
        }
        own
    }

    pub fn close(&self) {
        self.opened().is_closed = true;
    }

    pub fn is_closed(&self) -> bool {
        self.opened().is_closed
    }

    pub fn lose_locks(&self) {
        self.opened().failure = Some(Errno::BADFD);
    }

    pub fn make_stale(&self) {
        let mut opened = self.opened();
        opened.failure = Some(Errno::STALE);
        opened.locks.clear();
    }

    pub fn failure(&self) -> Option<Errno> {
        self.opened().failure
    }
}
