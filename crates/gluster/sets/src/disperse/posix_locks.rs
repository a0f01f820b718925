//! Applications' locks on a disperse set. Each is held on every brick that has the file open.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::Dict;
use gluster_format::fop::{Flush, LockCommand, LockKind, LockRange, Reply, Request};
use gluster_format::rpc::Caller;

use super::DisperseSet;
use super::answers::Answers;
use super::open_files::OpenFile;
use super::target::Target;
use crate::brick_set::BrickSet;
use crate::detach::Detach;
use crate::inode::Fds;
use crate::lock_ranges::{RETAKE_ATTEMPTS, RETAKE_PAUSE, retake_xdata, rollback, subtract};
use crate::operation::{interrupt_request, posix_lock_request};
use crate::{Errno, Result};

impl DisperseSet {
    async fn send_posix_lock(
        &self,
        file: &OpenFile,
        bricks: BrickSet,
        caller: &Caller<'_>,
        command: LockCommand,
        range: &LockRange<'_>,
        xdata: &Dict<'_>,
    ) -> Answers {
        let request = |brick: usize| {
            posix_lock_request((file.gfid(), file.fd(self.numbers[brick])), command, range, xdata)
        };
        self.send(&self.snapshot(), bricks, caller, request).await
    }

    /// Asks one brick after the other. All clients use the same order, so they cannot deadlock. Unlocks go in
    /// reverse, so a client that gets the first brick finds the others free. As on a replica set, a request blocks only
    /// while no brick has granted it.
    pub(super) async fn posix_lock(
        &self,
        caller: &Caller<'_>,
        (gfid, fd): (Gfid, i64),
        command: LockCommand,
        range: &LockRange<'_>,
        xdata: &Dict<'_>,
    ) -> Result<LockRange<'static>> {
        self.require_connection()?;
        let file = self.files.get(gfid, fd).ok_or(Errno::BADFD)?;
        let range = range.clone().detach();
        let is_unlock = range.kind == LockKind::Unlock as u32;
        let is_test = command == LockCommand::Get;
        let mut order: Vec<usize> = self.all().iter().collect();
        if is_unlock {
            order.reverse();
            self.record_posix_lock(&file, &range);
        }
        let (mut answers, mut refusal): (Answers, Option<Errno>) = Default::default();
        for brick in order {
            let may_block = command != LockCommand::SetWait || answers.succeeded().is_empty();
            let command = if may_block { command } else { LockCommand::Set };
            let one = BrickSet::one(brick);
            answers.extend(self.send_posix_lock(&file, one, caller, command, &range, xdata).await);
            refusal =
                [Errno::AGAIN, Errno::INTR].into_iter().find(|it| answers.failed_with(*it).contains(brick));
            if refusal.is_some() {
                break;
            }
        }
        let granted = refusal.map_or_else(|| answers.require(self.data_bricks()), Err);
        match granted {
            _ if is_unlock || is_test => {}
            Ok(_) => self.record_posix_lock(&file, &range),
            Err(_) => {
                let held: Vec<LockRange<'static>> =
                    self.files.of(gfid).iter().flat_map(|file| file.locks()).collect();
                for step in rollback(&held, &range) {
                    let granted = answers.succeeded();
                    let command = LockCommand::Set;
                    self.send_posix_lock(&file, granted, caller, command, &step, &Dict::default()).await;
                }
            }
        }
        // A test reports the conflict that any brick knows of.
        let replies: Vec<(usize, Reply<'_, LockRange<'_>>)> = answers.decoded();
        let conflict = replies.iter().find(|(_, it)| is_test && it.body.kind != LockKind::Unlock as u32);
        let chosen = conflict.map_or(granted?, |(brick, _)| BrickSet::one(*brick));
        Ok(answers.take(chosen)?.body::<LockRange<'_>>()?.detach())
    }

    /// Replaces what the range's owner held on its bytes, through any open file of the inode.
    fn record_posix_lock(&self, through: &Arc<OpenFile>, range: &LockRange<'static>) {
        for file in self.files.of(through.gfid()) {
            let is_held = Arc::ptr_eq(&file, through) && range.kind != LockKind::Unlock as u32;
            file.change_locks(|locks| {
                *locks = subtract(locks, range);
                locks.extend(is_held.then(|| range.clone()));
            });
        }
    }

    /// Gives a file's locks to the bricks that have `reopened` it. If the `holders` that never lost them are too
    /// few, another client may have a lock by now, or may have had it.
    pub(super) async fn retake_locks(&self, file: &OpenFile, holders: BrickSet, reopened: BrickSet) {
        let is_exclusive = holders.len() >= self.data_bricks();
        let xdata = retake_xdata(is_exclusive);
        if !reopened.is_empty() {
            for range in file.locks().iter() {
                let caller = Caller { lock_owner: range.owner.clone(), ..Caller::default() };
                let mut refusing = reopened;
                for _ in 0..RETAKE_ATTEMPTS {
                    let answers =
                        self.send_posix_lock(file, refusing, &caller, LockCommand::Set, range, &xdata).await;
                    refusing = answers.failed_with(Errno::AGAIN);
                    if refusing.is_empty() {
                        break;
                    }
                    let _ = self.transport.sleep(RETAKE_PAUSE).await;
                }
                let is_doubtful = self.options.has_strict_locks || !refusing.is_empty();
                if is_doubtful && !is_exclusive {
                    file.lose_locks();
                }
            }
        }
    }

    pub async fn release_posix_locks(&self, caller: &Caller<'_>, gfid: Gfid, fds: &Fds) -> Result<()> {
        self.require_connection()?;
        for file in self.files.of(gfid) {
            file.change_locks(|locks| locks.retain(|lock| lock.owner != caller.lock_owner));
        }
        let target = Target::new(gfid, self.files.get(gfid, fds[0]));
        let request = |brick: usize| {
            Request::Flush(Flush { gfid, fd: target.fd(self.numbers[brick]), ..Flush::default() })
        };
        self.send(&self.snapshot(), self.all(), caller, request).await.require(self.data_bricks()).map(drop)
    }

    /// Passes the cancellation to all bricks, one of which has the blocked request.
    pub fn interrupt_posix_lock(&self, caller: &Caller<'_>, gfid: Gfid, fds: &Fds, range: &LockRange<'_>) {
        let target = Target::new(gfid, self.files.get(gfid, fds[0]));
        let request = |brick: usize| interrupt_request((gfid, target.fd(self.numbers[brick])), range);
        drop(self.send(&self.snapshot(), self.all(), caller, request));
    }
}
