//! A brick's profile statistics, in the dictionary format that `debug/io-stats` sends to `glusterd`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::dict::{Dict, Value};

/// The number of buckets in an I/O size histogram. Bucket `n` counts calls of at least `2^n` bytes.
pub const SIZES: usize = 32;

/// Operation names, indexed by `glusterfs_fop_t`. These indices differ from the RPC procedure numbers.
pub const OPERATIONS: [&str; 59] = [
    "NULL",
    "STAT",
    "READLINK",
    "MKNOD",
    "MKDIR",
    "UNLINK",
    "RMDIR",
    "SYMLINK",
    "RENAME",
    "LINK",
    "TRUNCATE",
    "OPEN",
    "READ",
    "WRITE",
    "STATFS",
    "FLUSH",
    "FSYNC",
    "SETXATTR",
    "GETXATTR",
    "REMOVEXATTR",
    "OPENDIR",
    "FSYNCDIR",
    "ACCESS",
    "CREATE",
    "FTRUNCATE",
    "FSTAT",
    "LK",
    "LOOKUP",
    "READDIR",
    "INODELK",
    "FINODELK",
    "ENTRYLK",
    "FENTRYLK",
    "XATTROP",
    "FXATTROP",
    "FGETXATTR",
    "FSETXATTR",
    "RCHECKSUM",
    "SETATTR",
    "FSETATTR",
    "READDIRP",
    "FORGET",
    "RELEASE",
    "RELEASEDIR",
    "GETSPEC",
    "FREMOVEXATTR",
    "FALLOCATE",
    "DISCARD",
    "ZEROFILL",
    "IPC",
    "SEEK",
    "LEASE",
    "COMPOUND",
    "GETACTIVELK",
    "SETACTIVELK",
    "PUT",
    "ICREATE",
    "NAMELINK",
    "COPY_FILE_RANGE",
];

/// The names of the counters of upcalls, indexed by `gf_upcall_flags_t`. `CI` is a cache invalidation.
pub const UPCALLS: [&str; 8] =
    ["NULL", "UPCALL", "CI_IATT", "CI_XATTR", "CI_RENAME", "CI_UNLINK", "CI_FORGET", "LEASE_RECALL"];

/// A brick's I/O statistics over one interval, or since it started.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Period {
    /// The sequence number of the interval between two requests; `None` for cumulative statistics.
    pub interval: Option<u32>,
    pub duration_s: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Histogram of read sizes, in power-of-two buckets.
    pub reads: [u64; SIZES],
    /// Histogram of write sizes, in power-of-two buckets.
    pub writes: [u64; SIZES],
    /// One entry for each operation that was called at least once.
    pub calls: Vec<FopStats>,
    /// The counters of [`UPCALLS`] that are not zero.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub upcalls: BTreeMap<String, u64>,
}

/// The call count and latency of one file operation.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct FopStats {
    /// Which file operation these statistics count, as an index into [`OPERATIONS`] (`glusterfs_fop_t`).
    pub operation: usize,
    pub count: u64,
    /// Mean latency; 0 if latency was not measured.
    pub mean_ns: f64,
    #[serde(rename = "least_ns")]
    pub min_ns: f64,
    #[serde(rename = "most_ns")]
    pub max_ns: f64,
}

impl Period {
    /// Adds these statistics to a reply dictionary.
    pub fn write(&self, to: &mut Dict<'_>) {
        let number = self.interval.map_or(-1, i64::from);
        let mut add = |key: String, value| to.push(key.into_bytes(), value);
        add(if number < 0 { "cumulative" } else { "interval" }.to_owned(), Value::Int(number));
        add(format!("{number}-duration"), Value::Uint(self.duration_s));
        add(format!("{number}-total-read"), Value::Uint(self.read_bytes));
        add(format!("{number}-total-write"), Value::Uint(self.written_bytes));
        for (what, counts) in [("read", &self.reads), ("write", &self.writes)] {
            for (size, &count) in counts.iter().enumerate().filter(|(_, count)| **count != 0) {
                add(format!("{number}-{what}-{}", 1_u64 << size), Value::Uint(count));
            }
        }
        for calls in &self.calls {
            let of = |what: &str| format!("{number}-{}-{what}", calls.operation);
            add(of("hits"), Value::Uint(calls.count));
            add(of("avglatency"), Value::Double(calls.mean_ns));
            add(of("minlatency"), Value::Double(calls.min_ns));
            add(of("maxlatency"), Value::Double(calls.max_ns));
        }
        for (kind, name) in UPCALLS.into_iter().enumerate() {
            if let Some(count) = self.upcalls.get(name) {
                add(format!("{number}-{kind}-upcall-hits"), Value::Uint(*count));
            }
        }
    }

    /// Reads the statistics in a reply dictionary: first the cumulative ones, then the interval's.
    pub fn all(from: &Dict<'_>) -> Vec<Self> {
        let numbers = ["cumulative", "interval"].into_iter().filter_map(|key| from.number(key));
        numbers.map(|number| Self::read(from, number)).collect()
    }

    fn read(from: &Dict<'_>, number: i64) -> Self {
        let count = |what: String| from.number(format!("{number}-{what}")).unwrap_or_default().max(0) as u64;
        let sizes = |what: &str| std::array::from_fn(|size| count(format!("{what}-{}", 1_u64 << size)));
        let calls = (0..OPERATIONS.len()).filter_map(|operation| {
            let time = |what: &str| {
                let value = from.get(format!("{number}-{operation}-{what}"));
                value.and_then(Value::as_float).unwrap_or_default()
            };
            let hits = count(format!("{operation}-hits"));
            (hits != 0).then(|| FopStats {
                operation,
                count: hits,
                mean_ns: time("avglatency"),
                min_ns: time("minlatency"),
                max_ns: time("maxlatency"),
            })
        });
        let upcalls = (UPCALLS.into_iter().enumerate())
            .map(|(kind, name)| (name.to_owned(), count(format!("{kind}-upcall-hits"))));
        Self {
            interval: u32::try_from(number).ok(),
            duration_s: count("duration".into()),
            read_bytes: count("total-read".into()),
            written_bytes: count("total-write".into()),
            reads: sizes("read"),
            writes: sizes("write"),
            calls: calls.collect(),
            upcalls: upcalls.filter(|(_, count)| *count != 0).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_round_trip() {
        let mut whole = Period { duration_s: 7, read_bytes: 5000, ..Period::default() };
        whole.reads[12] = 1;
        whole.upcalls.insert("CI_XATTR".to_owned(), 2);
        whole.calls =
            vec![FopStats { operation: 12, count: 1, mean_ns: 1500.5, min_ns: 1500.5, max_ns: 1500.5 }];
        let since = Period { interval: Some(3), ..whole.clone() };
        let mut dict = Dict::default();
        whole.write(&mut dict);
        since.write(&mut dict);
        let bytes = dict.serialize();
        assert_eq!(Period::all(&Dict::deserialize(&bytes).expect("ours")), [whole, since]);
    }
}
