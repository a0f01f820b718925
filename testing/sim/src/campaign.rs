//! Runs a range of seeds in parallel, with progress reports and an optional state file for resuming.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::io::IsTerminal;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use anyhow::{Context, bail};

use crate::Engine;

/// The number of simulation seeds that a thread takes at a time. After an interruption, the unfinished
/// batches are run again.
const CHUNK: u64 = 100;

/// The interval between progress lines, on a terminal and in a log.
const PROGRESS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(60));

/// The first line of the file that records which simulation seeds have been run.
const MAGIC: &str = "lockstep-sim-campaign 1";

/// The summed results of several simulation runs, one for each random seed.
#[derive(Debug, Default)]
struct Tally {
    seeds: u64,
    events: u64,
    requests: u64,
    failed: Vec<(u64, String)>,
}

impl Tally {
    fn of(engine: Engine, seeds: Range<u64>) -> Self {
        let mut tally = Self::default();
        for seed in seeds {
            let outcome = engine.run(seed, false);
            tally.seeds += 1;
            tally.events += outcome.events;
            tally.requests += outcome.requests;
            tally.failed.extend(outcome.fault.map(|fault| (seed, fault)));
        }
        tally
    }

    fn add(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.events += other.events;
        self.requests += other.requests;
        self.failed.extend(other.failed);
    }
}

/// A series of simulation runs, one for each random seed in a range, with the results so far.
#[derive(Debug)]
pub struct Campaign {
    engine: Engine,
    all: Range<u64>,
    jobs: usize,
    file: Option<PathBuf>,
    /// The summed results of the simulation runs from the first seed up to the first one that has not
    /// finished.
    done: Tally,
    next: u64,
}

impl Campaign {
    /// Prepares to run `seeds` seeds starting at `from`, on `jobs` threads. Seeds that `file` records as done
    /// are skipped.
    ///
    /// # Errors
    /// If the file cannot be read, or belongs to another seed range or build.
    pub fn new(
        engine: Engine,
        from: u64,
        seeds: u64,
        jobs: usize,
        file: Option<PathBuf>,
    ) -> anyhow::Result<Self> {
        let all = from..from.saturating_add(seeds);
        let jobs = jobs.max(1);
        let mut campaign = Self { engine, next: all.start, all, jobs, file, done: Tally::default() };
        if let Some(path) = campaign.file.clone() {
            match fs::read_to_string(&path) {
                Ok(text) => campaign.load_state(&text).with_context(|| path.display().to_string())?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error).context(path.display().to_string()),
            }
        }
        Ok(campaign)
    }

    /// Returns the header of the file that records which seeds have been run. It identifies the build,
    /// because a seed gives a different run in another build.
    fn heading(&self) -> anyhow::Result<String> {
        let program = fs::read(std::env::current_exe()?)?;
        let build = program.as_chunks().0.iter().fold(0xcbf2_9ce4_8422_2325, |hash: u64, word| {
            (hash ^ u64::from_le_bytes(*word)).wrapping_mul(0x0000_0100_0000_01b3)
        });
        let engine = self.engine.name();
        let all = &self.all;
        Ok(format!("{MAGIC}\n{engine}, seeds {} to {}, build {build:016x}", all.start, all.end))
    }

    fn load_state(&mut self, text: &str) -> anyhow::Result<()> {
        let heading = self.heading()?;
        let Some(rest) = text.strip_prefix(&heading) else {
            bail!(
                "the state file is for other seeds or another build; remove it to start over. Expected:\n{heading}"
            );
        };
        for line in rest.lines().filter(|line| !line.is_empty()) {
            let mut words = line.splitn(3, ' ');
            let kind = words.next();
            let number = words.next();
            let rest = words.next().unwrap_or_default();
            let number: u64 = number.unwrap_or_default().parse().with_context(|| line.to_owned())?;
            match kind {
                Some("next") => self.next = number,
                Some("events") => self.done.events = number,
                Some("requests") => self.done.requests = number,
                Some("failed") => self.done.failed.push((number, rest.to_owned())),
                _ => bail!("unknown line: {line}"),
            }
        }
        if !(self.all.start..=self.all.end).contains(&self.next) {
            bail!("the next seed is {}, not from {} to {}", self.next, self.all.start, self.all.end);
        }
        self.done.seeds = self.next - self.all.start;
        Ok(())
    }

    fn save_state(&self, path: &Path, heading: &str) -> anyhow::Result<()> {
        let Tally { events, requests, failed, .. } = &self.done;
        let mut text = format!("{heading}\nnext {}\nevents {events}\nrequests {requests}\n", self.next);
        for (seed, fault) in failed {
            let fault = fault.replace('\n', " ");
            writeln!(text, "failed {seed} {fault}")?;
        }
        let new = path.with_extension("new");
        fs::write(&new, text).and_then(|()| fs::rename(&new, path)).context(path.display().to_string())
    }

    /// Runs the simulation for each seed that has not been run yet, and prints a summary. Returns true if any
    /// run failed.
    ///
    /// # Errors
    /// If the file that records the progress cannot be written.
    pub fn run(&mut self) -> anyhow::Result<bool> {
        let heading = self.heading()?;
        let engine = self.engine;
        if self.next > self.all.start {
            println!("resuming at seed {}", self.next);
        }
        for (seed, fault) in &self.done.failed {
            failed(engine, *seed, fault);
        }
        let begun = Instant::now();
        let first = self.next;
        let end = self.all.end;
        let taken = AtomicU64::new(first);
        let (sender, receiver) = mpsc::channel();
        let work = |sender: mpsc::Sender<_>| {
            loop {
                let start = taken.fetch_add(CHUNK, Ordering::Relaxed);
                if start >= end
                    || sender.send((start, Tally::of(engine, start..end.min(start + CHUNK)))).is_err()
                {
                    return;
                }
            }
        };
        thread::scope(|scope| -> anyhow::Result<()> {
            for _ in 0..self.jobs {
                let sender = sender.clone();
                scope.spawn(|| work(sender));
            }
            drop(sender);
            let interval = if io::stderr().is_terminal() { PROGRESS.0 } else { PROGRESS.1 };
            let mut early = BTreeMap::new();
            let mut last_report = begun;
            // Chunks that finish out of order wait, because the file records only the first seed that is not
            // done. If the file cannot be written, the receiver is dropped and the threads exit after their
            // current chunk.
            for (start, tally) in receiver {
                for (seed, fault) in &tally.failed {
                    failed(engine, *seed, fault);
                }
                early.insert(start, tally);
                while let Some(tally) = early.remove(&self.next) {
                    self.next += tally.seeds;
                    self.done.add(tally);
                }
                if let Some(path) = &self.file {
                    self.save_state(path, &heading)?;
                }
                if last_report.elapsed() >= interval {
                    last_report = Instant::now();
                    self.print_progress(first, begun);
                }
            }
            Ok(())
        })?;
        let Tally { seeds, events, requests, failed } = &self.done;
        println!("{events} events, {requests} requests; {:.1} s", begun.elapsed().as_secs_f64());
        let passed = seeds - failed.len() as u64;
        println!("{passed} passed, {} failed, 0 skipped", failed.len());
        Ok(!failed.is_empty())
    }

    fn print_progress(&self, first: u64, begun: Instant) {
        let pace = (self.next - first) as f64 / begun.elapsed().as_secs_f64();
        let left_s = (self.all.end - self.next) as f64 / pace.max(1e-3);
        let hours = left_s as u64 / 3600;
        let minutes = left_s as u64 / 60 % 60;
        eprintln!(
            "seed {} of {} to {}, {} failed, {pace:.0}/s, {hours} h {minutes:02} min left",
            self.next,
            self.all.start,
            self.all.end,
            self.done.failed.len()
        );
    }
}

fn failed(engine: Engine, seed: u64, fault: &str) {
    println!("FAIL seed {seed}: {fault} (replay: cargo xtask sim {} --seed {seed})", engine.name());
}
