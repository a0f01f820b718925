//! The bounded queue, and the thread that empties it.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::record::Record;
use crate::sink::Sink;

/// The limit on log records that wait to be written. Further records are dropped and counted.
const QUEUED_RECORDS_MAX: usize = 4096;

/// How long a process waits for its queued log records to be written. It is short, because a daemon can only
/// be restarted after its old process has exited.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// An idle daemon reopens its log file after this long even without a signal, so that it does not keep a
/// rotated file open.
const REOPEN_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
struct State {
    records: Vec<Record>,
    dropped: usize,
    is_writing: bool,
}

#[derive(Default)]
struct Shared {
    /// The log records that wait for the writer thread. This lock is never held during I/O.
    state: Mutex<State>,
    written: Condvar,
}

pub struct Queue {
    shared: Arc<Shared>,
    /// Wakes the thread that writes the log. It is a socket, because a signal handler cannot notify a
    /// condition variable.
    waker: UnixStream,
}

impl Queue {
    pub fn start(sink: Sink) -> io::Result<Self> {
        let (waker, wakeups) = UnixStream::pair()?;
        waker.set_nonblocking(true)?;
        wakeups.set_read_timeout(Some(REOPEN_INTERVAL))?;
        let shared = Arc::new(Shared::default());
        let writer = Arc::clone(&shared);
        std::thread::Builder::new().name("log".into()).spawn(move || writer.run(sink, wakeups))?;
        Ok(Self { shared, waker })
    }

    /// Makes `signal` wake the writer thread, which then reopens the log. Other handlers of the signal keep
    /// working.
    pub fn wake_on(&self, signal: i32) -> io::Result<()> {
        signal_hook::low_level::pipe::register(signal, self.waker.try_clone()?).map(drop)
    }

    pub fn push(&self, record: Record) {
        let mut state = self.shared.lock();
        let was_empty = state.records.is_empty();
        if state.records.len() < QUEUED_RECORDS_MAX {
            state.records.push(record);
        } else {
            state.dropped += 1;
        }
        drop(state);
        if was_empty {
            // A full socket wakes the writer just as well.
            let _ = (&self.waker).write(&[0]);
        }
    }

    pub fn flush(&self) {
        let is_busy = |state: &mut State| state.is_writing || !state.records.is_empty();
        self.shared.written.wait_while_for(&mut self.shared.lock(), is_busy, FLUSH_TIMEOUT);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn run(&self, mut sink: Sink, mut wakeups: UnixStream) {
        let mut lost = 0;
        while !matches!(wakeups.read(&mut [0; 256]), Ok(0)) {
            let batch = std::mem::replace(&mut *self.lock(), State { is_writing: true, ..State::default() });
            // Opening costs about as much as checking for a rename. If no file is open, records count as lost.
            let _ = sink.reopen();
            lost += batch.dropped + batch.records.iter().filter(|record| sink.write(record).is_err()).count();
            if lost > 0 {
                let message = format!("{lost} log records were lost: the log was too slow or not writable");
                if sink.write(&Record::new(tracing::Level::WARN, module_path!(), message)).is_ok() {
                    lost = 0;
                }
            }
            self.lock().is_writing = false;
            self.written.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use rustix::fs::{CWD, Mode, mkfifoat};

    use super::{QUEUED_RECORDS_MAX, Queue, Record, Sink};
    use crate::record::Origin;
    use crate::settings::{Format, Target};

    #[test]
    fn a_stalled_log_does_not_block_and_every_record_is_written_or_counted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("fifo");
        mkfifoat(CWD, &path, Mode::RWXU).unwrap();
        let origin = Origin { identifier: "test", instance: None };
        let queue = Queue::start(Sink::new(Target::File, Format::Text, &path, origin)).unwrap();
        let total = 3 * QUEUED_RECORDS_MAX;
        (0..total).for_each(|_| queue.push(Record::new(tracing::Level::INFO, "test", "record".into())));
        queue.flush();
        drop(queue);

        let mut written = 0;
        let mut lost = 0;
        for line in BufReader::new(std::fs::File::open(path).unwrap()).lines() {
            match line.unwrap().split_whitespace().nth(2).unwrap() {
                "record" => written += 1,
                count => lost += count.parse::<usize>().unwrap(),
            }
        }
        assert!(lost >= QUEUED_RECORDS_MAX);
        assert_eq!(written + lost, total);
    }
}
