//! flock(2) and fcntl(2) locks.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cluster_engine::dlm::{FileRange, Mode, PlockOp, PlockResult};
use gfs2_fs::Error;
use rustix::io::Errno;
use threads::simulation::spawn;

use super::kernel::Inode;
use super::session::{Outcome, Session};
use super::supervisor::Request;
use crate::gfs2::history::Tag;
use crate::gfs2::link::Link;

/// A lock that an application asks for.
#[derive(Clone, Debug)]
pub struct FileLock {
    /// The bytes of an fcntl(2) lock, or `None` for flock(2).
    pub bytes: Option<Range<u64>>,
    pub is_exclusive: bool,
    pub waits: bool,
    /// The time after which a signal interrupts the wait.
    pub interrupt_after: Option<Duration>,
}

/// A lock that an application has been granted.
#[derive(Debug)]
pub struct HeldFileLock {
    file: Tag,
    owner: u64,
    lock: FileLock,
    link: Arc<Link>,
}

impl FileLock {
    fn conflicts_with(&self, other: &Self) -> bool {
        let overlaps = match (&self.bytes, &other.bytes) {
            (Some(own), Some(other)) => own.start < other.end && other.start < own.end,
            (own, other) => own == other,
        };
        overlaps && (self.is_exclusive || other.is_exclusive)
    }

    fn acquire(&self, request: &Request<'_>, file: u64, owner: u64) -> Result<(), Errno> {
        let dlm = &request.server.dlm;
        let id = request.id;
        if let Some(delay) = self.interrupt_after {
            let dlm = Arc::clone(dlm);
            spawn("interrupt", move || {
                threads::sleep(delay);
                dlm.interrupt(id);
            });
        }
        let Some(bytes) = &self.bytes else {
            return dlm.flock(
                file,
                owner,
                Some(if self.is_exclusive { Mode::Ex } else { Mode::Pr }),
                self.waits,
                id,
            );
        };
        let range = FileRange {
            file,
            start: bytes.start,
            end: bytes.end - 1,
            owner,
            pid: 1,
            is_exclusive: self.is_exclusive,
        };
        match dlm.plock(if self.waits { PlockOp::Wait } else { PlockOp::Try }, range, owner, id)? {
            PlockResult::Busy { .. } => Err(Errno::AGAIN),
            _ => Ok(()),
        }
    }
}

impl Session {
    /// Takes a lock, holds it for `duration`, and releases it as closing the file does.
    pub fn lock_for(&self, file: &Inode, lock: &FileLock, duration: Duration) -> Outcome {
        let owner: u64 = self.new_stamp().into();
        let allowed: &[Errno] = match (lock.waits, lock.interrupt_after) {
            (false, _) => &[Errno::AGAIN],
            (true, Some(_)) => &[Errno::INTR],
            (true, None) => &[],
        };
        let locked = self.call(format_args!("lock({file:?}, {lock:?})"), allowed, |_| {
            self.request(|request| lock.acquire(request, file.ino, owner)).map_err(Error::Refused)
        });
        if locked.is_ok() {
            self.judge_grant(HeldFileLock {
                file: file.tag,
                owner,
                lock: lock.clone(),
                link: Arc::clone(&self.link),
            });
            threads::sleep(duration);
            self.site.file_locks.with(|held| held.retain(|held| held.owner != owner));
        }
        self.call(format_args!("unlock({file:?})"), &[], |_| {
            let released = self.request(|Request { server, id, .. }| {
                server.dlm.release_plocks_of_owner(file.ino, owner)?;
                server.dlm.flock(file.ino, owner, None, false, *id)
            });
            released.map_err(Error::Refused)
        })
    }

    fn judge_grant(&self, new: HeldFileLock) {
        let conflict = self.site.file_locks.with(|held| {
            let conflicts = |other: &&HeldFileLock| {
                other.file == new.file && other.link.is_healthy() && other.lock.conflicts_with(&new.lock)
            };
            let conflict = held.iter().find(conflicts).map(|other| {
                format!(
                    "is granted {:?} while mount {} holds {:?}",
                    new.lock, other.link.initiator.mount, other.lock
                )
            });
            held.push(new);
            conflict
        });
        self.judge(|_| conflict.map_or(Ok(()), Err));
    }
}
