//! `cargo xtask test`: everything that must be true before a change is taken, with a time budget by part.

mod background;
mod budget;
mod checks;
mod deny;
mod junit;
mod labs;
mod libtest;
mod tally;
mod tests;

use crate::setup;
use crate::workspace::Workspace;

use budget::{Budget, Part};
use tally::Tally;

/// Runs every part, also after a failure: one run tells all that is wrong. True if nothing failed.
pub fn run(workspace: &Workspace, no_setup: bool) -> anyhow::Result<bool> {
    if !no_setup && !setup::quietly("test")? {
        println!("test: going on without what is missing; what needs it is skipped");
    }
    let mut tally = Tally::default();
    let mut budget = Budget::default();
    budget.time(Part::Build, || checks::build(workspace, &mut tally))?;
    budget.time(Part::Unit, || tests::unit(workspace, &mut tally))?;
    let background = background::Background::start(workspace)?;
    budget.time(Part::Lab, || {
        labs::remove_older(workspace)?;
        tests::lab(workspace, &mut tally)?;
        labs::check(workspace, &mut tally)
    })?;
    budget.time(Part::Interop, || checks::interop(workspace, &mut tally))?;
    budget.time(Part::Rest, || {
        background.finish(&mut tally)?;
        checks::book(workspace, &mut tally);
        checks::rest(workspace, &mut tally)
    })?;
    budget.print();
    tally.print();
    Ok(tally.failed() == 0)
}
