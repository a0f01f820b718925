//! POSIX locks and flock(2), which a shared mount forwards to the lock manager.

use cluster_api::dlm::{FileRange, Mode, PlockOp, PlockResult};
use fuse::abi::{FileLock, LK_FLOCK, LkIn};
use fuse::{Answer, Errno, Request};

use super::{Handler, Outcome};

impl Handler {
    pub(super) fn lock(&self, ino: u64, args: &LkIn, waits: bool, request: &Request<'_>) -> Outcome {
        let kind = args.lk.kind as i32;
        if args.lk_flags & LK_FLOCK != 0 {
            return self.flock(ino, args.owner, kind, waits, request).map(|()| Answer::Done);
        }
        let op = match kind {
            libc::F_UNLCK => PlockOp::Unlock,
            _ if waits => PlockOp::Wait,
            _ => PlockOp::Try,
        };
        match self.plock(ino, args, op, request)? {
            PlockResult::Busy { .. } => Err(Errno::AGAIN),
            _ => Ok(Answer::Done),
        }
    }

    /// Handles GETLK: reports a POSIX lock that conflicts with the one described, if any node holds one.
    pub(super) fn test_lock(&self, ino: u64, args: &LkIn, request: &Request<'_>) -> Outcome {
        let conflict = match self.plock(ino, args, PlockOp::Test, request)? {
            PlockResult::Busy { start, end, is_exclusive, pid } => {
                let kind = if is_exclusive { libc::F_WRLCK } else { libc::F_RDLCK };
                FileLock { start, end, kind: kind as u32, pid }
            }
            _ => FileLock { kind: libc::F_UNLCK as u32, ..args.lk },
        };
        Ok(Answer::Lock(conflict))
    }

    fn plock(&self, ino: u64, args: &LkIn, op: PlockOp, request: &Request<'_>) -> Result<PlockResult, Errno> {
        let dlm = self.dlm().ok_or(Errno::NOSYS)?;
        let range = FileRange {
            file: ino,
            start: args.lk.start,
            end: args.lk.end,
            owner: args.owner,
            pid: args.lk.pid,
            is_exclusive: args.lk.kind as i32 == libc::F_WRLCK,
        };
        dlm.plock(op, range, args.fh, request.unique.number())
    }

    pub(super) fn flock(
        &self,
        ino: u64,
        owner: u64,
        kind: i32,
        waits: bool,
        request: &Request<'_>,
    ) -> Result<(), Errno> {
        let dlm = self.dlm().ok_or(Errno::NOSYS)?;
        let mode = match kind {
            libc::F_RDLCK => Some(Mode::Pr),
            libc::F_WRLCK => Some(Mode::Ex),
            _ => None,
        };
        dlm.flock(ino, owner, mode, waits, request.unique.number())
    }
}
