//! The snapshots of this node.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use observe::Event;
use parking_lot::Mutex;
use status::Reports;
use uuid::Uuid;

use super::demand::Demand;
use super::snapshot::{Notice, Report, Snapshot};
use super::tools::Tools;

const INTERVAL: Duration = Duration::from_secs(1);
const DAEMON_TIMEOUT: Duration = Duration::from_secs(2);
const EVENTS_MAX: usize = 200;

pub struct Local {
    report: Mutex<Arc<Report>>,
    /// The demand of browsers on any node.
    readers: Demand,
}

struct Sampler {
    run: Uuid,
    started: Instant,
    incoming: Receiver<Event>,
    events: VecDeque<Notice>,
    tools: Arc<Tools>,
}

impl Local {
    pub fn start() -> io::Result<Arc<Self>> {
        let mut sampler = Sampler {
            run: Uuid::new_v4(),
            started: Instant::now(),
            incoming: observe::follow(jiff::Timestamp::MIN)?,
            events: VecDeque::new(),
            tools: Arc::default(),
        };
        let first = Arc::new(Report::new(sampler.sample(), None));
        let local = Arc::new(Self { report: Mutex::new(first), readers: Demand::default() });
        sampler.tools.start(&local);
        let own = Arc::clone(&local);
        std::thread::spawn(move || {
            loop {
                own.readers.pause(Instant::now(), INTERVAL);
                let report = Report::new(sampler.sample(), Some(&own.report()));
                *own.report.lock() = Arc::new(report);
            }
        });
        Ok(local)
    }

    pub fn report(&self) -> Arc<Report> {
        Arc::clone(&self.report.lock())
    }

    pub fn readers(&self) -> &Demand {
        &self.readers
    }
}

impl Sampler {
    fn sample(&mut self) -> Snapshot {
        // Healthy daemons read their counters now, however long a hung one is waited for.
        let uptime_ms = self.started.elapsed().as_millis() as u64;
        let status = Reports::collect(DAEMON_TIMEOUT).host;
        // The histories of different daemons arrive in any order.
        for notice in self.incoming.try_iter().map(Notice::from) {
            self.events.insert(self.events.partition_point(|known| known.unix_ms > notice.unix_ms), notice);
            self.events.truncate(EVENTS_MAX);
        }
        let events: Vec<Notice> = self.events.clone().into();
        Snapshot {
            run: self.run,
            uptime_ms,
            status,
            events,
            lint: self.tools.findings(),
            losses: self.tools.losses(),
        }
    }
}
