//! A linearizability checker for any object with a sequential specification.

use std::collections::HashSet;
use std::hash::Hash;

/// The sequential specification of a shared object: its state and transitions.
pub trait Object: Clone + Eq + Hash {
    /// An operation together with its outcome, if that is known.
    type Operation;

    /// Returns the state after `operation`, or `None` if its outcome is impossible in this state.
    fn after(&self, operation: &Self::Operation) -> Option<Self>;
}

/// An operation and the time interval in which it ran.
#[derive(Clone, Debug)]
pub struct Span<T> {
    /// The time at which the operation was called, in nanoseconds.
    pub called_ns: u64,
    /// The time of the return, or `None` if it never returned and may or may not have taken effect.
    pub returned_ns: Option<u64>,
    pub operation: T,
}

/// Maximum number of concurrent operations, limited by the width of a bit mask.
const OVERLAPS_MAX: usize = 64;

/// Searches for an order in which each operation takes effect between its call and its return. Tracks all
/// possible states, each with the set of pending operations already applied (just-in-time linearization, Lowe
/// 2016).
///
/// # Errors
/// The index in `spans` of the first operation whose outcome is impossible.
///
/// # Panics
/// If more than 64 operations overlap.
pub fn linearize<O: Object>(start: O, spans: &[Span<O::Operation>]) -> Result<(), usize> {
    let calls = spans.iter().enumerate().map(|(at, span)| (span.called_ns, false, at));
    let returns = spans.iter().enumerate().filter_map(|(at, span)| Some((span.returned_ns?, true, at)));
    let mut events: Vec<_> = calls.chain(returns).collect();
    // At equal times, calls sort before returns, which allows either order.
    events.sort_unstable();
    let mut open = [None; OVERLAPS_MAX];
    let mut possible = HashSet::from([(start, 0_u64)]);
    for (_, is_return, at) in events {
        if !is_return {
            let free = open.iter().position(Option::is_none).expect("at most 64 operations overlap");
            open[free] = Some(at);
            continue;
        }
        let place = open.iter().position(|one| *one == Some(at)).expect("a return follows its call");
        let mut next = HashSet::new();
        let mut seen = possible.clone();
        let mut due: Vec<_> = possible.into_iter().collect();
        while let Some((state, done)) = due.pop() {
            if done & 1 << place != 0 {
                next.insert((state, done & !(1 << place)));
                continue;
            }
            for (bit, other) in open.iter().enumerate().filter_map(|(bit, at)| Some((bit, (*at)?))) {
                let is_new = done & 1 << bit == 0;
                let Some(after) = is_new.then(|| state.after(&spans[other].operation)).flatten() else {
                    continue;
                };
                let reached = (after, done | 1 << bit);
                if seen.insert(reached.clone()) {
                    due.push(reached);
                }
            }
        }
        if next.is_empty() {
            return Err(at);
        }
        (possible, open[place]) = (next, None);
    }
    Ok(())
}
