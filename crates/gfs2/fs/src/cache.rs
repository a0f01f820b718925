//! Blocks of metadata in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::cluster::LockName;

/// A block's bytes. Whoever holds one sees it unchanged: a change makes a copy.
pub(crate) type Block = Arc<[u8]>;

/// What the running transaction has to do with a block.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum State {
    /// Nothing.
    Clean,
    /// It goes to the journal as metadata.
    Metadata,
    /// It goes there as a file's data.
    Data,
}

#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub data: Block,
    pub state: State,
    /// Of a bitmap that has changed since: what the journal says for sure. Blocks that were freed since then may not be
    /// given away yet: after a crash they would still belong to whoever had them.
    pub stable: Option<Block>,
    /// The last attempt that kept what was here before it.
    pub saved_by: u64,
    /// The lock that covers it, as soon as somebody has used it.
    pub owner: Option<LockName>,
    recently_used: bool,
}

impl Slot {
    pub fn new(data: Block, state: State, saved_by: u64) -> Self {
        Self { data, state, stable: None, saved_by, owner: None, recently_used: true }
    }
}

#[derive(Debug)]
pub(crate) struct Cache {
    slots: FxHashMap<u64, Slot>,
    /// Every slot's address, and some of slots that are gone; the next to go is in front.
    order: VecDeque<u64>,
    blocks_max: usize,
    /// Blocks that are being read, each with the number of the last read that began.
    reads: FxHashMap<u64, u64>,
    reads_begun: u64,
    /// Blocks that always stay.
    pinned: Vec<u64>,
    /// Where there are locks: what each of them covers; none: blocks that nobody has used yet, of which that is not known.
    covered: Option<FxHashMap<Option<LockName>, FxHashSet<u64>>>,
}

impl Cache {
    pub fn new(blocks_max: usize) -> Self {
        Self {
            slots: FxHashMap::default(),
            order: VecDeque::new(),
            blocks_max,
            reads: FxHashMap::default(),
            reads_begun: 0,
            pinned: Vec::new(),
            covered: None,
        }
    }

    /// Blocks at most.
    pub fn limit(&self) -> usize {
        self.blocks_max
    }

    /// A block that is in memory stays there.
    pub fn pin(&mut self, addr: u64) {
        self.pinned.push(addr);
    }

    pub fn get(&mut self, addr: u64) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(&addr)?;
        slot.recently_used = true;
        Some(slot)
    }

    /// Like `get`, and does not count as use.
    pub fn peek(&mut self, addr: u64) -> Option<&mut Slot> {
        self.slots.get_mut(&addr)
    }

    pub fn contains(&self, addr: u64) -> bool {
        self.slots.contains_key(&addr)
    }

    /// Puts a slot in place of what was there, which is returned.
    pub fn put(&mut self, addr: u64, slot: Slot) -> Option<Slot> {
        // A read that is on its way brings what is outdated now.
        self.reads.remove(&addr);
        let owner = slot.owner;
        let before = self.slots.insert(addr, slot);
        self.note(addr, before.as_ref().map(|slot| slot.owner), Some(owner));
        if before.is_none() {
            self.order.push_back(addr);
            // Blocks that came and went have left their addresses behind.
            if self.order.len() > 2 * self.slots.len() + 1024 {
                self.order = self.slots.keys().copied().collect();
            }
        }
        before
    }

    pub fn remove(&mut self, addr: u64) -> Option<Slot> {
        self.reads.remove(&addr);
        let before = self.slots.remove(&addr)?;
        self.note(addr, Some(before.owner), None);
        Some(before)
    }

    /// A block is covered by `after` now, and was by `before`; none: it was not or is not here.
    fn note(&mut self, addr: u64, before: Option<Option<LockName>>, after: Option<Option<LockName>>) {
        let Some(covered) = self.covered.as_mut().filter(|_| before != after) else { return };
        if let Some(before) = before
            && let Some(blocks) = covered.get_mut(&before)
        {
            blocks.remove(&addr);
            if blocks.is_empty() {
                covered.remove(&before);
            }
        }
        if let Some(after) = after {
            covered.entry(after).or_default().insert(addr);
        }
    }

    /// Whoever uses a block says which lock covers it.
    pub fn cover(&mut self, addr: u64, lock: LockName) {
        if let Some(slot) = self.slots.get_mut(&addr).filter(|slot| slot.owner.is_none()) {
            slot.owner = Some(lock);
            self.note(addr, Some(None), Some(Some(lock)));
        }
    }

    /// Forgets blocks that a lock covers, and those of which that is not known. What is being read may be outdated.
    pub fn forget_owned(&mut self, lock: LockName) {
        self.reads.clear();
        let Some(covered) = &mut self.covered else { return };
        for addr in [Some(lock), None].iter().filter_map(|owner| covered.remove(owner)).flatten() {
            let slot = self.slots.remove(&addr);
            assert!(
                slot.is_none_or(|slot| slot.state == State::Clean),
                "block {addr} is not on the disk, and its lock is given away"
            );
        }
    }

    /// Forgets all blocks; nothing has changed yet. From now on locks cover them.
    pub fn forget_all(&mut self) {
        self.reads.clear();
        self.slots.clear();
        self.covered = Some(FxHashMap::default());
    }

    /// A read of this block begins; it is named by the number.
    pub fn begin_read(&mut self, addr: u64) -> u64 {
        self.reads_begun += 1;
        self.reads.insert(addr, self.reads_begun);
        self.reads_begun
    }

    /// Takes what a read brought, unless something happened to the block meanwhile.
    pub fn end_read(&mut self, addr: u64, number: u64, data: Block) {
        if self.reads.get(&addr) == Some(&number) {
            self.reads.remove(&addr);
            if !self.slots.contains_key(&addr) {
                self.put(addr, Slot::new(data, State::Clean, 0));
            }
        }
    }

    /// Forgets blocks that were not used for long, until there is room. Those that are needed stay.
    pub fn shrink(&mut self, is_needed: impl Fn(u64) -> bool) {
        // Each is looked at twice at most: once to take back that it was used.
        let mut looks = self.order.len() * 2;
        while self.slots.len() > self.blocks_max && looks > 0 {
            looks -= 1;
            let Some(addr) = self.order.pop_front() else { break };
            let Some(slot) = self.slots.get_mut(&addr) else { continue };
            let is_busy = slot.state != State::Clean || slot.stable.is_some() || self.pinned.contains(&addr);
            if slot.recently_used || is_busy || is_needed(addr) {
                slot.recently_used = false;
                self.order.push_back(addr);
            } else {
                let owner = slot.owner;
                self.slots.remove(&addr);
                self.note(addr, Some(owner), None);
            }
        }
    }
}
