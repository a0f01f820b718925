//! Applies random operations to a tree and checks each against a model.
//!
//! The sequence depends only on a seed, so the expected tree after any step can be computed without a file
//! system. One mount can therefore continue where another stopped, and the state after a power cut can be
//! compared with every earlier step.

mod draw;
mod extents;
mod model;
mod operation;
mod perform;
mod survival;

use std::fs;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, ensure};
use fastrand::Rng;
use rustix::io::Errno;

use crate::manifest::{Comparison, Manifest, scan};
use operation::Operation;
use perform::Performer;

pub use survival::check_survival;

/// Number of operations in a turn, which is one batch of the random test workload. All files are closed at
/// the end of a turn, so that another mount can run the next one.
pub const TURN_STEPS: u64 = 500;

/// A seeded sequence of random test operations, and the model of the tree after those generated so far.
pub struct History {
    seed: u64,
    random: Rng,
    model: model::Model,
    step: u64,
}

/// A randomly generated test operation, and the result that the model of the tree predicts for it.
struct Drawn {
    operation: Operation,
    expected: Result<(), Errno>,
}

impl History {
    /// Starts the sequence of random test operations for `seed`, with an empty tree and no operation applied
    /// yet.
    pub fn new(seed: u64) -> Self {
        Self { seed, random: Rng::with_seed(seed), model: model::Model::default(), step: 0 }
    }

    /// The number of random test operations generated so far.
    pub fn step(&self) -> u64 {
        self.step
    }

    /// Advances the model of the test tree until `step` random operations have been applied in total, without
    /// touching a file system.
    pub fn advance_to(&mut self, step: u64) {
        while self.step < step {
            self.next();
        }
    }

    /// The manifest (listing of all paths and their attributes) that the test tree must have after the
    /// operations generated so far.
    pub fn manifest(&self) -> Manifest {
        self.model.manifest()
    }

    fn next(&mut self) -> Drawn {
        self.step += 1;
        let operation = draw::draw(&mut self.random, &self.model, self.step);
        let expected = self.model.apply(&operation);
        if self.step.is_multiple_of(TURN_STEPS) {
            self.model.release();
        }
        Drawn { operation, expected }
    }

    /// Checks that the real tree at `top` matches what the model predicts after the operations generated so
    /// far.
    pub fn check(&self, top: &Path) -> anyhow::Result<()> {
        let mut text = Vec::new();
        scan(top, &mut text)?;
        let found = Manifest::parse(std::str::from_utf8(&text)?)?;
        let compared = Comparison { names: ["expected", "found"], ignored: &[] };
        compared
            .check(&self.manifest(), &found)
            .with_context(|| format!("seed {}, after step {}", self.seed, self.step))
    }

    /// Applies the next random test operation to the model and to the real tree, and compares the results.
    fn perform(&mut self, performer: &mut Performer) -> anyhow::Result<Operation> {
        // A read does not change the model, so it can be compared afterwards.
        let Drawn { operation, expected } = self.next();
        let found = performer.perform(&operation);
        // With FUSE, chattr flags are checked last, so another error may take precedence over EPERM.
        let is_refused = expected == Err(Errno::PERM) && found.is_err();
        ensure!(found == expected || is_refused, "{operation:?}: expected {expected:?}, found {found:?}");
        if let Operation::Read { file, offset, bytes } = &operation {
            // On a turn's last step, the model has already closed its files.
            if !self.step.is_multiple_of(TURN_STEPS) {
                let found = performer.read(file, *offset, *bytes)?;
                let expected = self.model.read(file, *offset, *bytes)?;
                let differs = found.iter().zip(&expected).position(|(found, expected)| found != expected);
                ensure!(found.len() == expected.len(), "{operation:?}: {} bytes", found.len());
                ensure!(
                    differs.is_none(),
                    "{operation:?}: other bytes from +{} on",
                    differs.unwrap_or_default()
                );
            }
        }
        if self.step.is_multiple_of(TURN_STEPS) {
            performer.release();
        }
        Ok(operation)
    }
}

/// Runs the given turns (batches of `TURN_STEPS` random operations) on the tree at `top`, checking the whole
/// tree before and after. Earlier turns must have been applied already. After each sync, writes the number of
/// operations so far to the file `stable`.
pub fn churn(top: &Path, seed: u64, turns: Range<u64>, stable: Option<&Path>) -> anyhow::Result<()> {
    let mut history = History::new(seed);
    history.advance_to(turns.start * TURN_STEPS);
    history.check(top)?;
    let mut performer = Performer::new(top);
    while history.step() < turns.end * TURN_STEPS {
        let done = history.perform(&mut performer);
        let operation = done.with_context(|| format!("seed {seed}, step {}", history.step()))?;
        if let Some(stable) = stable
            && operation == Operation::Sync
        {
            // Replace the file atomically, so that a reader never sees a partial number.
            let new = stable.with_extension("new");
            fs::write(&new, history.step().to_string())?;
            fs::rename(&new, stable)?;
        }
    }
    history.check(top)
}
