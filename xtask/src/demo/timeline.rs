//! The timeline that is printed at the end of the demo.

use std::time::{Duration, Instant};

use crate::demo::screen::Screen;

/// The demo's events with their times and measurements, in order.
pub struct Timeline {
    begun: Instant,
    rows: Vec<(Duration, String, String)>,
}

impl Timeline {
    /// Starts the demo's timeline of events, empty and at the current time.
    pub fn begin() -> Self {
        Self { begun: Instant::now(), rows: Vec::new() }
    }

    /// Adds an event that has just happened to the demo's closing timeline. `measured` is the figure to show
    /// next to it.
    pub fn note(&mut self, what: &str, measured: impl Into<String>) {
        self.rows.push((self.begun.elapsed(), what.to_owned(), measured.into()));
    }

    /// Sets the figure that the demo's closing timeline shows next to the latest event.
    pub fn measured(&mut self, measured: String) {
        if let Some((_, _, last)) = self.rows.last_mut() {
            *last = measured;
        }
    }

    /// Prints all events and the total time.
    pub fn print(&self, screen: &Screen) {
        let width = self.rows.iter().map(|(_, what, _)| what.chars().count()).max().unwrap_or(0);
        screen.chapter("What happened when");
        for (when, what, measured) in &self.rows {
            let line = format!("{:6.1} s  {what:width$}  {measured}", when.as_secs_f64());
            screen.output(line.trim_end());
        }
        screen.narrate(&format!("Every check held. {:.1} s in all.", self.begun.elapsed().as_secs_f64()));
    }
}

/// Formats the throughput of `bytes` in `time`.
pub fn mib_per_s(bytes: u64, time: Duration) -> String {
    // The conversion is exact up to 2^53 bytes.
    format!("{:.1} MiB/s", bytes as f64 / f64::from(1 << 20) / time.as_secs_f64().max(1e-9))
}
