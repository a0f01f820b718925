//! The results of one implementation on one target, which outlast the run.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

use super::catalog::Test;
use super::transcript::Outcome;

/// A directory with one file for each finished test, which holds the report of `check`.
pub struct Records {
    directory: PathBuf,
    outcomes: BTreeMap<String, Outcome>,
}

impl Records {
    /// Loads the records in `directory`, which is created if necessary.
    pub fn open(directory: PathBuf) -> anyhow::Result<Self> {
        fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let mut outcomes = BTreeMap::new();
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if entry.path().extension().is_none() {
                let outcome = Outcome::read(&fs::read_to_string(entry.path())?);
                outcomes.insert(entry.file_name().to_string_lossy().into_owned(), outcome);
            }
        }
        Ok(Self { directory, outcomes })
    }

    pub fn get(&self, test: &Test) -> Option<&Outcome> {
        self.outcomes.get(&test.number)
    }

    /// The outcome of a test, unless it timed out, which may be due to the machine.
    pub fn conclusive(&self, test: &Test) -> Option<&Outcome> {
        self.get(test).filter(|outcome| **outcome != Outcome::TimedOut)
    }

    pub fn reason_to_decline(&self, test: &Test) -> Option<&str> {
        match self.get(test)? {
            Outcome::Declined(reason) => Some(reason),
            _ => None,
        }
    }

    /// Whether any test has had this outcome.
    pub fn contains(&self, outcome: &Outcome) -> bool {
        self.outcomes.values().any(|other| other == outcome)
    }

    /// Records a test's report, in place of an earlier one and its logs.
    pub fn add(&mut self, test: &Test, report: &str) -> anyhow::Result<Outcome> {
        let logs = self.logs(test);
        if logs.exists() {
            fs::remove_dir_all(logs)?;
        }
        let path = self.directory.join(&test.number);
        let draft = path.with_extension("new");
        fs::write(&draft, report).with_context(|| format!("cannot write {}", draft.display()))?;
        fs::rename(draft, path)?;
        let outcome = Outcome::read(report);
        self.outcomes.insert(test.number.clone(), outcome.clone());
        Ok(outcome)
    }

    /// The directory for the logs of a failed test.
    pub fn logs(&self, test: &Test) -> PathBuf {
        self.directory.join(Path::new(&test.number).with_extension("logs"))
    }
}
