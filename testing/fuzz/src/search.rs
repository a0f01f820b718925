//! The fuzzing loop: runs the corpus, then mutations of it until the time is up.

use std::time::Duration;

use crate::coverage::Coverage;
use crate::execute::{Executor, Verdict, processor_time};
use crate::mutate::Mutator;
use crate::targets::Target;
use crate::{corpus, reduce};

/// The fuzzing loop's runner: executes inputs, counts them, and tracks the code coverage that they reach.
struct Explorer {
    executor: Executor,
    coverage: Option<Coverage>,
    executions: u64,
}

impl Explorer {
    /// Runs one input, and returns the verdict and whether it reached new coverage.
    fn run(&mut self, input: &[u8]) -> (Verdict, bool) {
        self.executions += 1;
        let Some(coverage) = &mut self.coverage else { return (self.executor.run(input), false) };
        coverage.begin();
        let verdict = self.executor.run(input);
        (verdict, coverage.merge_run())
    }
}

/// Fuzzes `target` for `time` of CPU time. Returns true if no input failed.
pub fn run(target: &'static Target, time: Duration, seed: u64) -> anyhow::Result<bool> {
    let mut explorer =
        Explorer { executor: Executor::new(target), coverage: Coverage::of_this_program(), executions: 0 };
    let begun = processor_time();
    let mut inputs = Vec::new();
    for (path, input) in corpus::load(target.name)? {
        if let (Verdict::Failed(why), _) = explorer.run(&input) {
            println!("fuzz {}: {} of the corpus fails: {why}", target.name, path.display());
            return Ok(false);
        }
        inputs.push(input);
    }
    let checked_in = inputs.len();
    if explorer.coverage.is_some() {
        for input in corpus::take_interesting(target.name)? {
            if explorer.run(&input).1 {
                corpus::save_interesting(target.name, &input)?;
                inputs.push(input);
            }
        }
    }
    let mut mutator = Mutator::new(seed, target.bytes_max);
    let mut input = Vec::new();
    while processor_time() - begun < time {
        // Read the clock once per batch, because that costs as much as decoding a small packet.
        for _ in 0..64 {
            mutator.next(&inputs, &mut input);
            let (verdict, is_interesting) = explorer.run(&input);
            if let Verdict::Failed(why) = verdict {
                report(target, &explorer.executor, &input, &why)?;
                return Ok(false);
            }
            if is_interesting {
                corpus::save_interesting(target.name, &input)?;
                inputs.push(input.clone());
            }
        }
    }
    let executions = explorer.executions;
    let seconds = (processor_time() - begun).as_secs_f64();
    let guided = explorer.coverage.map_or_else(String::new, |coverage| {
        format!(", {} edges passed by {} inputs more", coverage.edges(), inputs.len() - checked_in)
    });
    println!(
        "fuzz {}: seed {seed}, {checked_in} inputs of the corpus, {executions} executions, {:.0}/s{guided}, nothing \
         found",
        target.name,
        executions as f64 / seconds
    );
    Ok(true)
}

fn report(target: &Target, executor: &Executor, input: &[u8], why: &str) -> anyhow::Result<()> {
    let reduced = reduce::smallest(executor, input);
    let path = corpus::save_failure(target.name, &reduced)?;
    println!("fuzz {}: fails: {why}", target.name);
    println!("input of {} bytes, reduced from {}: {}", reduced.len(), input.len(), path.display());
    println!("again: cargo run -p fuzz -- {} --input {}", target.name, path.display());
    Ok(())
}
