//! The record of what a scenario did and when, for comparison with the nodes' logs.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

/// Writes each step to a file. In the demo, it also prints the steps that a user would type.
pub struct Transcript {
    file: File,
    is_shown: bool,
}

impl Transcript {
    /// Starts a transcript at `path`. `is_shown` selects the demo's output.
    pub fn create(path: &Path, is_shown: bool) -> anyhow::Result<Self> {
        Ok(Self { file: File::options().create(true).append(true).open(path)?, is_shown })
    }

    /// Records `text` with the time of day in UTC.
    pub fn note(&self, text: &str) {
        let ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let hour = ms / 3_600_000 % 24;
        let minute = ms / 60_000 % 60;
        let second = ms / 1000 % 60;
        let line = format!("{hour:02}:{minute:02}:{second:02}.{:03} {}\n", ms % 1000, text.trim_end());
        // A full disk must not hide the scenario's own result.
        let _ = (&self.file).write_all(line.as_bytes());
    }

    /// Prints `text` in the demo.
    pub fn show(&self, text: &str) {
        if self.is_shown && !text.is_empty() {
            println!("{}", text.trim_end());
        }
    }
}
