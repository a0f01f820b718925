//! Demotes and releases glocks at the request of other nodes, and locks unlinked inodes for deletion.

use std::cell::Cell;
use std::sync::PoisonError;
use std::thread::Scope;
use std::time::Instant;

use super::told::IDLE_MAX;
use super::{Held, Kept, LockKind, LockMode, LockName, Locks, Pins, USE_INTERVAL};
use crate::commit::LOOK_UP;
use crate::file_system::FileSystem;
use crate::stop::Error;

/// A pending demotion: the glock's name, its current mode and its target mode (`None` for unlocked).
type Given = (LockName, Option<LockMode>, Option<LockMode>);

impl FileSystem {
    /// Handles a blocking callback (BAST): records that another node needs this glock in `mode` and wakes the
    /// demote worker. Does not wait for the demotion.
    pub fn want(&self, name: LockName, mode: LockMode) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(held) = core.held.as_mut() else { return };
        let wanted = held.wanted.entry(name).or_insert(mode);
        *wanted = mode.max(*wanted);
        let mut is_known = false;
        if let Some(holding) = held.all.get_mut(&name) {
            is_known = name.kind == LockKind::Open && holding.pins > 0;
            if name.kind == LockKind::Inode && holding.looked.is_none() {
                (holding.looked, holding.is_used) = (Some(Instant::now()), Cell::new(false));
            }
        }
        drop(core);
        self.locks_changed.notify_all();
        if is_known {
            self.listener.get().into_iter().for_each(|listener| listener.let_go(name.number));
        }
    }

    /// Demotes the glocks that other nodes request as soon as they have no local holders. Needs a dedicated
    /// thread, and returns when the file system is closed.
    ///
    /// # Errors
    /// If the file system has withdrawn.
    pub fn give_way(&self) -> Result<(), Error> {
        let Some(locks) = &self.locks else { return Ok(()) };
        std::thread::scope(|scope| self.give_way_in(scope, &**locks))
    }

    fn give_way_in<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        locks: &dyn Locks,
    ) -> Result<(), Error> {
        while let Some(given) = self.take_back(scope)? {
            // Quota glocks need no flush: the records they protect are written under the `quota` file's inode
            // glock.
            let covers =
                |name: &LockName| matches!(name.kind, LockKind::Inode | LockKind::Group | LockKind::Open);
            if given.iter().any(|(name, mode, _)| *mode == Some(LockMode::Exclusive) && covers(name)) {
                // After this, no replay of this journal can overwrite the next holder's changes.
                self.empty_journal()?;
            }
            for (name, _, rest) in given {
                let is_quota = name.kind == LockKind::Quota && rest.is_none();
                let shared_by = if is_quota { self.core()?.quotas.forget(name.number) } else { None };
                if rest.is_none() {
                    self.forget(name);
                }
                locks.set(name, rest, true).map_err(|errno| self.without_locks(errno))?;
                self.given(name, rest)?;
                if let Some(id) = shared_by {
                    // Another node has synced its usage of a limited quota, so this node does too. A withdraw
                    // is logged where it happens.
                    scope.spawn(move || drop(self.sync_quotas_of(&[id])));
                }
            }
            self.locks_changed.notify_all();
        }
        Ok(())
    }

    /// Records that the lock manager has changed a glock to the mode `target`, or released it if that is
    /// `None`.
    pub(super) fn given(&self, name: LockName, rest: Option<LockMode>) -> Result<(), Error> {
        let mut core = self.core()?;
        let Some(held) = core.held.as_mut() else { return Ok(()) };
        match rest {
            None => drop(held.all.remove(&name)),
            Some(_) => {
                let holding = held.all.get_mut(&name).expect("only this thread changes the glock");
                (holding.mode, holding.is_changing) = (rest, false);
            }
        }
        Ok(())
    }

    /// Blocks until at least one requested glock has no holders, marks those glocks as changing and returns
    /// them. Returns `None` once the file system is closed.
    fn take_back<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
    ) -> Result<Option<Vec<Given>>, Error> {
        let mut core = self.core()?;
        loop {
            self.check_alive()?;
            let Some(Held { all, wanted, mapped, idle, .. }) = core.held.as_mut() else { return Ok(None) };
            while idle.len() > IDLE_MAX {
                let ino = idle.pop_front().expect("the queue is not empty");
                if all.get(&LockName::open(ino)).is_some_and(|known| known.pins == 0) {
                    // Release the idle inode's glocks as if another node had requested them.
                    wanted.extend(
                        [LockName::inode(ino), LockName::open(ino)].map(|name| (name, LockMode::Exclusive)),
                    );
                }
            }
            let (mut given, mut patience) = (Vec::new(), LOOK_UP);
            wanted.retain(|name, mode| {
                let Some(holding) = all.get_mut(name) else { return false };
                if holding.is_in_use(Instant::now()) {
                    patience = USE_INTERVAL;
                    return true;
                }
                // If the other node only wants to read, this node can keep a shared lock.
                let rest = Some(LockMode::Shared).filter(|_| *mode == LockMode::Shared);
                if holding.mode > rest && holding.must_forget_pages(rest, mapped.contains_key(&name.number)) {
                    if holding.kept == Kept::Some {
                        holding.kept = Kept::Going { more: false, is_again: false };
                        // Admit holders again: page reads in progress must finish, and dirty pages must be
                        // written back.
                        holding.is_wanted = false;
                        let name = *name;
                        // Use a separate thread: writeback may need glocks that other nodes release only if
                        // this worker keeps demoting.
                        scope.spawn(move || self.forget_pages(name));
                    }
                    return true;
                }
                if *name == LockName::FREEZE && rest.is_none() && !holding.is_changing && holding.pins == 0 {
                    holding.is_changing = true;
                    // Freezing may need other glocks too, so it also gets its own thread.
                    scope.spawn(move || self.freeze_with_others());
                    return false;
                }
                let waits = holding.is_changing || holding.pins > 0;
                holding.is_wanted = waits;
                if !waits && holding.mode > rest {
                    given.push((*name, holding.mode, rest));
                    holding.is_changing = true;
                }
                waits
            });
            if !given.is_empty() {
                return Ok(Some(given));
            }
            core = self.await_news(core, patience);
        }
    }

    /// Withdraws the file system because this node was evicted from the cluster.
    pub fn lost(&self) {
        if self.core.lock().unwrap_or_else(PoisonError::into_inner).held.is_some() {
            self.withdraw("this node was evicted from the cluster and has lost its locks".to_owned());
        }
        self.locks_changed.notify_all();
    }

    /// Releases all glocks and the journal lock on unmount. No operation may follow.
    pub(crate) fn leave(&self) -> Result<(), Error> {
        let Some(locks) = &self.locks else { return Ok(()) };
        let held = self.core()?.held.take().unwrap_or_default();
        self.locks_changed.notify_all();
        let journal = self.journal.as_ref().map(|journal| LockName::journal(journal.jid));
        // Outstanding asynchronous requests are cancelled when the connection closes.
        let all = held.all.into_iter().filter(|(_, holding)| !holding.is_ordered);
        for name in all.map(|(name, _)| name).chain(journal) {
            locks.set(name, None, true).map_err(|errno| self.without_locks(errno))?;
        }
        Ok(())
    }

    /// Tries to take the iopen glock of an unlinked inode exclusively, which proves that no node has it open.
    /// If that returns `None`, retry after `lock_granted` is called for the glock.
    pub(crate) fn take_nameless(&self, ino: u64) -> Result<Option<Pins<'_>>, Error> {
        let mut pins = Pins::none(self);
        let Some(locks) = &self.locks else { return Ok(Some(pins)) };
        let name = LockName::open(ino);
        let mut core = self.core()?;
        let Some(held) = core.held.as_mut() else { return Ok(None) };
        let holding = held.all.entry(name).or_default();
        if holding.is_changing || holding.pins > 0 {
            // A request is outstanding already, or this node still references the inode.
            return Ok(None);
        }
        if holding.mode == Some(LockMode::Exclusive) {
            holding.pins += 1;
            pins.add(name);
            return Ok(Some(pins));
        }
        (holding.is_changing, holding.is_ordered) = (true, true);
        let had = holding.mode.take();
        drop(core);
        let ordered = had.map_or(Ok(true), |_| locks.set(name, None, true)).and_then(|_| locks.order(name));
        ordered.map(|()| None).map_err(|errno| self.without_locks(errno))
    }

    /// Records that the lock manager has granted an exclusive request made by [`LockModule::lock_async`].
    pub fn granted(&self, name: LockName) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(holding) = core.held.as_mut().and_then(|held| held.all.get_mut(&name)) {
            holding.mode = Some(LockMode::Exclusive);
            (holding.is_changing, holding.is_ordered) = (false, false);
        }
        drop(core);
        self.locks_changed.notify_all();
    }

    /// Gives up the exclusive iopen glock of an inode that has been freed, so that any node can reuse its
    /// address.
    pub(crate) fn leave_nameless(&self, ino: u64) -> Result<(), Error> {
        let Some(locks) = &self.locks else { return Ok(()) };
        let name = LockName::open(ino);
        let mut core = self.core()?;
        let holding = core.held.as_mut().and_then(|held| held.all.get_mut(&name));
        let Some(holding) = holding.filter(|holding| !holding.is_changing) else { return Ok(()) };
        holding.is_changing = true;
        // A new inode may have been created at this address already, and be referenced on this node.
        let rest = Some(LockMode::Shared).filter(|_| holding.pins > 0);
        drop(core);
        locks.set(name, rest, true).map_err(|errno| self.without_locks(errno))?;
        self.given(name, rest)?;
        self.locks_changed.notify_all();
        Ok(())
    }
}
