//! Arithmetic on the byte ranges of POSIX locks, and the timing of their recovery.

use std::time::Duration;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{LockKind, LockRange, RETAKE_LOCK};

/// How often a held lock is requested from a brick that lacks it. A contender may have it there until the next brick refuses.
pub const RETAKE_ATTEMPTS: u32 = 10;
pub const RETAKE_PAUSE: Duration = Duration::from_millis(20);

/// The xdata for taking a held lock again. Unless other bricks have kept it exclusive, the brick must refuse if another
/// owner has had the lock meanwhile.
pub fn retake_xdata(is_exclusive: bool) -> Dict<'static> {
    (!is_exclusive).then_some((RETAKE_LOCK.as_bytes(), Value::Int(1))).into_iter().collect()
}

/// The offset after a range's last byte.
fn end(range: &LockRange<'_>) -> u64 {
    if range.length == 0 { u64::MAX } else { range.start.saturating_add(range.length) }
}

/// The part of `lock` within `from..to`, if any.
fn clip(lock: &LockRange<'static>, from: u64, to: u64) -> Option<LockRange<'static>> {
    let start = lock.start.max(from);
    let end = end(lock).min(to);
    let length = || if end == u64::MAX { 0 } else { end - start };
    (start < end).then(|| LockRange { start, length: length(), ..lock.clone() })
}

/// Removes `range` from its owner's locks in `locks`, splitting them where necessary.
pub fn subtract(locks: &[LockRange<'static>], range: &LockRange<'_>) -> Vec<LockRange<'static>> {
    let rest = |lock: &LockRange<'static>| match lock.owner == range.owner {
        true => [clip(lock, 0, range.start), clip(lock, end(range), u64::MAX)],
        false => [Some(lock.clone()), None],
    };
    locks.iter().flat_map(rest).flatten().collect()
}

/// The lock requests that undo the granting of `range` on a brick, and restore the locks in `held` that its
/// owner had there before.
pub fn rollback(held: &[LockRange<'static>], range: &LockRange<'static>) -> Vec<LockRange<'static>> {
    let own = held.iter().filter(|lock| lock.owner == range.owner);
    let before: Vec<_> = own.filter_map(|lock| clip(lock, range.start, end(range))).collect();
    let all = vec![LockRange { kind: LockKind::Unlock as u32, ..range.clone() }];
    let gaps = before.iter().fold(all, |gaps, lock| subtract(&gaps, lock));
    [before, gaps].concat()
}

/// The start of the lock range that stands for an inode's metadata (`LLONG_MAX - 1`).
pub(crate) const METADATA_START: u64 = 0x7fff_ffff_ffff_fffe;

#[cfg(test)]
mod tests {
    use super::*;
    use LockKind::{Read, Unlock, Write};

    fn lock(owner: u8, kind: LockKind, start: u64, length: u64) -> LockRange<'static> {
        LockRange { kind: kind as u32, start, length, owner: vec![owner].into(), ..LockRange::default() }
    }

    #[test]
    fn an_unlock_splits_only_its_owners_locks() {
        let left = subtract(&[lock(1, Read, 0, 0), lock(2, Read, 0, 0)], &lock(1, Unlock, 10, 5));
        assert_eq!(left, [lock(1, Read, 0, 10), lock(1, Read, 15, 0), lock(2, Read, 0, 0)]);
    }

    #[test]
    fn a_failed_upgrade_keeps_the_read_lock() {
        let steps = rollback(&[lock(1, Read, 0, 10), lock(2, Read, 50, 1)], &lock(1, Write, 5, 0));
        assert_eq!(steps, [lock(1, Read, 5, 5), lock(1, Unlock, 10, 0)]);
    }
}
