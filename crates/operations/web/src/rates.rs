//! What the charts show, from two successive snapshots of a node.

use std::collections::BTreeMap;

use observe::metric::{self, Metric, MetricType};
use observe::{Kind, Sample, Subject};

/// How the values of several nodes for one object combine.
#[derive(Clone, Copy)]
pub enum Merge {
    Sum,
    /// Both ends of a mirror report the same quantity.
    Max,
}

/// The channel that comes from a subject's progress instead of a metric.
const RESYNC: usize = 0;

/// The name of each charted value, and its metric. Counters become rates per second.
pub const CHANNELS: [(&str, Option<&Metric>, Merge); 16] = [
    ("resync", None, Merge::Max),
    ("out_of_sync", Some(&metric::MIRROR_OUT_OF_SYNC_BYTES), Merge::Max),
    ("mirror_read", Some(&metric::MIRROR_READ_BYTES), Merge::Sum),
    ("mirror_write", Some(&metric::MIRROR_WRITTEN_BYTES), Merge::Max),
    ("mirror_requests", Some(&metric::MIRROR_REQUESTS), Merge::Sum),
    ("mirror_time", Some(&metric::MIRROR_REQUEST_MICROSECONDS), Merge::Sum),
    ("filesystem_read", Some(&metric::FILESYSTEM_READ_BYTES), Merge::Sum),
    ("filesystem_write", Some(&metric::FILESYSTEM_WRITTEN_BYTES), Merge::Sum),
    ("filesystem_requests", Some(&metric::FILESYSTEM_OPERATIONS), Merge::Sum),
    ("filesystem_time", Some(&metric::FILESYSTEM_OPERATION_MICROSECONDS), Merge::Sum),
    ("brick_read", Some(&metric::BRICK_READ_BYTES), Merge::Sum),
    ("brick_write", Some(&metric::BRICK_WRITTEN_BYTES), Merge::Sum),
    ("brick_requests", Some(&metric::BRICK_OPERATIONS), Merge::Sum),
    ("brick_time", Some(&metric::BRICK_OPERATION_MICROSECONDS), Merge::Sum),
    ("heal_pending", Some(&metric::BRICK_PENDING_HEALS), Merge::Sum),
    ("heal_copied", Some(&metric::HEAL_COPIED_BYTES), Merge::Sum),
];

/// A value for each of [`CHANNELS`]. NaN stands for none, in half the memory of an `Option`.
#[derive(Clone, Copy)]
pub struct Reading([f32; CHANNELS.len()]);

impl Default for Reading {
    fn default() -> Self {
        Self([f32::NAN; CHANNELS.len()])
    }
}

impl Reading {
    pub fn get(&self, channel: usize) -> Option<f32> {
        Some(self.0[channel]).filter(|value| !value.is_nan())
    }

    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|value| value.is_nan())
    }

    fn put(&mut self, channel: usize, value: f32, merge: Merge) {
        self.0[channel] = match (self.get(channel), merge) {
            (Some(old), Merge::Sum) if !value.is_nan() => old + value,
            _ => self.0[channel].max(value),
        };
    }

    /// Adds another object's reading.
    pub fn plus(mut self, other: &Self) -> Self {
        (0..CHANNELS.len()).for_each(|channel| self.put(channel, other.0[channel], Merge::Sum));
        self
    }

    /// Adds another node's reading of the same object.
    pub fn merged(mut self, other: &Self) -> Self {
        (0..CHANNELS.len()).for_each(|channel| self.put(channel, other.0[channel], CHANNELS[channel].2));
        self
    }
}

/// The readings of one subject on one node.
#[derive(Default)]
pub struct Rates {
    pub whole: Reading,
    pub bricks: BTreeMap<String, Reading>,
}

/// The rates of each of `subjects`. A counter that is new or was reset is left out, because it would show a spike.
pub fn between(before: &[Subject], subjects: &[Subject], seconds: f32) -> Vec<Rates> {
    let before: BTreeMap<(Kind, &str), &[Sample]> =
        before.iter().map(|old| ((old.kind, &*old.name), &*old.samples)).collect();
    let rates = |subject: &Subject| {
        let earlier = before.get(&(subject.kind, &subject.name)).copied().unwrap_or_default();
        of_subject(earlier, subject, seconds)
    };
    subjects.iter().map(rates).collect()
}

fn of_subject(earlier: &[Sample], subject: &Subject, seconds: f32) -> Rates {
    let mut rates = Rates::default();
    if subject.kind == Kind::Mirror {
        let speed: Option<u64> = subject
            .progress
            .as_ref()
            .filter(|work| work.activity == "resync")
            .and_then(|work| work.bytes_per_second);
        rates.whole.put(RESYNC, speed.unwrap_or(0) as f32, Merge::Max);
    }
    for (channel, (_, metric, _)) in CHANNELS.iter().enumerate() {
        let Some(metric) = metric else { continue };
        for sample in subject.samples.iter().filter(|sample| sample.name == metric.name) {
            let value = match metric.kind {
                MetricType::Gauge => Some(sample.value as f32),
                MetricType::Counter => {
                    (earlier.iter().find(|old| old.name == sample.name && old.labels == sample.labels))
                        .and_then(|old| sample.value.checked_sub(old.value))
                        .map(|increase| increase as f32 / seconds)
                }
            };
            let Some(value) = value else { continue };
            rates.whole.put(channel, value, Merge::Sum);
            if let Some(brick) = sample.labels.get("brick") {
                rates.bricks.entry(brick.clone()).or_default().put(channel, value, Merge::Sum);
            }
        }
    }
    rates
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mirror(read: u64) -> [Subject; 1] {
        let mut subject = Subject::new(Kind::Mirror, "r0/0", "");
        subject.measure(&metric::MIRROR_OUT_OF_SYNC_BYTES, 7_u64);
        subject.measure(&metric::MIRROR_READ_BYTES, read);
        [subject]
    }

    #[test]
    fn counters_become_rates_and_a_reset_is_a_gap() {
        let one = between(&mirror(100), &mirror(300), 2.0)[0].whole;
        let values = |reading: Reading| [1, 2, 3].map(|channel| reading.get(channel));
        assert_eq!(values(one), [Some(7.0), Some(100.0), None]);
        assert_eq!(values(one.merged(&one)), [Some(7.0), Some(200.0), None]);
        assert_eq!(values(one.plus(&one).plus(&Reading::default())), [Some(14.0), Some(200.0), None]);
        assert_eq!(between(&mirror(300), &mirror(100), 2.0)[0].whole.get(2), None);
        assert_eq!(between(&[], &mirror(100), 2.0)[0].whole.get(2), None);
    }
}
