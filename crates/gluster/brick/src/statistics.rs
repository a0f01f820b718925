//! `debug/io-stats`: call counts, latencies and the busiest files, for `gluster volume profile` and `gluster
//! volume top`.

use std::array;
use std::num::NonZeroUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use gluster_format::Gfid;
use gluster_format::fop::Request;
use gluster_format::program::Fop;
use gluster_format::statistics::{Calls, OPERATIONS, Period, SIZES};
use lru::LruCache;

use crate::Brick;
use crate::serve::Answer;

/// The number of files in each top list. The least recently used file is evicted first.
const FILES_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("the constant is nonzero");

/// A ranking of `gluster volume top`, with upstream's numbers (`gf1_cli_top_op`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Busy {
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

/// A file's score in one top list.
#[derive(Clone, Copy, Debug)]
pub struct Busyness {
    /// A call count, or a throughput in MB/s.
    pub value: u64,
    /// When the value was last updated.
    pub at: SystemTime,
}

impl Busy {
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
    pub fn of(number: i64) -> Option<Self> {
        Self::ALL.into_iter().find(|busy| *busy as i64 == number)
    }

    fn with(request: &Request<'_>) -> Option<(Self, Gfid)> {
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
    least: Duration,
    most: Duration,
}

/// The counters of one profiling period.
#[derive(Clone, Debug)]
struct Counted {
    since: Instant,
    read_bytes: u64,
    written_bytes: u64,
    reads: [u64; SIZES],
    writes: [u64; SIZES],
    calls: [Latency; OPERATIONS.len()],
}

impl Counted {
    fn new() -> Self {
        Self {
            since: Instant::now(),
            read_bytes: 0,
            written_bytes: 0,
            reads: [0; SIZES],
            writes: [0; SIZES],
            calls: [Latency::default(); OPERATIONS.len()],
        }
    }

    fn add(&mut self, procedure: Fop, took: Duration, bytes: u64) {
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
        latency.least = if latency.count == 0 { took } else { latency.least.min(took) };
        latency.most = latency.most.max(took);
        latency.total += took;
        latency.count += 1;
    }

    fn period(&self, interval: Option<u32>) -> Period {
        let nanoseconds = |time: Duration| time.as_nanos() as f64;
        let calls = self.calls.iter().enumerate().filter(|(_, latency)| latency.count != 0);
        let calls = calls.map(|(operation, latency)| Calls {
            operation,
            count: latency.count,
            mean_ns: nanoseconds(latency.total) / latency.count as f64,
            least_ns: nanoseconds(latency.least),
            most_ns: nanoseconds(latency.most),
        });
        Period {
            interval,
            duration_s: self.since.elapsed().as_secs(),
            read_bytes: self.read_bytes,
            written_bytes: self.written_bytes,
            reads: self.reads,
            writes: self.writes,
            calls: calls.collect(),
        }
    }
}

#[derive(Debug)]
struct Counters {
    whole: Counted,
    /// Counts since the last `profile info` that started a new interval.
    interval: Counted,
    intervals: u32,
    busy: [LruCache<Gfid, Busyness>; Busy::ALL.len()],
}

/// The profile counters and top lists of one brick.
#[derive(Debug)]
pub struct Statistics(Mutex<Counters>);

impl Default for Statistics {
    fn default() -> Self {
        let whole = Counted::new();
        let busy = array::from_fn(|_| LruCache::sparse(FILES_MAX));
        Self(Mutex::new(Counters { interval: whole.clone(), whole, intervals: 0, busy }))
    }
}

impl Statistics {
    fn counters(&self) -> MutexGuard<'_, Counters> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Brick {
    /// Adds a served request to the profile and the top lists.
    pub fn count(&self, request: &Request<'_>, answer: &Answer, took: Duration) {
        let procedure = request.procedure();
        let bytes = match request {
            Request::Write(write) => u64::from(write.size),
            _ => answer.payload.len() as u64,
        };
        let mut counters = self.statistics.counters();
        counters.whole.add(procedure, took, bytes);
        counters.interval.add(procedure, took, bytes);
        let Some((busy, gfid)) = Busy::with(request) else { return };
        let now = Busyness { value: 0, at: SystemTime::now() };
        let used = counters.busy[busy as usize - 1].get_or_insert_mut(gfid, || now);
        *used = Busyness { value: used.value + 1, ..now };
        let speed = match busy {
            Busy::Read => Busy::ReadSpeed,
            Busy::Write => Busy::WriteSpeed,
            _ => return,
        };
        // Bytes per microsecond equal MB/s.
        let value = u128::from(bytes) / took.as_micros().max(1);
        let fastest = counters.busy[speed as usize - 1].get_or_insert_mut(gfid, || now);
        if value >= u128::from(fastest.value) {
            *fastest = Busyness { value: value as u64, ..now };
        }
    }

    /// Returns the cumulative profile and that of the current interval. With `starts_interval`, also starts a
    /// new interval.
    pub fn periods(&self, begins_anew: bool) -> [Period; 2] {
        let mut counters = self.statistics.counters();
        let both = [counters.whole.period(None), counters.interval.period(Some(counters.intervals))];
        if begins_anew {
            counters.interval = Counted::new();
            counters.intervals += 1;
        }
        both
    }

    /// Resets both profile periods and the high-water mark of open files.
    pub fn forget_periods(&self) {
        let mut counters = self.statistics.counters();
        counters.whole = Counted::new();
        counters.interval = counters.whole.clone();
        counters.intervals = 0;
        self.opened.forget_most();
    }

    /// Returns up to `files_max` files of one top list with their paths, highest score first. Omits deleted
    /// files.
    pub fn busiest(&self, with: Busy, files_max: usize) -> Vec<(Busyness, Vec<u8>)> {
        let counters = self.statistics.counters();
        let known = counters.busy[with as usize - 1].iter();
        let mut files: Vec<(Busyness, Gfid)> = known.map(|(gfid, busy)| (*busy, *gfid)).collect();
        drop(counters);
        files.sort_unstable_by_key(|(busy, gfid)| std::cmp::Reverse((busy.value, *gfid)));
        let there = files.into_iter().filter_map(|(busy, gfid)| Some((busy, self.path(&gfid).ok()?)));
        there.take(files_max).collect()
    }

    /// Empties all top lists.
    pub fn forget_busiest(&self) {
        self.statistics.counters().busy.iter_mut().for_each(LruCache::clear);
    }

    /// The current and highest number of open files.
    pub fn open_files(&self) -> crate::OpenFiles {
        self.opened.files()
    }
}
