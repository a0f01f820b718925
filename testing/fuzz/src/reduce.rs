//! Minimizes a failing input by removing and zeroing bytes.

use std::time::{Duration, Instant};

use crate::execute::{Executor, Verdict};

/// The time limit for shrinking one failing fuzz input.
const TIME_MAX: Duration = Duration::from_secs(20);

/// Returns the smallest variant of `input` found that still fails.
pub fn smallest(executor: &Executor, input: &[u8]) -> Vec<u8> {
    let begun = Instant::now();
    let fails =
        |input: &[u8]| begun.elapsed() < TIME_MAX && matches!(executor.run(input), Verdict::Failed(_));
    let mut best = input.to_vec();
    let mut piece = best.len() / 2;
    while piece > 0 {
        let mut at = 0;
        while at < best.len() {
            let mut shorter = best.clone();
            shorter.drain(at..(at + piece).min(best.len()));
            if fails(&shorter) {
                best = shorter;
            } else {
                at += piece;
            }
        }
        piece /= 2;
    }
    for at in 0..best.len() {
        let kept = std::mem::take(&mut best[at]);
        if kept != 0 && !fails(&best) {
            best[at] = kept;
        }
    }
    best
}
