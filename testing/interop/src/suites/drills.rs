//! Runs the manual's procedures as a hurried administrator would: with faults, with skipped, repeated and swapped
//! steps, and under a load. After each step the disks must still hold every synced file.

mod drill;
mod geo;
mod hardware;
mod load;
mod mirror;
mod pool;
mod promise;
mod recipe;
mod step;
mod subject;
mod table;
mod volume;

use std::panic::{AssertUnwindSafe, catch_unwind};

use anyhow::{anyhow, ensure};

use crate::scenario::{self, Listed, Need, Selection};
use recipe::Recipe;

const NEEDS: &[Need] = &[
    Need::Root,
    Need::Path("/dev/fuse"),
    Need::Path("/dev/loop-control"),
    Need::Path("/usr/sbin/sshd"),
    Need::Program("python3"),
    Need::Program("mkfs.xfs"),
];

/// Runs the drills of `--seeds` and `--from`, or else the named ones.
pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let recipes: Vec<Recipe> = match selection.seeds.clone() {
        Some(seeds) => seeds.map(Recipe::draw).collect(),
        None => table::recipes(),
    };
    ensure!(!recipes.is_empty(), "--seeds must be at least 1");
    let jobs = std::thread::available_parallelism()?.get();
    Ok(scenario::run_concurrently(&recipes, selection, jobs, |recipe| {
        // The lab's helpers report a failure by a panic, which has already printed its message.
        catch_unwind(AssertUnwindSafe(|| drill::run(recipe))).map_err(|_| anyhow!("see above"))?
    }))
}

impl Listed for Recipe {
    fn name(&self) -> &str {
        &self.name
    }

    fn is_quick(&self) -> bool {
        self.is_quick
    }

    fn needs(&self) -> &[Need] {
        NEEDS
    }
}
