//! The model mount's glocks, mirroring the locking in `gfs2-mount` and `gfs2-fs`.

use cluster_engine::dlm::{ClientRequest, Flags, LVB_BYTES, LockResult, Lvb, Mode};
use gfs2_fs::{LockKind, LockName};

use super::{Fs, Out, State, block_of};
use crate::gfs2::disk::Content;

/// This node's cached state of one lock, and how many threads hold it.
#[derive(Debug, Default)]
pub struct Glock {
    mode: Option<Mode>,
    holders: u32,
    pub is_changing: bool,
    is_wanted: bool,
}

/// A demotion: the lock's name, its current mode and its target mode.
type Demotion = (LockName, Option<Mode>, Option<Mode>);

impl State {
    /// Whether the journals of all failed nodes have been recovered.
    pub fn is_recovered(&self) -> bool {
        self.failures == self.recovered
    }

    fn request_for(
        &mut self,
        name: LockName,
        wanted: Option<Mode>,
        flags: Flags,
    ) -> Option<(u64, ClientRequest)> {
        let flags = flags.union(Flags::VALBLK);
        let mut lvb: Lvb = [0; LVB_BYTES];
        let content = block_of(name).and_then(|block| self.lvbs.get(&block)).copied().unwrap_or_default();
        lvb[..8].copy_from_slice(&content.to_le_bytes());
        let known = self.locks.get_mut(&name);
        match (known, wanted) {
            (None, None) => None,
            (Some((lock, has)), wanted) => {
                // Stop relying on the old mode as soon as the demotion is requested.
                *has = (*has).min(wanted);
                let lock = *lock;
                Some(match wanted {
                    None => (lock, ClientRequest::Unlock { lock, flags, lvb }),
                    Some(mode) => (lock, ClientRequest::Convert { lock, mode, flags, lvb }),
                })
            }
            (None, Some(mode)) => {
                self.latest_lock += 1;
                let lock = self.latest_lock;
                self.locks.insert(name, (lock, None));
                self.names.insert(lock, name);
                Some((
                    lock,
                    ClientRequest::Lock { lock, name: name.to_bytes(), mode, flags, wants_bast: true },
                ))
            }
        }
    }
}

impl Fs {
    /// Requests, converts or (with `None`) releases a lock, and waits for the result. Returns `false` if the
    /// mode is unchanged.
    async fn request(&self, name: LockName, wanted: Option<Mode>, flags: Flags) -> bool {
        let before = self.mode(name);
        let Some((lock, order)) = self.with(|state| state.request_for(name, wanted, flags)) else {
            return true;
        };
        let is_new = matches!(order, ClientRequest::Lock { .. });
        self.with(|state| state.out.push(Out::Request(order)));
        let (result, is) = self.wait(|state| state.completions.remove(&lock)).await;
        self.with(|state| {
            if result == LockResult::Unlocked || is_new && result != LockResult::Granted {
                state.locks.remove(&name);
                state.names.remove(&lock);
            }
            match result {
                LockResult::Granted => {
                    state.locks.insert(name, (lock, wanted));
                    let mode = wanted.expect("an unlock is never granted");
                    state.out.push(Out::Acquired(name, mode));
                    if wanted > before
                        && let Some(block) = block_of(name)
                    {
                        let is = is.filter(|is| !is.is_lvb_invalid);
                        let value = is.and_then(|is| is.lvb.first_chunk().copied());
                        let content: Content = value.map_or(0, u64::from_le_bytes);
                        state.lvbs.insert(block, content);
                        if content != 0 {
                            state.out.push(Out::Lvb(block, content));
                        }
                    }
                    true
                }
                LockResult::Unlocked => true,
                LockResult::Busy | LockResult::Deadlock => {
                    if !is_new {
                        state.locks.insert(name, (lock, before));
                    }
                    false
                }
                result => panic!("unexpected result for {name:?}: {result:?}"),
            }
        })
    }

    fn mode(&self, name: LockName) -> Option<Mode> {
        self.with(|state| state.locks.get(&name).and_then(|(_, mode)| *mode))
    }

    /// Changes a DLM lock to `mode`, or releases it with `None`. Returns `false` and keeps the old mode if
    /// the lock is busy and `waits` is false, or if a failed node's journal needs replay first. Journal
    /// recovery sets `recovers` to skip the latter check.
    pub async fn set(&self, name: LockName, mode: Option<Mode>, waits: bool, recovers: bool) -> bool {
        let before = self.mode(name);
        let flags = if waits { Flags::default() } else { Flags::NO_QUEUE };
        let is_done = self.request(name, mode, flags).await;
        let needs_recovery = mode > before && !matches!(name.kind, LockKind::NonDisk | LockKind::Journal);
        if is_done && needs_recovery && !recovers && !self.with(|state| state.is_recovered()) {
            // The lock may have belonged to a failed node, and the node that replays its journal may need it.
            self.request(name, before, Flags::default()).await;
            return false;
        }
        is_done
    }

    /// Holds a lock in at least `mode` until [`release`](Self::release).
    pub async fn acquire(&self, name: LockName, mode: Mode) {
        loop {
            let mut is_there = self
                .wait(|state| {
                    let is_recovered = state.is_recovered();
                    let glock = state.held.entry(name).or_default();
                    let is_free = !glock.is_changing && !glock.is_wanted;
                    if is_free && glock.mode >= Some(mode) {
                        glock.holders += 1;
                        return Some(true);
                    }
                    let is_due = is_free && glock.holders == 0 && is_recovered;
                    is_due.then(|| {
                        glock.is_changing = true;
                        false
                    })
                })
                .await;
            if !is_there {
                is_there = self.promote(name, mode, false).await;
                self.with(|state| {
                    let glock = state.held.get_mut(&name).expect("the glock exists");
                    glock.is_changing = false;
                    glock.holders += u32::from(is_there);
                });
            }
            if is_there {
                return;
            }
        }
    }

    /// Drops one hold on a lock. The lock stays cached until another node asks for it.
    pub fn release(&self, name: LockName) {
        self.with(|state| {
            state.held.get_mut(&name).expect("the lock was acquired").holders -= 1;
            state.is_busy = true;
        });
    }

    /// Takes a lock exclusively, also against local threads, until
    /// [`release_after_recovery`](Self::release_after_recovery). Only journal recovery uses this: unlike
    /// other callers, it does not wait for recovery to finish.
    pub async fn acquire_for_recovery(&self, name: LockName) {
        self.wait(|state| {
            let glock = state.held.entry(name).or_default();
            let is_free = !glock.is_changing && !glock.is_wanted && glock.holders == 0;
            is_free.then(|| glock.is_changing = true)
        })
        .await;
        assert!(self.promote(name, Mode::Ex, true).await, "recovery always gets its lock");
    }

    /// Releases a lock that journal recovery held, so that other threads and nodes can take it.
    pub fn release_after_recovery(&self, name: LockName) {
        self.with(|state| {
            state.held.get_mut(&name).expect("the glock exists").is_changing = false;
            state.is_busy = true;
        });
    }

    /// Raises a glock to `mode`; the caller must have marked the glock as changing. Returns `false` if the
    /// new mode was given up because a failed node's journal needs replay first. Journal recovery sets
    /// `recovers` to skip that check.
    async fn promote(&self, name: LockName, mode: Mode, recovers: bool) -> bool {
        let before = self.with(|state| state.held[&name].mode);
        if before >= Some(mode) {
            return true;
        }
        let mut has = false;
        if before.is_some() {
            // Two nodes that both keep PR while waiting for EX would deadlock.
            has = self.set(name, Some(mode), false, recovers).await;
            if !has {
                self.invalidate(name);
                self.set(name, None, true, recovers).await;
            }
        }
        has = has || self.set(name, Some(mode), true, recovers).await;
        self.with(|state| state.held.get_mut(&name).expect("the glock exists").mode = has.then_some(mode));
        has
    }

    fn invalidate(&self, name: LockName) {
        self.with(|state| block_of(name).and_then(|block| state.cache.remove(&block)));
    }

    /// The demotion thread: demotes locks that other nodes want, once no local thread holds them.
    pub async fn run_demoter(self) {
        while let Some(demotions) = self.wait(State::next_demotions).await {
            if demotions.iter().any(|(_, mode, _)| *mode == Some(Mode::Ex)) {
                // Checkpoint first, so that a later replay cannot overwrite another node's changes.
                self.checkpoint().await;
            }
            for (name, _, rest) in demotions {
                if rest.is_none() {
                    self.invalidate(name);
                }
                self.set(name, rest, true, false).await;
                self.with(|state| {
                    let glock = state.held.get_mut(&name).expect("the glock exists");
                    (glock.mode, glock.is_changing) = (rest, false);
                });
            }
        }
    }
}

impl State {
    /// Starts demoting the glocks that other nodes want and that no local thread holds, and returns them.
    /// Returns `None` if there are none yet, and `Some(None)` once the unmount has begun.
    fn next_demotions(&mut self) -> Option<Option<Vec<Demotion>>> {
        let mut demotions = Vec::new();
        let held = &mut self.held;
        self.wanted.retain(|name, mode| {
            let Some(glock) = held.get_mut(name) else { return false };
            // If the other node only reads, this node can keep PR.
            let rest = Some(Mode::Pr).filter(|_| *mode <= Mode::Pr && *mode != Mode::Cw);
            let waits = glock.is_changing || glock.holders > 0;
            glock.is_wanted = waits;
            if !waits && glock.mode > rest {
                demotions.push((*name, glock.mode, rest));
                glock.is_changing = true;
            }
            waits
        });
        let is_over = self.is_unmounting;
        if demotions.is_empty() { is_over.then_some(None) } else { Some(Some(demotions)) }
    }
}
