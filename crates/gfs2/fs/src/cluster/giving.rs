//! Giving locks to other nodes.

use std::cell::Cell;
use std::sync::PoisonError;
use std::thread::Scope;
use std::time::Instant;

use super::told::IDLE_MAX;
use super::{Held, Kept, LockKind, LockMode, LockName, Locks, Pins, USE_INTERVAL};
use crate::commit::LOOK_UP;
use crate::file_system::FileSystem;
use crate::stop::Error;

/// A lock that is given away: what this node had, and what it keeps.
type Given = (LockName, Option<LockMode>, Option<LockMode>);

impl FileSystem {
    /// Another node wants a lock in this mode. Returns at once: `give_way` does it.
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

    /// Gives other nodes what they want, as soon as nobody here relies on it any more, until the file system is closed. To be called by a
    /// thread that does nothing else.
    ///
    /// # Errors
    /// If the file system withdraws, or had.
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
            // What a quota's lock covers is in a file that has its own.
            let covers =
                |name: &LockName| matches!(name.kind, LockKind::Inode | LockKind::Group | LockKind::Open);
            if given.iter().any(|(name, mode, _)| *mode == Some(LockMode::Exclusive) && covers(name)) {
                // Afterwards no replay puts anything back.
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
                    // Somebody has told what he has spent of a limit: so does this node. If it withdraws, it says so elsewhere.
                    scope.spawn(move || drop(self.sync_quotas_of(&[id])));
                }
            }
            self.locks_changed.notify_all();
        }
        Ok(())
    }

    /// All that this node has of a lock now is `rest`.
    pub(super) fn given(&self, name: LockName, rest: Option<LockMode>) -> Result<(), Error> {
        let mut core = self.core()?;
        let Some(held) = core.held.as_mut() else { return Ok(()) };
        match rest {
            None => drop(held.all.remove(&name)),
            Some(_) => {
                let holding = held.all.get_mut(&name).expect("nobody else changes it");
                (holding.mode, holding.is_changing) = (rest, false);
            }
        }
        Ok(())
    }

    /// Waits until nobody relies on some of the wanted locks any more, and takes these: name, what this node had, what it keeps. None when
    /// the file system is closed.
    fn take_back<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
    ) -> Result<Option<Vec<Given>>, Error> {
        let mut core = self.core()?;
        loop {
            self.check_alive()?;
            let Some(Held { all, wanted, mapped, idle, .. }) = core.held.as_mut() else { return Ok(None) };
            while idle.len() > IDLE_MAX {
                let ino = idle.pop_front().expect("there are some");
                if all.get(&LockName::open(ino)).is_some_and(|known| known.pins == 0) {
                    // As if somebody wanted them.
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
                // With whoever only reads, this node can go on reading.
                let rest = Some(LockMode::Shared).filter(|_| *mode == LockMode::Shared);
                if holding.mode > rest && holding.must_forget_pages(rest, mapped.contains_key(&name.number)) {
                    if holding.kept == Kept::Some {
                        holding.kept = Kept::Going { more: false, is_again: false };
                        // Who read them came before the others wanted it. What was changed in them has to be written first.
                        holding.is_wanted = false;
                        let name = *name;
                        // It may need other locks, which other nodes give only if this one goes on giving.
                        scope.spawn(move || self.forget_pages(name));
                    }
                    return true;
                }
                if *name == LockName::FREEZE && rest.is_none() && !holding.is_changing && holding.pins == 0 {
                    holding.is_changing = true;
                    // That may need other locks, too.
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

    /// The others have gone on without this node: it writes no more.
    pub fn lost(&self) {
        if self.core.lock().unwrap_or_else(PoisonError::into_inner).held.is_some() {
            self.withdraw("the other nodes have gone on without this one".to_owned());
        }
        self.locks_changed.notify_all();
    }

    /// Gives everything back; nothing is changed or read any more.
    pub(crate) fn leave(&self) -> Result<(), Error> {
        let Some(locks) = &self.locks else { return Ok(()) };
        let held = self.core()?.held.take().unwrap_or_default();
        self.locks_changed.notify_all();
        let journal = self.journal.as_ref().map(|journal| LockName::journal(journal.jid));
        // What is ordered ends with the connection.
        let all = held.all.into_iter().filter(|(_, holding)| !holding.is_ordered);
        for name in all.map(|(name, _)| name).chain(journal) {
            locks.set(name, None, true).map_err(|errno| self.without_locks(errno))?;
        }
        Ok(())
    }

    /// An inode that has no name is nobody's but this node's, if nobody on any node knows it any more. If somebody does, `granted` is called when
    /// that is over; then this is to be tried again.
    pub(crate) fn take_nameless(&self, ino: u64) -> Result<Option<Pins<'_>>, Error> {
        let mut pins = Pins::none(self);
        let Some(locks) = &self.locks else { return Ok(Some(pins)) };
        let name = LockName::open(ino);
        let mut core = self.core()?;
        let Some(held) = core.held.as_mut() else { return Ok(None) };
        let holding = held.all.entry(name).or_default();
        if holding.is_changing || holding.pins > 0 {
            // It was ordered already, or somebody here knows it.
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

    /// A lock that was ordered is this node's alone.
    pub fn granted(&self, name: LockName) {
        let mut core = self.core.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(holding) = core.held.as_mut().and_then(|held| held.all.get_mut(&name)) {
            holding.mode = Some(LockMode::Exclusive);
            (holding.is_changing, holding.is_ordered) = (false, false);
        }
        drop(core);
        self.locks_changed.notify_all();
    }

    /// What was there is freed, and can be anybody's.
    pub(crate) fn leave_nameless(&self, ino: u64) -> Result<(), Error> {
        let Some(locks) = &self.locks else { return Ok(()) };
        let name = LockName::open(ino);
        let mut core = self.core()?;
        let holding = core.held.as_mut().and_then(|held| held.all.get_mut(&name));
        let Some(holding) = holding.filter(|holding| !holding.is_changing) else { return Ok(()) };
        holding.is_changing = true;
        // Another inode may have its place already, and somebody here know that one.
        let rest = Some(LockMode::Shared).filter(|_| holding.pins > 0);
        drop(core);
        locks.set(name, rest, true).map_err(|errno| self.without_locks(errno))?;
        self.given(name, rest)?;
        self.locks_changed.notify_all();
        Ok(())
    }
}
