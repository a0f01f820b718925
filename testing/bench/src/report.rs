//! The benchmark report: medians, ratios and their formatting.

use std::fs;
use std::path::Path;

use anyhow::Context;
use serde::Serialize;

use crate::comparison::{Comparison, HEADER};
use crate::figure::Figure;
use crate::fio::{Measured, WORKLOADS, WRITE_16, Workload};
use crate::machine::Machine;
use crate::race::Race;

/// The result of one fio run.
#[derive(Serialize)]
pub struct Row {
    pub contender: &'static str,
    /// The name of the fio workload, as the benchmark report prints it.
    pub work: &'static str,
    /// Which repetition of the benchmark produced this result, counted from 0.
    pub round: usize,
    pub measured: Measured,
}

/// A pair of benchmarked implementations whose IOPS ratio is reported.
#[derive(Serialize)]
pub struct Ratio {
    /// The report label of the benchmarked implementation whose IOPS are the ratio's numerator.
    pub of: &'static str,
    /// The report label of the baseline, whose IOPS are the ratio's denominator.
    pub to: &'static str,
    /// The IOPS ratio that the benchmark aims for, for each fio workload.
    pub goals: &'static [(Workload, f64)],
}

/// All results of one benchmark.
#[derive(Serialize)]
pub struct Report {
    pub machine: Machine,
    /// The duration of each measurement.
    pub seconds: u32,
    /// The pairs of benchmarked implementations for which the report prints the ratio of median IOPS.
    pub ratios: &'static [Ratio],
    /// The fio results of every round.
    pub rows: Vec<Row>,
    /// The GlusterFS benchmark's results: for each workload, those of upstream GlusterFS, Lockstep and the
    /// baselines.
    pub beside: Vec<Comparison>,
    /// The results of the workloads that were measured on several implementations.
    pub races: Vec<Race>,
    /// Benchmark results that stand alone instead of in a comparison table.
    pub figures: Vec<Figure>,
    /// The measurements that were skipped, each with its reason.
    pub absent: Vec<String>,
}

impl Report {
    /// Creates an empty benchmark report for measurements of `seconds` each.
    pub fn new(seconds: u32) -> Self {
        Self {
            machine: Machine::this(),
            seconds,
            ratios: &[],
            rows: Vec::new(),
            beside: Vec::new(),
            races: Vec::new(),
            figures: Vec::new(),
            absent: Vec::new(),
        }
    }

    /// Returns the fio result of the round with the median IOPS, for the benchmarked implementation
    /// `contender` and the workload `work`.
    pub fn median(&self, contender: &str, work: &str) -> Option<Measured> {
        let mut found: Vec<Measured> = self
            .rows
            .iter()
            .filter(|row| row.contender == contender && row.work == work)
            .map(|row| row.measured)
            .collect();
        found.sort_by(|a, b| a.iops.total_cmp(&b.iops));
        found.get(found.len() / 2).copied()
    }

    fn contenders(&self) -> Vec<&'static str> {
        let mut names: Vec<&'static str> = Vec::new();
        for row in &self.rows {
            if !names.contains(&row.contender) {
                names.push(row.contender);
            }
        }
        names
    }

    /// Prints the benchmark report: a description of the host, a table for each workload with the ratios
    /// between the implementations, and the remaining results.
    pub fn print(&self) {
        let machine = &self.machine;
        println!(
            "{}, {} processors, {} MiB, Linux {}, {}",
            machine.processor,
            machine.processors,
            machine.memory_kib / 1024,
            machine.kernel,
            machine.date
        );
        let rounds = self.rows.iter().map(|row| row.round + 1);
        let rounds = rounds
            .chain(self.beside.iter().map(|row| row.ours.len()))
            .chain(self.races.iter().map(Race::rounds));
        match rounds.max() {
            Some(rounds) => println!("medians of {rounds} rounds of {} s\n", self.seconds),
            None => println!(),
        }
        let is_measured = |work: &&Workload| self.rows.iter().any(|row| row.work == work.name);
        for work in WORKLOADS.iter().chain([&WRITE_16]).filter(is_measured) {
            println!("{}", work.name);
            for contender in self.contenders() {
                if let Some(m) = self.median(contender, work.name) {
                    println!(
                        "  {contender:24} {:9.0} /s {:8.0} MiB/s {:9.0} us",
                        m.iops, m.mib_per_s, m.latency_us
                    );
                }
            }
            for Ratio { of, to, goals } in self.ratios {
                if let (Some(a), Some(b)) = (self.median(of, work.name), self.median(to, work.name)) {
                    let goal = goals.iter().find(|(goal, _)| goal == work);
                    let goal = goal.map_or_else(String::new, |(_, goal)| format!(" (goal: {goal})"));
                    println!("  {of} / {to}: {:.2}{goal}", a.iops / b.iops);
                }
            }
        }
        for table in self.beside.chunk_by(|a, b| a.volume == b.volume) {
            println!("{}\n{HEADER}", table[0].volume);
            table.iter().for_each(|row| println!("{row}"));
        }
        for race in &self.races {
            println!("{race}");
        }
        for figure in &self.figures {
            println!("{figure}");
        }
        for absent in &self.absent {
            println!("not measured: {absent}");
        }
    }

    /// Writes the whole report as JSON.
    pub fn write_json(&self, path: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(self)?;
        fs::write(path, text + "\n").with_context(|| format!("writing {}", path.display()))
    }
}
