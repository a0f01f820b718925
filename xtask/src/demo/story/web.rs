//! Part B, run from the tables of docs/dev/tutorial.md: a GlusterFS volume and its web heads under load.

use std::thread;
use std::time::Instant;

use anyhow::{Context, anyhow, ensure};
use fixtures::tutorial::{RowStatus, Step, parts, steps};

use crate::demo::story::{POLL, STATE_TIME_MAX, Story};
use crate::demo::tutorial::{self, SIEGE};

/// The ssh key option that the demo removes from the tutorial's `nova boot` commands. The user may have no
/// key, and `nova ssh` needs none.
const KEY: &str = " --file /root/.ssh/authorized_keys=$HOME/.ssh/id_rsa.pub";

/// The column headings of the table that the demo prints at its end, one for each run of the HTTP load test
/// `siege`.
const SIEGES: [&str; 2] = ["two heads", "growth, power cut"];

impl Story<'_> {
    pub(super) fn web_heads(&mut self) -> anyhow::Result<()> {
        let parts = parts();
        let mut reports = Vec::new();
        for chapter in parts[1].chunk_by(|one, next| one.chapter == next.chapter) {
            self.screen.chapter(&chapter[0].chapter);
            for step in steps(chapter) {
                let Some(line) = &step.row.command else { continue };
                let output = self.step(&step, line.replace(KEY, "").trim_end())?;
                if figure(&output, "Transactions").is_some() {
                    reports.push(output);
                }
            }
            self.timeline.note(&chapter[0].chapter, "");
        }
        self.compare_sieges(&reports)
    }

    /// Runs a command from a table in docs/dev/tutorial.md, and checks for the output that the command's table
    /// row expects. Returns the first server's output.
    fn step(&self, step: &Step<'_>, line: &str) -> anyhow::Result<String> {
        let row = step.row;
        let begun = Instant::now();
        let servers = row.servers();
        self.screen.typed(&if servers.is_empty() { ">".to_owned() } else { format!("{}#", row.place) }, line);
        let mut expected = row.waits_for();
        let mut results = self.run_step(step, line)?;
        while results.iter().any(|(_, output)| expected.iter().any(|text| !output.contains(text)))
            && begun.elapsed() < STATE_TIME_MAX
        {
            thread::sleep(POLL);
            results = self.run_step(step, line)?;
        }
        // In a corrected row, the expected output belongs to the original command, which the demo does not
        // run.
        if row.status != RowStatus::Corrected {
            expected.extend(&step.expected_output);
        }
        for (index, (succeeded, output)) in results.iter().enumerate() {
            // A reboot may close the connection before the command exits.
            let succeeded = *succeeded || line.ends_with("reboot");
            let missing = expected.iter().find(|text| !output.contains(**text));
            // Show only the first server's output, and omit nova's property tables.
            if !succeeded || missing.is_some() || (index == 0 && !output.contains("| Property ")) {
                self.screen.output(&tutorial::dialogue(output, &step.answers.lines().collect::<Vec<_>>()));
            }
            let place = servers.get(index).unwrap_or(&"the host");
            ensure!(succeeded, "`{line}` did not succeed on {place}");
            missing.map_or(Ok(()), |text| Err(anyhow!("`{line}` did not say `{text}` on {place}")))?;
        }
        Ok(results.swap_remove(0).1)
    }

    /// Runs a command from a table in docs/dev/tutorial.md. It runs on the host or, if its table row names
    /// servers, in all of them at once. Returns the success and the output of each run.
    fn run_step(&self, step: &Step<'_>, line: &str) -> anyhow::Result<Vec<(bool, String)>> {
        let lab = self.lab;
        let servers = step.row.servers();
        if servers.is_empty() {
            return Ok(vec![lab.run(lab.shell(line))?]);
        }
        thread::scope(|scope| {
            let start = |server| scope.spawn(move || lab.run_with(lab.ssh(server, line), &step.answers));
            let threads: Vec<_> = servers.into_iter().map(start).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().map_err(|_| anyhow!("the thread for `{line}` panicked"))?)
                .collect()
        })
    }

    fn compare_sieges(&self, reports: &[String]) -> anyhow::Result<()> {
        self.screen.chapter("siege -c30, a file of 2 MiB");
        self.screen.output(&format!(
            "{:24}{:>14}{}",
            "",
            "the tutorial",
            SIEGES.map(|name| format!("{name:>19}")).concat()
        ));
        for (label, theirs, unit) in SIEGE {
            let mut line = format!("{label:24}{theirs:>14}");
            for report in reports.iter().take(SIEGES.len()) {
                line += &format!(
                    "{:>19}",
                    figure(report, label).with_context(|| format!("siege has not reported `{label}`"))?
                );
            }
            self.screen.output(&format!("{line}  {unit}"));
        }
        self.screen.narrate(
            "As in 2013, each head's public interface is limited to 30 Mb/s, and that bounds the throughput.\n\
             `cargo xtask bench gluster` measures the storage.",
        );
        Ok(())
    }
}

/// Returns the value on the line `label` of siege's report.
fn figure<'a>(report: &'a str, label: &str) -> Option<&'a str> {
    report.lines().find_map(|line| line.strip_prefix(label)?.strip_prefix(':')?.split_whitespace().next())
}
