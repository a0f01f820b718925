//! Decides which of a server's threads wait for requests.

use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// A spare thread exits after this time.
const SPARE_TIME_MAX: Duration = Duration::from_secs(10);

/// Counts the threads that read /dev/fuse, and parks the spare ones.
///
/// The kernel wakes its readers in turn, so each further reader adds a buffer and a cold stack to the rotation.
///
/// Invariant: a thread is reading or about to, because the last reader calls another before it serves a request.
#[derive(Debug)]
pub(super) struct Readers {
    counts: Mutex<Counts>,
    called: Condvar,
    reading_max: usize,
}

#[derive(Debug, Default)]
struct Counts {
    reading: usize,
    /// The parked threads, less `calls`.
    spare: usize,
    /// How many parked threads are to wake up. They count as reading already.
    calls: usize,
    has_ended: bool,
}

impl Readers {
    pub(super) fn new(reading_max: usize) -> Self {
        Self { counts: Mutex::default(), called: Condvar::new(), reading_max }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock()
    }

    /// Blocks until the calling thread is to read. Returns false if it is to exit instead.
    pub(super) fn join(&self) -> bool {
        let mut counts = self.counts();
        if counts.reading < self.reading_max {
            counts.reading += 1;
            return true;
        }
        counts.spare += 1;
        self.called.wait_while_for(
            &mut counts,
            |counts| counts.calls == 0 && !counts.has_ended,
            SPARE_TIME_MAX,
        );
        let is_called = counts.calls > 0;
        *if is_called { &mut counts.calls } else { &mut counts.spare } -= 1;
        is_called
    }

    /// Records that the calling thread has stopped reading. Returns true if it must start another thread.
    pub(super) fn leave(&self) -> bool {
        let mut counts = self.counts();
        if counts.reading == 1 && counts.spare > 0 {
            counts.spare -= 1;
            counts.calls += 1;
            drop(counts);
            self.called.notify_one();
            return false;
        }
        counts.reading -= 1;
        counts.reading == 0
    }

    /// Makes the spare threads exit.
    pub(super) fn end(&self) {
        self.counts().has_ended = true;
        self.called.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::Readers;

    #[test]
    fn a_thread_is_started_only_if_none_is_spare() {
        let readers = Readers::new(1);
        assert!(readers.join() && readers.leave() && readers.join());
        std::thread::scope(|scope| {
            let spare = [(); 2].map(|()| scope.spawn(|| readers.join()));
            while readers.counts().spare < 2 {
                std::thread::yield_now();
            }
            assert!(!readers.leave());
            readers.end();
            assert_eq!(spare.into_iter().map(|thread| u8::from(thread.join().unwrap())).sum::<u8>(), 1);
        });
        assert!(readers.leave());
    }
}
