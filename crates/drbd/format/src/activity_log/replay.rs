//! Recovers the active extents from the on-disk ring after a crash.

use std::collections::BTreeMap;

use super::{BLOCK_BYTES, EXTENT_FREE, Kind, Transaction, ring_block};
use crate::Malformed;

/// The state of the activity log's slots after its newest transaction.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Replay {
    /// The sequence number for the next activity log transaction, if the on-disk log is continued instead of
    /// reinitialized.
    pub next_number: u32,
    /// Maps each slot in use to its extent.
    pub slots: BTreeMap<u16, u32>,
}

/// Decodes a complete on-disk activity log, and returns the extents that were active.
///
/// Only the newest run of consecutive transactions counts. The run must reach back to the ring's first use,
/// or far enough for its contexts to cover every slot; older blocks may then be damaged. That tolerates a
/// crash during a log write, which tears the block of the oldest transaction. Worse damage is an error, and a
/// caller that continues must treat the whole device as out of sync.
pub fn replay(log: &[u8], al_stripes: u32, al_stripe_size_4k: u32) -> Result<Replay, Malformed> {
    let blocks = u64::from(al_stripes) * u64::from(al_stripe_size_4k);
    if blocks == 0 || log.len() as u64 != blocks.saturating_mul(BLOCK_BYTES as u64) {
        return Err(Malformed::new(
            "activity log",
            "length",
            log.len(),
            format!("{blocks} blocks of 4096 bytes"),
        ));
    }
    let ring: Vec<_> = (0..blocks as u32)
        .map(|place| {
            let at = ring_block(place, al_stripes, al_stripe_size_4k) as usize * BLOCK_BYTES;
            Transaction::decode(&log[at..at + BLOCK_BYTES])
        })
        .collect();
    let updates = || ring.iter().enumerate().filter_map(|(place, block)| Some((place, update(block)?)));
    let Some((newest_place, newest)) = updates().reduce(|a, b| if is_newer(b.1, a.1) { b } else { a }) else {
        return unused(&ring);
    };
    let run = newest_run(&ring, newest_place, newest);
    let before = &ring[(newest_place + ring.len() - run.len()) % ring.len()];
    let is_first_use =
        run.len() < ring.len() && before.as_ref().is_ok_and(|block| block.kind == Kind::INITIALIZED);
    if !is_first_use && !covers_every_slot(&run, newest.context_size) {
        let found = match before {
            Err(damage) => format!("damaged ({damage})"),
            Ok(stale) => format!("of transaction {}", stale.number),
        };
        let expected = format!("transaction {}", newest.number.wrapping_sub(run.len() as u32));
        return Err(Malformed::new("activity log", "block before the newest run", found, expected));
    }
    let mut slots = BTreeMap::new();
    for transaction in run.iter().rev() {
        let context = (transaction.context_start..).zip(transaction.context.iter().copied());
        slots.extend(context.chain(transaction.updates.iter().copied()));
    }
    slots.retain(|_, extent| *extent != EXTENT_FREE);
    Ok(Replay { next_number: newest.number.wrapping_add(1), slots })
}

fn update(block: &Result<Transaction, Malformed>) -> Option<&Transaction> {
    block.as_ref().ok().filter(|transaction| transaction.kind == Kind::UPDATE)
}

/// Whether `a` has a later number than `b`, allowing for wrap-around at 2^32.
fn is_newer(a: &Transaction, b: &Transaction) -> bool {
    (a.number.wrapping_sub(b.number) as i32) > 0
}

/// Returns the newest transaction and its consecutive predecessors, newest first.
fn newest_run<'a>(
    ring: &'a [Result<Transaction, Malformed>],
    newest_place: usize,
    newest: &'a Transaction,
) -> Vec<&'a Transaction> {
    let older = (1..ring.len()).map_while(|back| {
        let place = (newest_place + ring.len() - back) % ring.len();
        update(&ring[place]).filter(|block| block.number == newest.number.wrapping_sub(back as u32))
    });
    std::iter::once(newest).chain(older).collect()
}

/// Whether the consecutive transactions in `run` together describe every activity log slot in their contexts.
/// Transactions whose slot count is not `context_size` are ignored.
fn covers_every_slot(run: &[&Transaction], context_size: u16) -> bool {
    let mut covered = vec![false; usize::from(context_size)];
    for transaction in run.iter().filter(|transaction| transaction.context_size == context_size) {
        let from = usize::from(transaction.context_start).min(covered.len());
        let to = (from + transaction.context.len()).min(covered.len());
        covered[from..to].fill(true);
    }
    covered.iter().all(|&covered| covered)
}

/// Replays an activity log that contains no update transaction. Such a log is valid if all its blocks are
/// intact, or only the first is torn.
fn unused(ring: &[Result<Transaction, Malformed>]) -> Result<Replay, Malformed> {
    let damage = ring.iter().enumerate().find_map(|(place, block)| Some((place, block.as_ref().err()?)));
    match damage {
        None => Ok(Replay::default()),
        Some((0, _)) if ring.len() > 1 && ring[1..].iter().all(|block| block.is_ok()) => {
            Ok(Replay::default())
        }
        Some((place, damage)) => Err(Malformed::new(
            "activity log",
            "ring",
            format!("damaged at place {place} ({damage})"),
            "intact",
        )),
    }
}
