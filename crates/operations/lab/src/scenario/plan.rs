//! Turns a scenario and a seed into a fixed schedule of faults.

use std::fmt::Write as _;
use std::time::Duration;

use serde::Serialize;

use super::error::{LineError, STEPS_MAX, ScriptError};
use super::parser::{self, Entry, Item, Script, Span};
use crate::fault::command::Fault;
use crate::random::Random;

/// One fault of a scenario, with its scheduled time.
#[derive(Clone, Debug, Serialize)]
pub struct Step {
    /// The time since the start of the scenario.
    pub at_ms: u64,
    /// The number of the scenario file's line that scheduled this fault.
    pub line: usize,
    /// The arguments of the `lockstep lab fault` command that injects this scheduled fault into the test lab.
    pub words: Vec<String>,
    /// The `lockstep lab fault` command to execute at this point of the scenario, already parsed.
    #[serde(skip)]
    pub fault: Fault,
}

/// The schedule of a scenario's faults, with all random times and choices already drawn.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// The random seed from which the scenario's fault times and `one-of` choices were drawn.
    pub seed: u64,
    /// The faults that the scenario injects into the test lab, sorted by their scheduled time.
    pub steps: Vec<Step>,
}

/// Turns the fault scenario `script` into a fixed schedule, by deriving all its random times and choices from
/// `seed`.
///
/// # Errors
/// If the schedule would have too many faults.
pub fn plan(script: &Script, seed: u64) -> Result<Plan, LineError> {
    let mut planner = Planner { random: Random::new(seed), steps: Vec::new() };
    for item in &script.items {
        match item {
            Item::Once(entry) => planner.step(Duration::ZERO, entry)?,
            Item::Repeat { rounds, from, every, entries } => {
                let mut begins = planner.time(*from);
                for _ in 0..*rounds {
                    entries.iter().try_for_each(|entry| planner.step(begins, entry))?;
                    begins += planner.time(*every);
                }
            }
        }
    }
    let mut steps = planner.steps;
    // The sort is stable, so simultaneous steps keep their file order.
    steps.sort_by_key(|step| step.at_ms);
    Ok(Plan { seed, steps })
}

/// Builds a scenario's schedule of faults. Draws random values in file order, so that a line's times depend
/// only on the lines before it.
struct Planner {
    random: Random,
    steps: Vec<Step>,
}

impl Planner {
    fn time(&mut self, span: Span) -> Duration {
        let range_ms = (span.latest - span.earliest).as_millis() as u64;
        span.earliest + Duration::from_millis(self.random.below(range_ms + 1))
    }

    fn step(&mut self, begins: Duration, entry: &Entry) -> Result<(), LineError> {
        if self.steps.len() >= STEPS_MAX {
            return Err(LineError { line: entry.line, error: ScriptError::TooManyFaults });
        }
        let at_ms = (begins + self.time(entry.when)).as_millis() as u64;
        let choice = self.random.below(entry.choices.len() as u64) as usize;
        let words =
            entry.choices.get(choice).map_or_else(|| entry.words.clone(), |choice| entry.substitute(choice));
        let fault = parser::fault(&words).map_err(|error| LineError { line: entry.line, error })?;
        self.steps.push(Step { at_ms, line: entry.line, words, fault });
        Ok(())
    }
}

impl Step {
    /// Formats a scheduled fault as its time in seconds, followed by its `lockstep lab fault` arguments.
    pub fn text(&self) -> String {
        format!("{:>9.3} s  {}", self.at_ms as f64 / 1e3, self.words.join(" "))
    }
}

impl Plan {
    /// Formats the scenario's seed and all scheduled faults, one per line.
    pub fn text(&self) -> String {
        let mut text = format!("seed {}\n", self.seed);
        for step in &self.steps {
            let _ = writeln!(text, "{}", step.text());
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::{Plan, plan};
    use crate::scenario::parser::parse;

    const FILE: &str = "at 2s partition a b\nwithin 3s..5s one-of a b c: power-cut $1\nat 2s heal --all\n\
                        repeat 20 from 10s every 1s..2s\n within 0s..500ms one-of a b: pause $1\nend\n";

    fn drawn(seed: u64) -> Plan {
        plan(&parse(FILE).expect("a scenario"), seed).expect("a plan")
    }

    #[test]
    fn the_same_seed_gives_the_same_plan() {
        assert_eq!(drawn(7).text(), drawn(7).text());
        assert_ne!(drawn(7).text(), drawn(8).text());
        // Bug reports cite seeds, so the plan for a seed must not change between versions.
        let text = drawn(7).text();
        let first: Vec<&str> = text.lines().take(5).collect();
        let expected = [
            "seed 7",
            "    2.000 s  partition a b",
            "    2.000 s  heal --all",
            "    4.802 s  power-cut b",
            "   10.164 s  pause a",
        ];
        assert_eq!(first, expected);
    }

    #[test]
    fn times_and_choices_are_those_of_the_file() {
        let mut chosen = std::collections::BTreeSet::new();
        for seed in 0..50 {
            let plan = drawn(seed);
            assert_eq!(plan.steps.len(), 23);
            assert!(plan.steps.is_sorted_by_key(|step| step.at_ms));
            let cut = &plan.steps[2];
            assert!((3000..=5000).contains(&cut.at_ms) && cut.words[0] == "power-cut", "{cut:?}");
            chosen.insert(cut.words[1].clone());
            assert!(plan.steps[3..].iter().all(|step| step.words[0] == "pause"));
            // Rounds begin one to two seconds apart, and a pause comes up to half a second after.
            let last = plan.steps[22].at_ms;
            assert!((10_000 + 19_000..=10_000 + 38_500).contains(&last), "{last}");
        }
        assert_eq!(chosen.len(), 3, "every choice comes");
    }
}
