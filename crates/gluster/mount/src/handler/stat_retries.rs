//! Keeps stat(2) from failing with ESTALE on a name that other clients replace again and again.
//!
//! The kernel looks the name up, and then asks for the attributes of the inode that it found. If that inode is
//! gone, it repeats both steps once. The second lookup belongs to the same system call, so its attributes are a
//! valid answer if the inode is gone again.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use fuse::abi::{Attr, EntryOut};
use fuse::{Answer, Errno, Operation, Request};

use super::Outcome;

/// The most system calls whose second attempt is followed.
const FOLLOWED_MAX: usize = 64;

/// How long after a failure the thread's requests count as the second attempt.
const RETRY_WINDOW: Duration = Duration::from_secs(5);

struct Retry {
    thread: u32,
    failed_at: Instant,
    /// The thread's latest lookup.
    found: Option<EntryOut>,
}

/// The threads whose GETATTR has just failed with ESTALE.
#[derive(Default)]
pub(super) struct StatRetries(VecDeque<Retry>);

impl StatRetries {
    /// Notes a request's outcome. Returns the attributes to send instead of a second ESTALE.
    pub fn observe(&mut self, request: &Request<'_>, outcome: &Outcome) -> Option<Attr> {
        match (request.operation, outcome) {
            (Operation::Getattr(_), Err(Errno::STALE)) => return self.failed(request.pid, request.node),
            (Operation::Lookup(_), Ok(Answer::Entry(entry))) => self.looked_up(request.pid, entry),
            (Operation::Getattr(_), Ok(_)) => self.succeeded(request.pid, request.node),
            _ => self.0.retain(|retry| retry.thread != request.pid),
        }
        None
    }

    fn failed(&mut self, thread: u32, node: u64) -> Option<Attr> {
        self.0.retain(|retry| retry.failed_at.elapsed() < RETRY_WINDOW);
        let earlier = self.0.iter().position(|retry| retry.thread == thread).and_then(|at| self.0.remove(at));
        let found = earlier.and_then(|it| it.found).filter(|entry| entry.nodeid == node);
        // The kernel reports 0 for every thread of another PID namespace.
        if found.is_none() && thread != 0 {
            self.0.push_front(Retry { thread, failed_at: Instant::now(), found: None });
            self.0.truncate(FOLLOWED_MAX);
        }
        found.map(|entry| entry.attr)
    }

    fn looked_up(&mut self, thread: u32, entry: &EntryOut) {
        if let Some(retry) = self.0.iter_mut().find(|retry| retry.thread == thread) {
            retry.found = Some(*entry);
        }
    }

    /// The directories on the path do not end the system call.
    fn succeeded(&mut self, thread: u32, node: u64) {
        let is_file =
            |entry: &EntryOut| entry.nodeid == node && entry.attr.mode & libc::S_IFMT != libc::S_IFDIR;
        self.0.retain(|retry| retry.thread != thread || !retry.found.as_ref().is_some_and(is_file));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(nodeid: u64) -> EntryOut {
        EntryOut { nodeid, attr: Attr { ino: nodeid, ..Attr::default() }, ..EntryOut::default() }
    }

    #[test]
    fn only_the_second_failure_of_one_call_gets_the_attributes_of_its_lookup() {
        let mut retries = StatRetries::default();
        retries.looked_up(7, &file(2));
        assert!(retries.failed(7, 2).is_none());
        retries.looked_up(7, &file(3));
        assert!(retries.failed(8, 3).is_none());
        assert_eq!(retries.failed(7, 3).unwrap().ino, 3);
        assert!(retries.failed(7, 3).is_none());
        retries.looked_up(7, &file(4));
        retries.succeeded(7, 4);
        assert!(retries.failed(7, 4).is_none());
    }
}
