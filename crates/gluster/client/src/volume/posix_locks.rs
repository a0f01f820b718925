//! Applications' locks (fcntl(2), flock(2)). Each is held on every brick of the file's subvolume.

use std::pin::pin;
use std::time::Duration;

use futures_channel::oneshot;
use futures_util::future::{Either, select};
use gluster_format::dict::Dict;
use gluster_format::fop::{LockCommand, LockKind, LockRange};
use gluster_format::iatt::Iatt;
use gluster_format::rpc::Caller;
use gluster_sets::brick_set::BrickSet;
use gluster_sets::errno::ensure;
use gluster_sets::inode::{Fds, Handle};
use gluster_sets::lock_ranges::{rollback, subtract};

use super::Volume;
use crate::{Errno, Result};

/// A cancellation may overtake the lock request, so it is repeated at this interval.
const CANCEL_INTERVAL: Duration = Duration::from_millis(50);

/// How often a waiter asks again while the lock's holder lacks it on the first brick.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Volume {
    pub(crate) async fn posix_lock(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        command: LockCommand,
        range: &LockRange<'static>,
    ) -> Result<LockRange<'static>> {
        let is_unlock = range.kind == LockKind::Unlock as u32;
        if is_unlock {
            // Forget the lock first, so that a reconnect cannot reacquire it even if the unlock fails.
            record(handle, range);
        }
        let ask = async |_| {
            if !handle.fds().is_open() {
                // Bricks tie a lock to a descriptor, and an anonymous one ends with the call.
                self.keep_open(&Caller::default(), &handle.inode).await?;
            }
            let fds = self.current_fds(handle).await?;
            self.lock_in_turn(caller, (handle, &fds), command, range).await
        };
        let follow = async || self.at_current_location(&handle.inode, &ask).await;
        let found = self.reach_if_unlinked(&handle.inode, follow).await?;
        if command != LockCommand::Get && !is_unlock {
            record(handle, range);
        }
        Ok(found)
    }

    /// Sends a lock request to one brick after the other. All clients use the same order, so they cannot
    /// deadlock. Unlocks go in reverse, so a client that gets the first brick finds the others free.
    ///
    /// A request blocks only while no brick has granted it. Otherwise it would keep the holder from taking its lock on a
    /// brick that is new or has restarted, and would win once the remaining bricks are replaced too.
    async fn lock_in_turn(
        &self,
        caller: &Caller<'_>,
        (handle, fds): (&Handle, &Fds),
        command: LockCommand,
        range: &LockRange<'static>,
    ) -> Result<(LockRange<'static>, Option<Iatt>)> {
        let subvolume = &self.subvolumes[fds.subvolume];
        let file = (handle.inode.gfid, fds);
        let xdata = &Dict::default();
        let is_unlock = range.kind == LockKind::Unlock as u32;
        let mut granted = BrickSet::NONE;
        let mut outcome = Err(Errno::NOTCONN);
        for turn in 0..fds.len() {
            let one = BrickSet::one(if is_unlock { fds.len() - 1 - turn } else { turn });
            let may_block = command != LockCommand::SetWait || granted.is_empty();
            let command = if may_block { command } else { LockCommand::Set };
            match subvolume.lock_copies(one, caller, file, command, range, xdata).await.into_best(one) {
                Ok(answer) => (granted, outcome) = (granted.union(one), Ok(answer)),
                Err(errno @ (Errno::AGAIN | Errno::INTR)) => {
                    outcome = Err(errno);
                    break;
                }
                // This brick is down or lacks the file: the quorum decides.
                Err(errno) => outcome = outcome.map_err(|earlier| earlier.higher(errno)),
            }
        }
        let is_new = !is_unlock && command != LockCommand::Get;
        let confirm = async {
            let answer = outcome?;
            ensure(subvolume.has_quorum(granted), Errno::NOTCONN)?;
            Ok((answer, self.locked_file(&handle.inode, fds.subvolume, is_new).await?))
        };
        let outcome = confirm.await;
        if outcome.is_err() && is_new {
            let held: Vec<_> = handle.inode.handles().iter().flat_map(|handle| handle.locks()).collect();
            for step in rollback(&held, range) {
                subvolume.lock_copies(granted, caller, file, LockCommand::Set, &step, xdata).await;
            }
        }
        outcome
    }

    pub(crate) async fn wait_for_lock(
        &self,
        caller: &Caller<'_>,
        handle: &Handle,
        range: &LockRange<'static>,
        mut interrupt: oneshot::Receiver<()>,
    ) -> Result<()> {
        loop {
            let mut lock = pin!(self.posix_lock(caller, handle, LockCommand::SetWait, range));
            match select(&mut lock, &mut interrupt).await {
                // A cancellation also hits other threads that wait for the same range.
                Either::Left((Err(Errno::INTR), _)) => continue,
                Either::Left((Err(Errno::AGAIN), _)) => {
                    match select(self.transport.sleep(POLL_INTERVAL), &mut interrupt).await {
                        Either::Left(_) => continue,
                        Either::Right(_) => return Err(Errno::INTR),
                    }
                }
                Either::Left((outcome, _)) => return outcome.map(drop),
                Either::Right(_) => {}
            }
            loop {
                self.cancel_wait(caller, handle, range);
                if let Either::Left((outcome, _)) =
                    select(&mut lock, self.transport.sleep(CANCEL_INTERVAL)).await
                {
                    return outcome.map(drop).map_err(|errno| errno.replace(Errno::AGAIN, Errno::INTR));
                }
            }
        }
    }

    fn cancel_wait(&self, caller: &Caller<'_>, handle: &Handle, range: &LockRange<'_>) {
        let fds = handle.fds();
        self.subvolumes[fds.subvolume].interrupt_posix_lock(caller, handle.inode.gfid, &fds, range);
    }
}

/// Updates the client's own list of granted POSIX locks after a lock or unlock through `handle`. `range`
/// replaces whatever its lock owner held on those bytes through any open file of the same inode.
fn record(handle: &Handle, range: &LockRange<'static>) {
    for other in handle.inode.handles() {
        other.change_locks(|locks| {
            *locks = subtract(locks, range);
            if std::ptr::eq(&*other, handle) && range.kind != LockKind::Unlock as u32 {
                locks.push(range.clone());
            }
        });
    }
}
