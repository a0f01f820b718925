//! The current picture and its history, for which browsers wait.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use serde_json::Value;

use crate::collect::Collector;
use crate::history::History;
use crate::picture::Picture;

const INTERVAL: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(2);

pub struct Board {
    collector: Arc<Collector>,
    /// The picture, with a revision that counts from 0.
    current: Mutex<(u64, Arc<Picture>)>,
    changed: Condvar,
    history: Mutex<History>,
}

impl Board {
    pub fn start(collector: Arc<Collector>) -> Arc<Self> {
        let current = Mutex::new((0, Arc::new(Picture::new(&collector.sources()))));
        let board = Arc::new(Self { collector, current, changed: Condvar::new(), history: Mutex::default() });
        let own = Arc::clone(&board);
        std::thread::spawn(move || own.run());
        board
    }

    fn run(&self) {
        for revision in 1..=u64::MAX {
            let begun = Instant::now();
            let changes = self.collector.contact_changes();
            self.collector.discover();
            let sources = self.collector.sources();
            let picture = Arc::new(Picture::new(&sources));
            *self.current.lock() = (revision, Arc::clone(&picture));
            self.changed.notify_all();
            self.history.lock().record(Instant::now(), picture.readings());
            self.collector
                .viewers()
                .pause_unless(begun, INTERVAL, || self.collector.contact_changes() != changes);
        }
    }

    /// Returns the picture as soon as its revision is not `seen`.
    pub fn next(&self, seen: Option<u64>) -> (u64, Arc<Picture>) {
        self.collector.note_viewer();
        let mut current = self.current.lock();
        self.changed.wait_while_for(&mut current, |(revision, _)| Some(*revision) == seen, WAIT_MAX);
        current.clone()
    }

    pub fn history(&self, id: &str) -> Value {
        self.history.lock().series(id, Instant::now())
    }
}
