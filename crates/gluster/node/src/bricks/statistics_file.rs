//! `diagnostics.stats-dump-interval`: a file with a brick's statistics in upstream's JSON keys, for monitoring agents.

use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Instant;

use gluster_brick::Brick;
use gluster_format::statistics::{OPERATIONS, Period};
use serde_json::{Map, Value};

/// Upstream's place for the files, whatever the working directory of `glusterd`.
const DIRECTORY: &str = "/var/lib/glusterd/stats";

/// Decides when a brick's file is due.
#[derive(Debug, Default)]
pub struct StatisticsFile {
    interval_start: Option<Instant>,
    has_failed: bool,
}

impl StatisticsFile {
    /// Replaces the file if the interval has passed. As in upstream, this also starts a new interval of the profile.
    pub fn update(&mut self, brick: &Brick) {
        let Some(interval) = brick.policy().statistics_interval else { return };
        if self.interval_start.get_or_insert_with(Instant::now).elapsed() < interval {
            return;
        }
        self.interval_start = Some(Instant::now());
        let name = brick.root_path().to_string_lossy().replace('/', "_");
        let text = brick.profile(true).map(|period| format!("{:#}\n", to_json(&name, &period))).concat();
        let outcome = replace(&name, &text);
        if let (Err(error), false) = (&outcome, self.has_failed) {
            tracing::warn!(
                "cannot write the statistics of {} to {DIRECTORY}: {error}",
                brick.root_path().display()
            );
        }
        self.has_failed = outcome.is_err();
    }
}

/// The modes are explicit because the process's umask is 0.
fn replace(name: &str, text: &str) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o755).create(DIRECTORY)?;
    let partial = Path::new(DIRECTORY).join(format!(".{name}"));
    let mut options = std::fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o644).open(&partial)?.write_all(text.as_bytes())?;
    std::fs::rename(partial, Path::new(DIRECTORY).join(format!("glusterfsd_{name}.dump")))
}

/// The cumulative period has counts, and an interval has rates.
fn to_json(name: &str, period: &Period) -> Value {
    let is_total = period.interval.is_none();
    let mut object: Map<String, Value> = Map::new();
    let mut add = |key: &str, value: Value| {
        object
            .insert(format!("gluster.brick.{name}.{}.{key}", if is_total { "aggr" } else { "inter" }), value);
    };
    let amount = |count: u64| match is_total {
        true => Value::from(count),
        false => Value::from(count as f64 / period.duration_s.max(1) as f64),
    };
    let (rate, calls) = if is_total { ("", "count") } else { ("_per_sec", "per_sec") };
    for (what, counts) in [("read", &period.reads), ("write", &period.writes)] {
        for (power, count) in counts.iter().enumerate() {
            let unit = (power / 10).min(2);
            let size: u64 = 1 << (power - 10 * unit);
            add(&format!("{what}_{size}{}{rate}", ["b", "kb", "mb"][unit]), amount(*count));
        }
    }
    for (operation, fop) in OPERATIONS.map(str::to_lowercase).iter().enumerate() {
        let own = period.calls.iter().find(|it| it.operation == operation).cloned().unwrap_or_default();
        add(&format!("fop.{fop}.{calls}"), amount(own.count));
        for (what, ns) in [("ave", own.mean_ns), ("min", own.min_ns), ("max", own.max_ns)] {
            add(&format!("fop.{fop}.latency_{what}_usec"), (ns / 1000.0).into());
        }
    }
    for (upcall, count) in &period.upcalls {
        add(&format!("fop.{}.{calls}", upcall.to_lowercase()), amount(*count));
    }
    let count: u64 = period.calls.iter().map(|it| it.count).sum();
    let total_ns: f64 = period.calls.iter().map(|it| it.mean_ns * it.count as f64).sum();
    add("fop.weighted_fop_count", count.into());
    add("fop.weighted_latency_ave_usec", (total_ns / 1000.0 / count.max(1) as f64).into());
    add(if is_total { "uptime" } else { "sample_interval_sec" }, period.duration_s.into());
    add(&format!("bytes_read{rate}"), amount(period.read_bytes));
    add(&format!("bytes_written{rate}"), amount(period.written_bytes));
    object.into()
}

#[cfg(test)]
mod tests {
    use gluster_format::statistics::FopStats;

    use super::*;

    #[test]
    fn the_total_has_counts_and_an_interval_has_rates() {
        let calls = [(12, 10, 1000.0), (13, 30, 5000.0)].map(|(operation, count, mean_ns)| FopStats {
            operation,
            count,
            mean_ns,
            ..FopStats::default()
        });
        let mut total = Period { duration_s: 5, calls: calls.to_vec(), ..Period::default() };
        total.writes[17] = 30;
        let interval = Period { interval: Some(1), ..total.clone() };
        for (period, key, value) in [
            (&total, "aggr.write_128kb", 30.0),
            (&total, "aggr.fop.read.count", 10.0),
            (&interval, "inter.write_128kb_per_sec", 6.0),
            (&interval, "inter.fop.write.latency_ave_usec", 5.0),
            (&interval, "inter.fop.weighted_latency_ave_usec", 4.0),
        ] {
            assert_eq!(
                to_json("_b", period)[format!("gluster.brick._b.{key}")].as_f64(),
                Some(value),
                "{key}"
            );
        }
    }
}
