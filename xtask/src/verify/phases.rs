//! The phases of a test run, and their durations.

use std::time::{Duration, Instant};

#[derive(Default)]
pub struct Phases {
    durations: Vec<(&'static str, Duration)>,
}

impl Phases {
    /// Prints the phase's heading, runs the phase, and records its duration.
    pub fn run(
        &mut self,
        name: &'static str,
        phase: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        println!("\n== {name}");
        let start = Instant::now();
        let result = phase();
        self.durations.push((name, start.elapsed()));
        result
    }

    pub fn print(&self) {
        println!("\n== time by phase");
        let total: Duration = self.durations.iter().map(|(_, duration)| *duration).sum();
        for (name, duration) in self.durations.iter().chain([&("total", total)]) {
            println!("{name:10} {:7.1} s", duration.as_secs_f64());
        }
    }
}
