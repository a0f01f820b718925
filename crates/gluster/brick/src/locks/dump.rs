//! Formats locks for a statedump, like upstream's `pl_dump_inode_priv`.

use std::fmt::Write as _;

use gluster_format::Gfid;

use super::{InodeLocks, Locks, Owner, Range};

fn state(is_held: bool) -> &'static str {
    if is_held { "ACTIVE" } else { "BLOCKED" }
}

fn owner(owner: &Owner) -> String {
    let name: String = owner.name.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("owner={name}, client={}", owner.client.0)
}

fn range(kind: &str, range: Range, pid: u32, lock_owner: &Owner) -> String {
    let start = range.first;
    let length = range.length();
    format!("type={kind}, whence=0, start={start}, len={length}, pid = {pid}, {}", owner(lock_owner))
}

impl InodeLocks {
    fn dump(&self) -> String {
        let mut to = "mandatory=0\n".to_owned();
        let total = |counts: &mut dyn Iterator<Item = usize>| counts.sum::<usize>();
        let _ = writeln!(to, "entrylk-count={}", total(&mut self.entrylks.values().map(|queue| queue.len())));
        for (domain, queue) in &self.entrylks {
            let _ = writeln!(to, "lock-dump.domain.domain={}", String::from_utf8_lossy(domain));
            for (number, (lock, is_held)) in queue.all().enumerate() {
                let name = lock.name.as_deref().map(String::from_utf8_lossy).unwrap_or_default();
                let state = state(is_held);
                let owner = owner(&lock.owner);
                let _ = writeln!(
                    to,
                    "lock-dump.domain.entrylk.entrylk[{number}]({state})=type=ENTRYLK_WRLCK on basename={name}, {owner}"
                );
            }
        }
        let _ = writeln!(to, "inodelk-count={}", total(&mut self.inodelks.values().map(|queue| queue.len())));
        for (domain, queue) in &self.inodelks {
            let _ = writeln!(to, "lock-dump.domain.domain={}", String::from_utf8_lossy(domain));
            for (number, (lock, is_held)) in queue.all().enumerate() {
                let kind = if lock.is_write { "WRITE" } else { "READ" };
                let state = state(is_held);
                let lock = range(kind, lock.range, 0, &lock.owner);
                let _ = writeln!(to, "inodelk.inodelk[{number}]({state})={lock}");
            }
        }
        let _ = writeln!(to, "posixlk-count={}", self.posix.all().count());
        for (number, (lock, is_held)) in self.posix.all().enumerate() {
            let kind = format!("{:?}", lock.kind).to_uppercase();
            let state = state(is_held);
            let lock = range(&kind, lock.range, lock.pid, &lock.owner);
            let _ = writeln!(to, "posixlk.posixlk[{number}]({state})={lock}");
        }
        to
    }
}

impl Locks {
    /// The number of granted and blocked locks on all inodes.
    pub fn total(&self) -> usize {
        let of_inode = |inode: &InodeLocks| {
            let entries = inode.entrylks.values().map(|queue| queue.len());
            entries.chain(inode.inodelks.values().map(|queue| queue.len())).sum::<usize>()
                + inode.posix.all().count()
        };
        self.table().inodes.values().map(of_inode).sum()
    }

    /// Returns the statedump text for each inode that has granted or blocked locks.
    pub fn dump(&self) -> Vec<(Gfid, String)> {
        self.table().inodes.iter().map(|(gfid, inode)| (*gfid, inode.dump())).collect()
    }
}
