//! `debug/io-stats`: call counts, latencies and the busiest files, for `gluster volume profile` and `gluster
//! volume top`.

use std::array;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant, SystemTime};

use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_format::program::Fop;
use gluster_format::statistics::{FopStats, OPERATIONS, Period, SIZES};
use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

use crate::response::Response;

/// The number of files in each top list. The least recently used file is evicted first.
const FILES_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("the constant is nonzero");

/// A ranking of `gluster volume top`, with upstream's numbers (`gf1_cli_top_op`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TopOp {
    /// Files by number of opens.
    Open = 1,
    /// Files by number of reads.
    Read = 2,
    /// Files by number of writes.
    Write = 3,
    /// Directories by number of opens.
    OpenDir = 4,
    /// Directories by number of READDIRP calls.
    ReadDir = 5,
    /// Files by their fastest read.
    ReadSpeed = 6,
    /// Files by their fastest write.
    WriteSpeed = 7,
}

/// A file's score in one ranking of `volume top`.
#[derive(Clone, Copy, Debug)]
pub struct TopScore {
    /// The figure by which `gluster volume top` ranks the file: a number of calls, or a throughput in MB/s.
    pub value: u64,
    /// When the file's entry in a `gluster volume top` ranking was last updated.
    pub at: SystemTime,
}

impl TopOp {
    const ALL: [Self; 7] = [
        Self::Open,
        Self::Read,
        Self::Write,
        Self::OpenDir,
        Self::ReadDir,
        Self::ReadSpeed,
        Self::WriteSpeed,
    ];

    /// Converts a `gf1_cli_top_op` number.
    pub fn from_number(number: i64) -> Option<Self> {
        Self::ALL.into_iter().find(|ranking| *ranking as i64 == number)
    }

    fn for_request(request: &Request<'_>) -> Option<(Self, Gfid)> {
        Some(match request {
            Request::Open(r) => (Self::Open, r.gfid),
            Request::Read(r) => (Self::Read, r.gfid),
            Request::Write(r) => (Self::Write, r.gfid),
            Request::OpenDir(r) => (Self::OpenDir, r.gfid),
            Request::ReadDirP(r) => (Self::ReadDir, r.gfid),
            _ => return None,
        })
    }
}

/// The latency statistics of one operation type.
#[derive(Clone, Copy, Debug, Default)]
struct Latency {
    count: u64,
    total: Duration,
    min: Duration,
    max: Duration,
}

#[derive(Clone, Debug)]
struct PeriodCounters {
    since: Instant,
    read_bytes: u64,
    written_bytes: u64,
    reads: [u64; SIZES],
    writes: [u64; SIZES],
    calls: [Latency; OPERATIONS.len()],
    upcalls: BTreeMap<&'static str, u64>,
}

impl PeriodCounters {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            read_bytes: 0,
            written_bytes: 0,
            reads: [0; SIZES],
            writes: [0; SIZES],
            calls: [Latency::default(); OPERATIONS.len()],
            upcalls: BTreeMap::new(),
        }
    }

    fn add(&mut self, procedure: Fop, latency_sample: Duration, bytes: u64) {
        let size = (bytes.checked_ilog2().unwrap_or(0) as usize).min(SIZES - 1);
        match procedure {
            Fop::Read => {
                self.read_bytes += bytes;
                self.reads[size] += 1;
            }
            Fop::Write => {
                self.written_bytes += bytes;
                self.writes[size] += 1;
            }
            _ => {}
        }
        let latency = &mut self.calls[procedure.operation()];
        latency.min = if latency.count == 0 { latency_sample } else { latency.min.min(latency_sample) };
        latency.max = latency.max.max(latency_sample);
        latency.total += latency_sample;
        latency.count += 1;
    }

    fn period(&self, interval: Option<u32>) -> Period {
        let nanoseconds = |time: Duration| time.as_nanos() as f64;
        let calls = self.calls.iter().enumerate().filter(|(_, latency)| latency.count != 0);
        let calls = calls.map(|(operation, latency)| FopStats {
            operation,
            count: latency.count,
            mean_ns: nanoseconds(latency.total) / latency.count as f64,
            min_ns: nanoseconds(latency.min),
            max_ns: nanoseconds(latency.max),
        });
        Period {
            interval,
            duration_s: self.since.elapsed().as_secs(),
            read_bytes: self.read_bytes,
            written_bytes: self.written_bytes,
            reads: self.reads,
            writes: self.writes,
            calls: calls.collect(),
            upcalls: self.upcalls.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect(),
        }
    }
}

#[derive(Debug)]
struct Counters {
    cumulative: PeriodCounters,
    /// Counts since the last `profile info` that started a new interval.
    interval: PeriodCounters,
    intervals: u32,
    top: [LruCache<Gfid, TopScore>; TopOp::ALL.len()],
}

/// The profile counters and top lists of one brick.
#[derive(Debug)]
pub struct Statistics(Mutex<Counters>);

impl Default for Statistics {
    fn default() -> Self {
        let cumulative = PeriodCounters::new();
        let top = array::from_fn(|_| LruCache::sparse(FILES_MAX));
        Self(Mutex::new(Counters { interval: cumulative.clone(), cumulative, intervals: 0, top }))
    }
}

impl Statistics {
    fn counters(&self) -> MutexGuard<'_, Counters> {
        self.0.lock()
    }

    pub fn record(&self, request: &Request<'_>, response: &Response, latency: Duration) {
        let procedure = request.procedure();
        let bytes = match request {
            Request::Write(write) => u64::from(write.size),
            _ => response.payload.len() as u64,
        };
        let mut counters = self.counters();
        counters.cumulative.add(procedure, latency, bytes);
        counters.interval.add(procedure, latency, bytes);
        let Some((ranking, gfid)) = TopOp::for_request(request) else { return };
        let now = TopScore { value: 0, at: SystemTime::now() };
        let score = counters.top[ranking as usize - 1].get_or_insert_mut(gfid, || now);
        *score = TopScore { value: score.value + 1, ..now };
        let speed = match ranking {
            TopOp::Read => TopOp::ReadSpeed,
            TopOp::Write => TopOp::WriteSpeed,
            _ => return,
        };
        // Bytes per microsecond equal MB/s.
        let value = u128::from(bytes) / latency.as_micros().max(1);
        let fastest = counters.top[speed as usize - 1].get_or_insert_mut(gfid, || now);
        if value >= u128::from(fastest.value) {
            *fastest = TopScore { value: value as u64, ..now };
        }
    }

    /// Adds to one of [`gluster_format::statistics::UPCALLS`].
    pub fn record_upcalls(&self, name: &'static str, count: u64) {
        let mut counters = self.counters();
        *counters.cumulative.upcalls.entry(name).or_default() += count;
        *counters.interval.upcalls.entry(name).or_default() += count;
    }

    pub fn profile(&self, starts_interval: bool) -> [Period; 2] {
        let mut counters = self.counters();
        let both = [counters.cumulative.period(None), counters.interval.period(Some(counters.intervals))];
        if starts_interval {
            counters.interval = PeriodCounters::new();
            counters.intervals += 1;
        }
        both
    }

    pub fn clear_profile(&self) {
        let mut counters = self.counters();
        counters.cumulative = PeriodCounters::new();
        counters.interval = counters.cumulative.clone();
        counters.intervals = 0;
    }

    pub fn clear_top(&self) {
        self.counters().top.iter_mut().for_each(LruCache::clear);
    }

    /// The files of one top list, highest score first.
    pub fn ranked(&self, ranking: TopOp) -> Vec<(TopScore, Gfid)> {
        let counters = self.counters();
        let known = counters.top[ranking as usize - 1].iter();
        let mut files: Vec<(TopScore, Gfid)> = known.map(|(gfid, score)| (*score, *gfid)).collect();
        drop(counters);
        files.sort_unstable_by_key(|(score, gfid)| std::cmp::Reverse((score.value, *gfid)));
        files
    }
}
