//! Saves a file on a thread of its own, so that a full, read-only or hung disk holds up nothing else.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use threads::{Condvar, Instant, Mutex, MutexGuard};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Retries until the latest value is on the disk. Its thread is never joined, because it may hang.
pub struct Saver<T>(Arc<Shared<T>>);

struct Shared<T> {
    path: PathBuf,
    state: Mutex<State<T>>,
    changed: Condvar,
}

struct State<T> {
    /// The value that the thread has yet to take.
    next: Option<T>,
    /// Since when the file has been out of date.
    unsaved_since: Option<Instant>,
    /// The error of the last attempt.
    failure: Option<String>,
}

impl<T: Send + 'static> Saver<T> {
    /// `write` stores a value in the file `path`.
    pub fn spawn(path: PathBuf, write: impl Fn(&T) -> io::Result<()> + Send + 'static) -> Self {
        let state = Mutex::new(State { next: None, unsaved_since: None, failure: None });
        let shared = Arc::new(Shared { path, state, changed: Condvar::new() });
        let own = Arc::clone(&shared);
        threads::spawn(move || own.run(write));
        Self(shared)
    }

    pub fn submit(&self, value: T) {
        let mut state = self.0.state();
        state.next = Some(value);
        state.unsaved_since.get_or_insert_with(Instant::now);
        self.0.changed.notify_all();
    }

    /// Waits until the latest value is saved, an attempt has failed, or the file has been out of date for `patience`.
    ///
    /// # Errors
    /// A sentence that says why the file is out of date.
    pub fn wait(&self, patience: Duration) -> Result<(), String> {
        let state = self.0.state();
        let left =
            state.unsaved_since.map_or(Duration::ZERO, |since| patience.saturating_sub(since.elapsed()));
        let is_busy = |state: &mut State<T>| state.unsaved_since.is_some() && state.failure.is_none();
        drop(self.0.changed.wait_timeout_while(state, left, is_busy));
        self.problem(patience).map_or(Ok(()), Err)
    }

    /// Why the file is out of date, if an attempt has failed or it has been for `patience`.
    pub fn problem(&self, patience: Duration) -> Option<String> {
        let state = self.0.state();
        let is_late = state.unsaved_since?.elapsed() >= patience;
        let why = state.failure.as_deref().or(is_late.then_some("the disk does not answer"))?;
        Some(format!("cannot save {}: {why}", self.0.path.display()))
    }
}

impl<T> Shared<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock()
    }

    fn run(&self, write: impl Fn(&T) -> io::Result<()>) {
        let mut state = self.state();
        loop {
            let Some(value) = state.next.take() else {
                state = self.changed.wait(state);
                continue;
            };
            drop(state);
            let failure = write(&value).err().map(|why| why.to_string());
            state = self.state();
            let had_failed = std::mem::replace(&mut state.failure, failure.clone()).is_some();
            self.changed.notify_all();
            let Some(why) = failure else {
                state.unsaved_since = state.unsaved_since.filter(|_| state.next.is_some());
                continue;
            };
            state.next.get_or_insert(value);
            drop(state);
            if !had_failed {
                tracing::error!(path = %self.path.display(), why, "cannot save the cluster's state; trying again every second");
            }
            threads::sleep(RETRY_INTERVAL);
            state = self.state();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_hung_or_full_disk_is_reported_and_gets_the_latest_value_later() {
        let (outcome, outcomes) = channel();
        let (attempt, attempts) = channel();
        let saver = Saver::spawn("file".into(), move |value: &u8| {
            attempt.send(*value).unwrap();
            outcomes.recv().unwrap()
        });
        assert_eq!(saver.wait(Duration::ZERO), Ok(()));
        saver.submit(1);
        assert_eq!(attempts.recv(), Ok(1));
        assert_eq!(
            saver.wait(Duration::from_millis(10)).unwrap_err(),
            "cannot save file: the disk does not answer"
        );
        saver.submit(2);
        outcome.send(Err(io::Error::other("full"))).unwrap();
        assert_eq!(saver.wait(LONG).unwrap_err(), "cannot save file: full");
        assert_eq!(attempts.recv(), Ok(2));
        saver.submit(3);
        outcome.send(Ok(())).unwrap();
        assert_eq!(attempts.recv(), Ok(3));
        assert!(saver.problem(Duration::ZERO).is_some());
        outcome.send(Ok(())).unwrap();
        assert_eq!(saver.wait(LONG), Ok(()));
    }
}
