//! Runs tests on one implementation of one target, and records their results.

use std::time::{Duration, Instant};

use anyhow::bail;

use super::catalog::Test;
use super::records::Records;
use super::server::{Server, Stage};
use super::target::{Implementation, Kernel, Target};
use super::transcript::{self, END, Outcome, Progress, TIMED_OUT};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time in which a server must create its file systems and start its first test.
const START_TIME_MAX: Duration = Duration::from_secs(1200);

pub struct Runner<'a> {
    stage: &'a Stage,
    target: &'a Target,
    implementation: Implementation,
    records: Records,
    time_limit: Duration,
}

impl<'a> Runner<'a> {
    pub fn new(
        stage: &'a Stage,
        target: &'a Target,
        implementation: Implementation,
        records: Records,
        time_limit: Duration,
    ) -> Self {
        Self { stage, target, implementation, records, time_limit }
    }

    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Runs the tests one at a time, the cheap ones first.
    pub fn run(&mut self, mut tests: Vec<&Test>) -> anyhow::Result<()> {
        let target = self.target;
        let implementation = self.implementation;
        let kernel = |test: &Test| target.kernel(implementation, test);
        tests.sort_by_key(|test| (kernel(test), test.is_stress));
        for mut batch in tests.chunk_by(|a, b| kernel(a) == kernel(b)) {
            while let Some(first) = batch.first() {
                batch = &batch[self.run_until_failure(kernel(first), batch)?..];
            }
        }
        Ok(())
    }

    /// Runs tests on a new server, and returns how many it has recorded. What a failed test leaves behind could
    /// fail the next, so a failure is the server's last test.
    fn run_until_failure(&mut self, kernel: Kernel, tests: &[&Test]) -> anyhow::Result<usize> {
        let names: Vec<_> = tests.iter().map(|test| test.name()).collect();
        let server = self.stage.start(kernel, self.target, self.implementation, &names)?;
        for (index, test) in tests.iter().enumerate() {
            let outcome = self.records.add(test, &self.await_report(&server, test)?)?;
            let summary = outcome.to_string();
            let summary = summary.lines().next().unwrap_or_default();
            eprintln!("  {} ({}) {summary}", self.target.case(test), self.implementation.word());
            if let Outcome::Failed(_) | Outcome::TimedOut = outcome {
                server.stop()?;
                server.save_logs(&test.name(), &self.records.logs(test))?;
                return Ok(index + 1);
            }
        }
        server.stop()?;
        Ok(tests.len())
    }

    fn await_report(&self, server: &Server, test: &Test) -> anyhow::Result<String> {
        let called = Instant::now();
        let mut started = None;
        loop {
            let text = server.transcript()?;
            match transcript::progress(&text, test) {
                Progress::Finished(report) => return Ok(report.to_owned()),
                Progress::Running => {
                    if started.get_or_insert_with(Instant::now).elapsed() > self.time_limit {
                        return Ok(TIMED_OUT.to_owned());
                    }
                }
                Progress::NotStarted => {
                    if text.contains(END) || called.elapsed() > START_TIME_MAX {
                        bail!(
                            "{} ({}) did not start:\n{text}",
                            self.target.case(test),
                            self.implementation.word()
                        );
                    }
                }
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
