//! A differential test of the resource scheduler: Lockstep's `crm_simulate` must decide as Pacemaker's does, on CIBs
//! that are generated from seeds.

mod additions;
mod cluster;
mod constraints;
mod events;
mod generate;
mod history;
mod judge;
mod known;
mod placement;
mod random;
mod resources;
mod shrink;
mod simulators;

use std::ops::Range;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use cluster_cib::Element;

use crate::scenario::{self, Need, Scenario, Selection};
use judge::Judge;
use simulators::{Difference, Simulators};

const OURS: Need = Need::Personality("crm_simulate");
const BOTH: &[Need] = &[Need::Path(judge::INSTALLED), OURS];

/// Shrinking takes several seconds for each seed, so later differences of a run are saved as they are.
const SHRUNK_MAX: usize = 10;

/// The options `--seeds` with `--from`, and `--pacemaker`.
struct Choice {
    seeds: Range<u64>,
    packages: Option<PathBuf>,
}

pub fn run(selection: &Selection) -> anyhow::Result<bool> {
    let needs = if selection.pacemaker.is_some() { &[OURS] } else { BOTH };
    let scenarios: &[Scenario<Choice>] = match selection.seeds {
        Some(_) => &[Scenario {
            name: "chosen-seeds",
            quick: true,
            needs,
            run: |own| compare(own.seeds.clone(), own),
        }],
        None => &[
            Scenario { name: "seeds-0-to-39", quick: true, needs, run: |own| compare(0..40, own) },
            Scenario { name: "seeds-40-to-999", quick: false, needs, run: |own| compare(40..1000, own) },
        ],
    };
    scenario::run(scenarios, selection, || {
        Ok(Choice {
            seeds: selection.seeds.clone().unwrap_or_default(),
            packages: selection.pacemaker.clone(),
        })
    })
}

fn compare(seeds: Range<u64>, choice: &Choice) -> anyhow::Result<()> {
    ensure!(!seeds.is_empty(), "there are no seeds to compare");
    let simulators = Simulators::new(Judge::new(choice.packages.as_deref())?)?;
    let mut agreeing: u64 = 0;
    let mut unexpected: Vec<u64> = Vec::new();
    for seed in seeds.clone() {
        let cib = generate::generate(seed, &simulators).with_context(|| format!("seed {seed}"))?;
        let difference = simulators.compare(&cib, true).with_context(|| format!("seed {seed}"))?;
        agreeing += u64::from(difference.is_empty());
        match (known::reason(seed, simulators.judge()), difference.is_empty()) {
            (None, true) => continue,
            (Some(reason), false) => {
                println!("    seed {seed} is known to differ: {reason}");
                continue;
            }
            (Some(_), true) => println!("    seed {seed} agrees: remove it from the known differences"),
            (None, false) => report(seed, cib, difference, unexpected.len() < SHRUNK_MAX, &simulators)?,
        }
        unexpected.push(seed);
    }
    println!("    {agreeing} of {} seeds agree", seeds.end - seeds.start);
    ensure!(unexpected.is_empty(), "unexpected results for the seeds {unexpected:?}");
    Ok(())
}

/// Saves the CIB of a differing seed, and prints the difference.
fn report(
    seed: u64,
    mut cib: Element,
    mut difference: Difference,
    shrinks: bool,
    simulators: &Simulators,
) -> anyhow::Result<()> {
    if shrinks {
        let has_failed = difference.failure.is_some();
        let differs = |smaller: &Element| {
            simulators
                .compare(smaller, false)
                .is_ok_and(|own| !own.is_empty() && own.failure.is_some() == has_failed)
        };
        cib = shrink::shrink(cib, differs);
        difference = simulators.compare(&cib, true)?;
    }
    let directory = std::env::temp_dir().join("lockstep-scheduler");
    let file = directory.join(format!("{seed}.xml"));
    std::fs::create_dir_all(&directory)?;
    std::fs::write(&file, cib.to_string())?;
    println!("    seed {seed} differs: TZ=UTC crm_simulate -t '{}' -Rx {}", cluster::NOW, file.display());
    difference.to_string().lines().for_each(|line| println!("        {line}"));
    Ok(())
}
