//! The twelve statistics of siege's final report.

use std::time::Duration;

/// The number of bytes that siege labels "MB".
const MIB: f64 = (1 << 20) as f64;

/// The totals of an HTTP load test. Requests that are unfinished at its end are not counted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    /// The number of HTTP responses that do not count as failures, which siege calls transactions.
    pub transactions: u64,
    /// The number of HTTP responses with a status below 400.
    pub successful: u64,
    pub failed: u64,
    pub elapsed: Duration,
    body_bytes: u64,
    /// The sum of the response times of the load test's HTTP requests, from which the mean response time is
    /// computed.
    busy: Duration,
    longest: Duration,
    shortest: Option<Duration>,
}

impl Report {
    /// Counts a complete response.
    pub fn count(&mut self, status: u16, body_bytes: u64, time: Duration) {
        if matches!(status, 408 | 500..) {
            self.failed += 1;
        } else {
            self.transactions += 1;
            self.successful += u64::from(status < 400);
        }
        self.body_bytes += body_bytes;
        self.busy += time;
        self.longest = self.longest.max(time);
        self.shortest = Some(self.shortest.unwrap_or(time).min(time));
    }

    /// Returns the label, value and unit of each of the twelve statistics in siege's final report.
    fn figures(&self) -> [(&'static str, String, &'static str); 12] {
        let ratio = |amount: f64, per: f64| format!("{:.2}", if per > 0.0 { amount / per } else { 0.0 });
        let seconds = |time: Duration| format!("{:.2}", time.as_secs_f64());
        let hits = self.transactions as f64;
        let bytes = self.body_bytes as f64;
        let elapsed = self.elapsed.as_secs_f64();
        let busy = self.busy.as_secs_f64();
        [
            ("Transactions", self.transactions.to_string(), " hits"),
            ("Availability", ratio(100.0 * hits, hits + self.failed as f64), " %"),
            ("Elapsed time", seconds(self.elapsed), " secs"),
            ("Data transferred", ratio(bytes, MIB), " MB"),
            ("Response time", ratio(busy, hits), " secs"),
            ("Transaction rate", ratio(hits, elapsed), " trans/sec"),
            ("Throughput", ratio(bytes / MIB, elapsed), " MB/sec"),
            ("Concurrency", ratio(busy, elapsed), ""),
            ("Successful transactions", self.successful.to_string(), ""),
            ("Failed transactions", self.failed.to_string(), ""),
            ("Longest transaction", seconds(self.longest), ""),
            ("Shortest transaction", seconds(self.shortest.unwrap_or_default()), ""),
        ]
    }

    /// Formats the report in siege's layout, in which values start at the third tab stop.
    pub fn text(&self) -> String {
        let lines = self.figures().map(|(label, value, unit)| {
            let tabs = "\t".repeat(3 - (label.len() + 1) / 8);
            format!("{label}:{tabs}{value:>12}{unit}\n")
        });
        lines.concat()
    }

    /// Formats the report as JSON, with siege's keys in siege's order.
    pub fn json(&self) -> String {
        let members = self
            .figures()
            .map(|(label, value, _)| format!("  \"{}\": {value}", label.to_lowercase().replace(' ', "_")));
        format!("{{\n{}\n}}\n", members.join(",\n"))
    }
}
