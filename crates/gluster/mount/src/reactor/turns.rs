//! Keeps tasks whose scopes overlap from being polled at the same time.

use gluster_client::Scope;
use parking_lot::{Condvar, Mutex};

/// Grants turns in the order of their requests, so that one for all inodes neither starves nor is starved.
///
/// *Invariant:* a thread has at most one turn, and holds no other lock while it waits for it.
#[derive(Default)]
pub struct Turns {
    queue: Mutex<Queue>,
    has_shortened: Condvar,
}

#[derive(Default)]
struct Queue {
    /// The ticket and scope of each turn that is running or waiting.
    turns: Vec<(u64, Scope)>,
    tickets: u64,
}

/// Ends when it is dropped.
pub struct Turn<'a> {
    turns: &'a Turns,
    ticket: u64,
}

impl Turns {
    pub fn take(&self, scope: &Scope) -> Turn<'_> {
        let mut queue = self.queue.lock();
        queue.tickets += 1;
        let ticket = queue.tickets;
        queue.turns.push((ticket, *scope));
        let is_behind = |queue: &mut Queue| {
            queue.turns.iter().any(|(other, theirs)| *other < ticket && theirs.overlaps(scope))
        };
        self.has_shortened.wait_while(&mut queue, is_behind);
        Turn { turns: self, ticket }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.turns.queue.lock().turns.retain(|(ticket, _)| *ticket != self.ticket);
        self.turns.has_shortened.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_waits_for_the_earlier_ones_that_overlap_and_for_no_other() {
        let (turns, order) = (&Turns::default(), &Mutex::new(Vec::new()));
        let [one, two, three] = [1, 2, 3].map(|number| Scope::of([number; 16]));
        let (first, beside) = (turns.take(&one), turns.take(&two));
        std::thread::scope(|threads| {
            for (waiting, scope) in (3..).zip([one, Scope::ALL, three]) {
                threads.spawn(move || {
                    let _turn = turns.take(&scope);
                    order.lock().push(scope);
                });
                while turns.queue.lock().turns.len() < waiting {
                    std::thread::yield_now();
                }
            }
            drop(beside);
            assert!(order.lock().is_empty());
            drop(first);
        });
        assert_eq!(*order.lock(), [one, Scope::ALL, three]);
    }
}
