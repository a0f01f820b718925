//! Runs Pacemaker's `crm_simulate` and Lockstep's on a CIB, and compares their decisions.

use std::fmt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster_cib::Element;
use fixtures::subprocess::{self, Finished};
use regex::Regex;
use tempfile::TempDir;

use super::cluster::NOW;
use super::judge::Judge;
use crate::lockstep;

const TIME_LIMIT: Duration = Duration::from_secs(60);

pub struct Simulators {
    judge: Judge,
    directory: TempDir,
    insignificant: Insignificant,
}

/// Instance numbers and reasons, which do not count, each with its replacement.
struct Insignificant(Vec<(Regex, &'static str)>);

/// The lines of the transition summary that only one of the schedulers has.
#[derive(Debug, Default)]
pub struct Difference {
    pub only_pacemaker: Vec<String>,
    pub only_lockstep: Vec<String>,
    /// Lockstep's error, if it did not complete the transition.
    pub failure: Option<String>,
}

impl Difference {
    pub fn is_empty(&self) -> bool {
        self.only_pacemaker.is_empty() && self.only_lockstep.is_empty() && self.failure.is_none()
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.only_pacemaker.iter().try_for_each(|line| writeln!(f, "only Pacemaker: {line}"))?;
        self.only_lockstep.iter().try_for_each(|line| writeln!(f, "only Lockstep:  {line}"))?;
        self.failure.iter().try_for_each(|error| writeln!(f, "Lockstep failed: {}", error.trim()))
    }
}

impl Simulators {
    pub fn new(judge: Judge) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        // Pacemaker 3 aborts if its directory of schemas is empty, even if it is to use none.
        std::fs::write(directory.path().join("pacemaker-4.0.rng"), "")?;
        Ok(Self { judge, directory, insignificant: Insignificant::new()? })
    }

    pub fn judge(&self) -> &Judge {
        &self.judge
    }

    /// Fails if Pacemaker refuses the CIB. Loading the schemas takes most of its time, so `validates` is optional.
    pub fn compare(&self, cib: &Element, validates: bool) -> anyhow::Result<Difference> {
        let theirs = self.pacemaker(cib, validates, &["-R"])?;
        if theirs.status.is_none() {
            return Ok(Difference { only_pacemaker: vec!["a crash".to_owned()], ..Difference::default() });
        }
        ensure!(theirs.status == Some(0), "Pacemaker refuses the CIB: {}", theirs.stderr);
        let mut difference = Difference {
            only_pacemaker: self.insignificant.decisions(&theirs.stdout),
            ..Difference::default()
        };
        let ours = self.run(lockstep::personality("crm_simulate").arg("-S"), cib)?;
        for line in self.insignificant.decisions(&ours.stdout) {
            match difference.only_pacemaker.iter().position(|theirs| *theirs == line) {
                Some(position) => drop(difference.only_pacemaker.remove(position)),
                None => difference.only_lockstep.push(line),
            }
        }
        // Contradictory orderings make a transition impossible, which is no fault if Pacemaker finds that too.
        if ours.status != Some(0) && (ours.status != Some(1) || self.status_after_transition(cib)?.is_some())
        {
            difference.failure = Some(ours.stderr);
        }
        Ok(difference)
    }

    /// The status section after Pacemaker's transition; `None` if the transition cannot be completed.
    pub fn status_after_transition(&self, cib: &Element) -> anyhow::Result<Option<Element>> {
        if self.pacemaker(cib, false, &["-S", "-O", "after.xml"])?.status != Some(0) {
            return Ok(None);
        }
        let after = Element::parse(&std::fs::read_to_string(self.directory.path().join("after.xml"))?)?;
        after.child("status").cloned().context("Pacemaker saved no status").map(Some)
    }

    fn pacemaker(&self, cib: &Element, validates: bool, arguments: &[&str]) -> anyhow::Result<Finished> {
        let mut command = self.judge.command();
        command.args(arguments);
        if validates {
            return self.run(&mut command, cib);
        }
        self.run(
            command.env("PCMK_schema_directory", self.directory.path()),
            &cib.clone().with("validate-with", "none"),
        )
    }

    fn run(&self, command: &mut Command, cib: &Element) -> anyhow::Result<Finished> {
        let file = self.directory.path().join("cib.xml");
        std::fs::write(&file, cib.to_string())?;
        command
            .current_dir(self.directory.path())
            .env("TZ", "UTC")
            .env("CIB_shadow_dir", self.directory.path());
        subprocess::finish(command.args(["-t", NOW, "-x"]).arg(file), TIME_LIMIT)
    }
}

impl Insignificant {
    fn new() -> anyhow::Result<Self> {
        let patterns = [
            (r" '.*'$", ""),
            (r"\)\s+(due to .*)?\(?blocked\)?$", ") blocked"),
            (r"\)\s+due to .*$", ")"),
            (r":\d+\b", ""),
            (r"[()]", " $0 "),
        ];
        let compiled = patterns.into_iter().map(|(pattern, new)| Ok((Regex::new(pattern)?, new)));
        Ok(Self(compiled.collect::<anyhow::Result<_>>()?))
    }

    fn decisions(&self, output: &str) -> Vec<String> {
        let after = output.split_once("Transition Summary:").map_or("", |(_, after)| after);
        let lines = after
            .split("\n\n")
            .take(1)
            .flat_map(str::lines)
            .filter_map(|line| line.trim().strip_prefix("* "));
        let normalise = |line: &str| {
            let replace =
                |line: String, (pattern, new): &(Regex, &str)| pattern.replace_all(&line, *new).into_owned();
            let line = self.0.iter().fold(line.to_owned(), replace);
            line.split_whitespace().collect::<Vec<&str>>().join(" ")
        };
        lines.map(normalise).collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn instance_numbers_and_reasons_do_not_count() {
        let output = "Transition Summary:\n  * Fence (reboot) b 'peer is gone'\n  * Stop  db:1  ( Promoted b )  due to \
                            node availability\n  * Start ip (a)  due to unrunnable db start (blocked)\n\nNext:\n  * other\n";
        assert_eq!(
            super::Insignificant::new().unwrap().decisions(output),
            ["Fence ( reboot ) b", "Stop db ( Promoted b )", "Start ip ( a ) blocked"]
        );
    }
}
