//! What this node has locked among all that have the file system mounted, and giving it away.
//!
//! An attempt that needs a lock which is not there stops, like one that needs a block. Then everything it has asked for is locked in one order for
//! all nodes (that of [`LockName`]), and kept until it has come to its end: so nobody waits for somebody who waits for him.
//!
//! *Invariant:* a block is in memory only as long as this node has the lock that covers it, and is changed only while it has that alone. Whoever
//! gets a lock after this node finds everything on the disk, and nothing in this node's journal that a replay could put back.
//!
//! *Invariant:* whoever was told something of an inode ([`Told`]) has been told to forget it before another node can change it.

mod freezing;
mod giving;
mod pages;
mod pins;
mod told;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use gfs2_format::quota::QuotaId;
use rustc_hash::FxHashMap;
use rustix::io::Errno;

use crate::file_system::FileSystem;
use crate::glock::Mode;
use crate::stop::Error;

use pages::Kept;
pub(crate) use pins::Pins;
pub use told::{Listener, Told};

/// What a lock is for (`LM_TYPE_…`).
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum LockKind {
    /// The file system as a whole; 0: whoever mounts it, or recovers another node's journal; 2: all who may write share it.
    NonDisk = 1,
    /// An inode and all that belongs to it, by its address.
    Inode = 2,
    /// A resource group, by its address.
    Group = 3,
    /// Somebody knows an inode, and may have it open.
    Open = 5,
    /// flock(2), by the inode's address.
    Flock = 6,
    /// A user's or group's quota, by its place in the file `quota`.
    Quota = 8,
    /// A node uses a journal, by its number.
    Journal = 9,
}

/// A lock's name (`struct lm_lockname`).
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct LockName {
    /// What for.
    pub kind: LockKind,
    /// Which.
    pub number: u64,
}

impl LockName {
    pub(crate) const MOUNT: Self = Self { kind: LockKind::NonDisk, number: 0 };
    /// `GFS2_LIVE_LOCK`: every node that has it mounted shares it. One that has it mounted with `lock_nolock` has it alone.
    pub const LIVE: Self = Self { kind: LockKind::NonDisk, number: 1 };
    /// `GFS2_FREEZE_LOCK`
    pub(crate) const FREEZE: Self = Self { kind: LockKind::NonDisk, number: 2 };

    pub(crate) fn inode(number: u64) -> Self {
        Self { kind: LockKind::Inode, number }
    }

    pub(crate) fn group(number: u64) -> Self {
        Self { kind: LockKind::Group, number }
    }

    pub(crate) fn open(number: u64) -> Self {
        Self { kind: LockKind::Open, number }
    }

    pub(crate) fn quota(id: QuotaId) -> Self {
        Self { kind: LockKind::Quota, number: id.index() }
    }

    pub(crate) fn journal(jid: u32) -> Self {
        Self { kind: LockKind::Journal, number: jid.into() }
    }

    /// As the lock manager has it (`gdlm_make_lkb_name`).
    pub fn to_bytes(self) -> Vec<u8> {
        format!("{:8x}{:16x}", self.kind as u8, self.number).into_bytes()
    }
}

/// The cluster's lock manager.
pub trait Locks: Send + Sync {
    /// The journal that this node is to use: no other one has the same number.
    fn journal(&self) -> u32;

    /// Has this node hold a lock in this mode, or not at all. What it had is given up before that only if it cannot have the other one at once.
    /// False: others have it, or a node was lost meanwhile; this node has what it had. If it `waits`, only the latter.
    ///
    /// # Errors
    /// ESHUTDOWN where the others have gone on without this node: nothing it had is worth anything.
    fn set(&self, name: LockName, mode: Option<LockMode>, waits: bool) -> Result<bool, Errno>;

    /// Whether all that lost nodes have left is in order. Until then this thread gets no lock, unless it is the one that puts things in order.
    fn is_in_order(&self) -> bool;

    /// Waits until it is.
    fn await_order(&self);

    /// Orders a lock that this node does not have, for itself alone. Others may keep it for as long as they like; [`FileSystem::granted`] is called when
    /// they do not any more.
    ///
    /// # Errors
    /// As `set`.
    fn order(&self, name: LockName) -> Result<(), Errno>;
}

/// How a node has a lock.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum LockMode {
    /// With others.
    Shared,
    /// Alone.
    Exclusive,
}

impl From<Mode> for LockMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Shared => Self::Shared,
            Mode::Exclusive => Self::Exclusive,
        }
    }
}

/// What this node has.
#[derive(Debug, Default)]
pub(crate) struct Held {
    all: FxHashMap<LockName, Holding>,
    /// What other nodes want.
    wanted: FxHashMap<LockName, LockMode>,
    /// Threads that wait for a change of this, without the one that gives locks away: he waits for what is wanted.
    waiting: u32,
    /// Inodes that the listener has forgotten, the latest last. He may know some of them again.
    idle: VecDeque<u64>,
    /// How often inodes are open so that their bytes may be changed in the listener's memory.
    mapped: FxHashMap<u64, u32>,
}

/// For so long a node keeps what it has got and goes on using, though others want it: handing it over takes as long as many uses do.
const KEEP_MAX: Duration = Duration::from_millis(10);

/// Whoever did not use it for so long does not go on using it.
const USE_INTERVAL: Duration = Duration::from_micros(100);

#[derive(Debug, Default)]
struct Holding {
    mode: Option<LockMode>,
    /// How much relies on it: operations, and each time that somebody was told of an inode.
    pins: u64,
    /// Somebody is asking the lock manager for another mode.
    is_changing: bool,
    /// It will come when others do not need theirs any more, and nobody waits for that.
    is_ordered: bool,
    /// Others want it: nobody new relies on it before they had it.
    is_wanted: bool,
    /// Somebody was told what is true only as long as this node has it.
    is_told: bool,
    /// The listener keeps bytes that it covers.
    kept: Kept,
    /// When other nodes gave it.
    since: Option<Instant>,
    /// When it was last looked whether it is in use, for another node wants it.
    looked: Option<Instant>,
    /// It was used since then.
    is_used: Cell<bool>,
}

impl Holding {
    /// Whether other nodes have to wait for a moment, although nothing relies on it just now.
    fn is_in_use(&mut self, now: Instant) -> bool {
        let (Some(since), Some(looked)) = (self.since, self.looked) else { return false };
        if now < looked + USE_INTERVAL {
            return now < since + KEEP_MAX;
        }
        self.looked = Some(now);
        self.is_used.replace(false) && now < since + KEEP_MAX
    }
}

/// Which locks an operation needs.
pub(crate) type Needs = BTreeMap<LockName, LockMode>;

impl Held {
    /// Whether an attempt may go on with this.
    pub fn has(&self, name: LockName, mode: LockMode) -> bool {
        self.all.get(&name).is_some_and(|holding| {
            holding.is_used.set(true);
            !holding.is_changing && holding.mode >= Some(mode) && (!holding.is_wanted || pins::is_mine(name))
        })
    }

    /// No other node ever asks for these.
    pub fn own(&mut self, name: LockName) {
        self.all.insert(name, Holding { mode: Some(LockMode::Exclusive), pins: 1, ..Holding::default() });
    }

    /// This node has a lock with others.
    pub fn share(&mut self, name: LockName) {
        self.all.insert(name, Holding { mode: Some(LockMode::Shared), ..Holding::default() });
    }

    /// Something relies on a lock no more. Whether somebody waits for that.
    fn unpin(&mut self, name: LockName, pins: u64) -> bool {
        if let Some(holding) = self.all.get_mut(&name) {
            holding.pins = holding.pins.saturating_sub(pins);
        }
        self.is_awaited()
    }

    /// Whether somebody waits for a change of this.
    fn is_awaited(&self) -> bool {
        self.waiting > 0 || !self.wanted.is_empty()
    }
}

impl FileSystem {
    /// Whether other nodes may have it mounted at the same time.
    pub fn is_shared(&self) -> bool {
        self.locks.is_some()
    }

    /// What this node has changed of the totals goes to all nodes, and what the others have comes here: to be called every now and then.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
    pub fn exchange_totals(&self) -> Result<(), Error> {
        let core = self.core()?;
        let is_possible = self.is_shared() && core.is_writable();
        drop(core);
        if is_possible { self.sync_statfs() } else { Ok(()) }
    }

    /// The lock manager has given up: nothing that this node has locked is worth anything.
    pub(crate) fn without_locks(&self, errno: Errno) -> Error {
        self.withdraw(format!("the cluster's lock manager: {errno}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_in_use_is_kept_for_a_moment_and_no_longer() {
        let start = Instant::now();
        let mut holding = Holding { since: Some(start), ..Holding::default() };
        assert!(!holding.is_in_use(start), "nobody else wants it");
        holding.looked = Some(start);
        let mut now = start;
        while now < start + KEEP_MAX {
            assert!(holding.is_in_use(now), "{:?}", now - start);
            holding.is_used.set(true);
            now += USE_INTERVAL;
        }
        assert!(!holding.is_in_use(now), "it had its time");

        holding = Holding { since: Some(start), looked: Some(start), ..Holding::default() };
        assert!(holding.is_in_use(start));
        assert!(!holding.is_in_use(start + USE_INTERVAL), "it was not used since");
    }
}
