//! The model mount's journals: commit and checkpoint of its own, and replay of those of failed nodes.

use cluster_engine::dlm::{ClientRequest, Mode};
use gfs2_fs::{LockKind, LockName};

use super::{Fs, Out, STATFS_BLOCK, ThreadKind, lock_of};
use crate::gfs2::disk::{Io, IoResult};

/// The lock that serialises mounting and journal recovery across the cluster.
const MOUNT: LockName = LockName { kind: LockKind::NonDisk, number: 0 };

fn lock_of_journal(number: u64) -> LockName {
    LockName { kind: LockKind::Journal, number }
}

impl Fs {
    /// Performs the simulated mount: takes a free journal, recovers all unused ones, and starts the worker
    /// threads.
    pub async fn mount(self) {
        self.wait(|state| state.has_joined.then_some(())).await;
        self.set(MOUNT, Some(Mode::Ex), true, true).await;
        let journals = self.with(|state| state.journals);
        let mut own = None;
        for number in 0..journals {
            if self.set(lock_of_journal(number), Some(Mode::Ex), false, true).await {
                own = Some(number);
                break;
            }
        }
        let own = own.expect("there is a journal for every node");
        self.recover_journals(own).await;
        self.set(MOUNT, None, true, true).await;
        self.with(|state| {
            state.is_mounted = true;
            let workers = state.rng.within(1, 4);
            state.spawned.extend((0..workers).map(|_| ThreadKind::Worker));
            state.spawned.push(ThreadKind::Demoter);
            state.operations = workers as u32;
        });
    }

    /// The recovery thread: replays journals whenever a node has failed.
    pub async fn recover(self) {
        loop {
            // A failure during mounting is handled once the mount is complete.
            let failures = self
                .wait(|state| {
                    let is_due = state.is_mounted && state.failures > state.recovered;
                    (is_due || state.is_unmounting).then_some(state.failures)
                })
                .await;
            if self.with(|state| state.is_unmounting) {
                return;
            }
            let own = self.with(|state| state.journal).expect("the file system is mounted");
            self.set(MOUNT, Some(Mode::Ex), true, true).await;
            self.recover_journals(own).await;
            self.set(MOUNT, None, true, true).await;
            self.with(|state| state.recovered = failures);
        }
    }

    /// Replays all journals that no live node holds, and folds their nodes' changes into the statfs block.
    async fn recover_journals(&self, own: u64) {
        let (journals, mut dirty) = (self.with(|state| state.journals), Vec::new());
        let statfs_lock = lock_of(STATFS_BLOCK);
        // Take this lock first: if its last holder has failed, that node's journal is now free to be
        // replayed.
        self.acquire_for_recovery(statfs_lock).await;
        for number in 0..journals {
            let is_own = number == own;
            if is_own && self.with(|state| state.journal.is_some())
                || !is_own && !self.set(lock_of_journal(number), Some(Mode::Ex), false, true).await
            {
                continue;
            }
            if self.replay(number).await {
                // Empty the journal, so that a second replay cannot overwrite later changes if this node dies
                // too.
                self.io(Io::ResetJournal(number, true)).await;
                dirty.push(number);
            } else if !is_own {
                self.set(lock_of_journal(number), None, true, true).await;
            }
        }
        self.begin_journal(own).await;
        for _ in &dirty {
            self.change(STATFS_BLOCK).await;
        }
        if !dirty.is_empty() {
            self.checkpoint().await;
        }
        self.release_after_recovery(statfs_lock);
        for number in dirty.into_iter().filter(|number| *number != own) {
            self.io(Io::ResetJournal(number, false)).await;
            self.set(lock_of_journal(number), None, true, true).await;
        }
    }

    /// Marks this node's journal as empty and in use, unless that was done already.
    async fn begin_journal(&self, own: u64) {
        if self.with(|state| state.journal.is_none()) {
            self.io(Io::ResetJournal(own, true)).await;
            self.with(|state| state.journal = Some(own));
        }
    }

    /// Replays a journal. Returns whether it was dirty, that is, its node did not unmount cleanly.
    async fn replay(&self, number: u64) -> bool {
        let IoResult::Journal(journal) = self.io(Io::ReadJournal(number)).await else { unreachable!() };
        for (block, change) in journal.transactions.iter().flatten() {
            self.io(Io::Write(*block, change.after)).await;
        }
        journal.is_dirty
    }

    /// Commits the pending changes, if any, to this node's journal.
    pub async fn commit(&self) {
        self.wait(|state| (!std::mem::replace(&mut state.is_committing, true)).then_some(())).await;
        self.write_transaction().await;
        self.with(|state| state.is_committing = false);
    }

    async fn write_transaction(&self) {
        let (journal, changed) = self.with(|state| {
            let changed = std::mem::take(&mut state.changed);
            state.committed.extend(changed.iter().map(|(block, change)| (*block, change.after)));
            (state.journal.expect("the file system is mounted"), changed)
        });
        if !changed.is_empty() {
            self.io(Io::Commit(journal, changed)).await;
        }
    }

    /// Commits, writes all committed blocks to their home locations, and empties the journal.
    pub async fn checkpoint(&self) {
        self.wait(|state| (!std::mem::replace(&mut state.is_committing, true)).then_some(())).await;
        self.write_transaction().await;
        let committed = self.with(|state| state.committed.clone());
        for (block, content) in &committed {
            self.io(Io::Write(*block, *content)).await;
        }
        if !committed.is_empty() {
            let journal = self.with(|state| state.journal.expect("the file system is mounted"));
            self.io(Io::ResetJournal(journal, true)).await;
        }
        self.with(|state| {
            state.committed.clear();
            state.is_committing = false;
        });
    }

    /// Unmounts cleanly: checkpoints, marks the journal clean and releases all locks.
    pub async fn unmount(&self) {
        self.wait(|state| {
            let is_quiet = state.is_recovered() && state.held.values().all(|holding| !holding.is_changing);
            is_quiet.then(|| {
                state.is_unmounting = true;
                state.held.values_mut().for_each(|holding| holding.is_changing = true);
            })
        })
        .await;
        self.checkpoint().await;
        let journal = self.with(|state| state.journal.expect("the file system is mounted"));
        self.io(Io::ResetJournal(journal, false)).await;
        let names: Vec<LockName> = self.with(|state| state.locks.keys().copied().collect());
        for name in names {
            self.set(name, None, true, true).await;
        }
        self.with(|state| {
            state.out.push(Out::Request(ClientRequest::MarkClean));
            state.out.push(Out::Unmounted);
        });
    }
}
