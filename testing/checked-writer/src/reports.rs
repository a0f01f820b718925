//! Reads what `checked-writer records` has printed.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};

/// The records of one file or device that were acknowledged to its writers. Records are numbered from 1.
#[derive(Debug, Default)]
pub struct Reports {
    synced: BTreeSet<u64>,
    last_written: u64,
}

impl Reports {
    /// Reads the lines about `path` from the output of any number of writers.
    ///
    /// Fails if a writer has had an error. A writer continues at the first record that is missing, so it also fails
    /// if a record was synced twice: that record was lost in between.
    pub fn parse(text: &str, path: &str) -> anyhow::Result<Self> {
        let mut reports = Self::default();
        let subject = format!(" {path} ");
        // A power cut can end a line early. The next writer's first line then follows in the same line.
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let Some((outcome, detail)) = line.trim_end().rsplit_once(&subject) else { continue };
            if outcome.ends_with("error") {
                bail!("the writer of {path} has failed: {detail}");
            }
            let Ok(number) = detail.parse() else { continue };
            reports.last_written = reports.last_written.max(number);
            if outcome.ends_with("synced") {
                ensure!(reports.synced.insert(number), "record {number} of {path} was synced, and then lost");
            }
        }
        Ok(reports)
    }

    /// The number of syncs that were acknowledged.
    pub fn syncs(&self) -> usize {
        self.synced.len()
    }

    /// The last record that must survive a power cut, or 0.
    pub fn last_synced(&self) -> u64 {
        self.synced.last().copied().unwrap_or_default()
    }

    /// The last record that must survive an orderly shutdown, or 0.
    pub fn last_written(&self) -> u64 {
        self.last_written
    }
}

#[cfg(test)]
mod tests {
    use super::Reports;

    fn last(text: &str) -> Option<(u64, u64)> {
        Reports::parse(text, "/a").map(|reports| (reports.last_synced(), reports.last_written())).ok()
    }

    #[test]
    fn only_whole_lines_about_the_path_count() {
        let text = "synced /a 1\r\nsynced /b 7\r\nerror /b EIO\r\nwritten /a 2\r\nsynced /a 3";
        assert_eq!(last(text), Some((1, 2)));
        assert_eq!(last("synced /a 1\nsynced /a synced /a 3\n"), Some((3, 3)));
    }

    #[test]
    fn a_lost_record_and_an_error_fail_the_load() {
        assert_eq!(last("synced /a 1\nsynced /a 2\nsynced /a 2\n"), None);
        assert_eq!(last("synced /a 1\nerror /a EIO\n"), None);
        assert_eq!(last("written /a 1\nsynced /a 1\n"), Some((1, 1)), "an unsynced record may be lost");
    }
}
