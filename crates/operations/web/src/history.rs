//! The last minutes of each object's rates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::rates::{CHANNELS, Reading};

/// The id of the sum over all objects.
pub const WHOLE_CLUSTER: &str = "";

const SPAN: Duration = Duration::from_secs(240);

/// With [`SPAN`], this keeps a series within 256 points.
const STEP_MIN: Duration = Duration::from_millis(950);

const SERIES_MAX: usize = 4096;

#[derive(Default)]
pub struct History(BTreeMap<String, VecDeque<(Instant, Reading)>>);

impl History {
    pub fn record(&mut self, now: Instant, readings: Vec<(String, Reading)>) {
        self.0.retain(|_, points| {
            points.drain(..points.partition_point(|(at, _)| now - *at > SPAN));
            points.iter().any(|(_, reading)| !reading.is_empty())
        });
        // A brick that stops is no longer reported, and its last values must not pass for current ones.
        let reported: BTreeSet<&String> = readings.iter().map(|(id, _)| id).collect();
        let gaps: Vec<(String, Reading)> = self
            .0
            .keys()
            .filter(|id| !reported.contains(id))
            .map(|id| (id.clone(), Reading::default()))
            .collect();
        for (id, reading) in readings.into_iter().chain(gaps) {
            if self.0.contains_key(&id) || !reading.is_empty() && self.0.len() < SERIES_MAX {
                let points = self.0.entry(id).or_default();
                if points.back().is_none_or(|(at, _)| now - *at >= STEP_MIN) {
                    points.push_back((now, reading));
                }
            }
        }
    }

    /// The points' ages in seconds, and the values of each channel that has any. A missing value is null.
    pub fn series(&self, id: &str, now: Instant) -> Value {
        let points = || self.0.get(id).into_iter().flatten();
        let mut series = json!({ "age": Vec::from_iter(points().map(|(at, _)| (now - *at).as_secs_f64())) });
        for (index, (name, ..)) in CHANNELS.iter().enumerate() {
            if points().any(|(_, reading)| reading.get(index).is_some()) {
                series[name] = points().map(|(_, reading)| reading.get(index)).collect();
            }
        }
        series
    }
}

#[cfg(test)]
mod tests {
    use observe::{Kind, Subject};

    use super::*;

    #[test]
    fn a_series_that_is_no_longer_reported_has_a_gap_and_then_ends() {
        let reading = crate::rates::between(&[], &[Subject::new(Kind::Mirror, "r0/0", "")], 1.0)[0].whole;
        let mut history = History::default();
        let start = Instant::now();
        history.record(start, vec![("x".to_owned(), reading)]);
        history.record(start + SPAN, Vec::new());
        assert_eq!(history.series("x", start + SPAN)["resync"], json!([0.0, null]));
        history.record(start + SPAN + STEP_MIN, Vec::new());
        assert!(history.0.is_empty());
    }
}
