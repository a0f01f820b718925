//! `gluster volume clear-locks`: removes locks of an inode on an administrator's request.

use gluster_format::Gfid;
use gluster_format::fop::LockRange;
use rustix::io::Errno;

use super::counts::LockCounts;
use super::owner::Owner;
use super::queue::{Lock, Queue};
use super::range::Range;
use super::{InodeLocks, Locks};
use crate::outcome::encode_reply;
use crate::response::PendingReply;

/// The locks to remove from one inode.
#[derive(Debug, Eq, PartialEq)]
pub struct Selection<'a> {
    /// `inode`, `entry` or `posix`.
    lock_type: &'a str,
    has_blocked: bool,
    has_granted: bool,
    /// Only locks of exactly this range.
    range: Option<Range>,
    /// Only entry locks of this name.
    name: Option<&'a str>,
}

impl<'a> Selection<'a> {
    /// Parses `tTYPE.kKIND[.ARGUMENT]`, which is how GlusterFS's request continues after `glusterfs.clrlk.`.
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.splitn(3, '.');
        let lock_type = parts.next()?.strip_prefix('t')?;
        let kind = parts.next()?.strip_prefix('k')?;
        let (has_blocked, has_granted) = match kind {
            "blocked" => (true, false),
            "granted" => (false, true),
            "all" => (true, true),
            _ => return None,
        };
        let (range, name) = match (lock_type, parts.next()) {
            ("entry", name) => (None, name),
            ("inode" | "posix", None) => (None, None),
            ("inode" | "posix", Some(range)) => (Some(parse_range(range)?), None),
            _ => return None,
        };
        Some(Self { lock_type, has_blocked, has_granted, range, name })
    }

    pub const fn lock_type(&self) -> &str {
        self.lock_type
    }

    /// A write delegation stands for the locks that its holder has granted itself.
    pub fn includes_write_delegation(&self) -> bool {
        self.has_granted && self.lock_type != "posix"
    }
}

/// Parses `0,START-LENGTH`. Locks are always relative to the start of the file.
fn parse_range(text: &str) -> Option<Range> {
    let (start, length) = text.strip_prefix("0,")?.split_once('-')?;
    Range::from_wire(&LockRange {
        start: start.parse().ok()?,
        length: length.parse().ok()?,
        ..LockRange::default()
    })
}

#[derive(Debug, Default)]
pub struct Cleared {
    pub blocked: usize,
    pub granted: usize,
    /// The replies to the requests that were cancelled, and to those that could then be granted.
    pub replies: Vec<PendingReply>,
}

impl Cleared {
    fn cancel(&mut self, requests: Vec<PendingReply>, reply: &[u8]) {
        self.blocked += requests.len();
        self.replies
            .extend(requests.into_iter().map(|request| PendingReply { reply: reply.to_vec(), ..request }));
    }

    fn clear_queue<L: Lock>(
        &mut self,
        queue: &mut Queue<L>,
        selection: &Selection<'_>,
        matches: impl Fn(&L) -> bool,
    ) {
        let cancelled = queue.cancel(|lock| selection.has_blocked && matches(lock));
        self.cancel(cancelled, &encode_reply::<()>(Err(Errno::AGAIN.into())));
        let before = queue.len();
        self.replies.extend(queue.release_all(|lock| selection.has_granted && matches(lock)));
        self.granted += before - queue.len();
    }
}

impl InodeLocks {
    /// The owner of each INODELK and ENTRYLK.
    fn internal_owners(&self) -> impl Iterator<Item = &Owner> {
        let ranges = self.inodelks.values().flat_map(Queue::all).map(|(lock, _)| &lock.owner);
        let entries = self.entrylks.values().flat_map(Queue::all).map(|(lock, _)| &lock.owner);
        ranges.chain(entries)
    }

    fn clear(&mut self, selection: &Selection<'_>, counts: &mut LockCounts) -> Cleared {
        let mut cleared = Cleared::default();
        let has_range = |range: Range| selection.range.is_none_or(|wanted| wanted == range);
        match selection.lock_type {
            "inode" => {
                for queue in self.inodelks.values_mut() {
                    cleared.clear_queue(queue, selection, |lock| has_range(lock.range));
                }
            }
            "entry" => {
                let name = selection.name.map(str::as_bytes);
                for queue in self.entrylks.values_mut() {
                    cleared
                        .clear_queue(queue, selection, |lock| name.is_none() || lock.name.as_deref() == name);
                }
            }
            _ => {
                let cancelled =
                    self.posix.interrupt(counts, |lock| selection.has_blocked && has_range(lock.range));
                cleared.cancel(cancelled, &encode_reply::<LockRange<'_>>(Err(Errno::INTR.into())));
                let is_selected = |lock: &super::PosixLock| selection.has_granted && has_range(lock.range);
                cleared.granted =
                    self.posix.all().filter(|(lock, is_held)| *is_held && is_selected(lock)).count();
                cleared.replies.extend(self.posix.release(counts, is_selected));
            }
        }
        self.inodelks.retain(|_, queue| !queue.is_empty());
        self.entrylks.retain(|_, queue| !queue.is_empty());
        cleared
    }
}

impl Locks {
    pub(crate) fn clear(&self, gfid: &Gfid, selection: &Selection<'_>) -> Cleared {
        let mut table = self.table();
        let Some(mut inode) = table.inodes.remove(gfid) else { return Cleared::default() };
        for owner in inode.internal_owners() {
            table.counts.remove(owner.client);
        }
        let cleared = inode.clear(selection, &mut table.counts);
        for owner in inode.internal_owners() {
            table.counts.add(owner.client);
        }
        inode.check_waiters();
        if inode.len() > 0 {
            table.inodes.insert(*gfid, inode);
        }
        cleared
    }
}

#[cfg(test)]
mod tests {
    use gluster_format::ROOT;
    use gluster_format::fop::{EntryLockCommand, LockCommand, LockKind};

    use super::super::tests::claim;
    use super::*;

    /// The numbers of blocked and granted locks that were cleared, and the clients that get a reply.
    fn clear(locks: &Locks, text: &str) -> (usize, usize, Vec<u64>) {
        let cleared = locks.clear(&ROOT, &Selection::parse(text).expect(text));
        (cleared.blocked, cleared.granted, cleared.replies.iter().map(|reply| reply.client.0).collect())
    }

    #[test]
    fn only_the_selected_locks_go_and_their_waiters_follow() {
        let locks = Locks::default();
        let whole = LockRange { kind: LockKind::Write as u32, ..LockRange::default() };
        for client in 1..=3 {
            locks.inodelk(claim(client), &whole, LockCommand::SetWait as u32).unwrap();
            locks.entrylk(claim(client), b"a.txt", EntryLockCommand::Lock as u32).unwrap();
        }
        assert_eq!(clear(&locks, "tposix.kall"), (0, 0, vec![]));
        assert_eq!(clear(&locks, "tinode.kall.0,0-1"), (0, 0, vec![]));
        assert_eq!(clear(&locks, "tinode.kgranted.0,0-0"), (0, 1, vec![2]));
        assert_eq!(clear(&locks, "tinode.kblocked"), (1, 0, vec![3]));
        assert_eq!(clear(&locks, "tentry.kall.a"), (0, 0, vec![]));
        assert_eq!(clear(&locks, "tentry.kall.a.txt"), (2, 1, vec![2, 3]));
        assert_eq!(clear(&locks, "tinode.kall"), (0, 1, vec![]));
        let table = locks.table();
        assert!(
            table.inodes.is_empty() && (1..=3).all(|client| table.counts.of(claim(client).owner.client) == 0)
        );
    }

    #[test]
    fn malformed_selections_are_refused() {
        for text in ["", "tposix", "tflock.kall", "tposix.ksome", "tposix.kall.x", "tinode.kall.1,0-0"] {
            assert_eq!(Selection::parse(text), None, "{text}");
        }
    }
}
