//! Decides who learns that the disk has lost an overwrite, after the model of the kernel's `errseq_t`.
//!
//! The first to ask learns it, and so does once each open file that is older than that answer. SYNCFS names no open
//! file, so the calling process takes its place.

use parking_lot::Mutex;
use rustc_hash::{FxHashMap, FxHashSet};

/// Beyond this many files all reports are forgotten, and therefore repeated.
const FILES_MAX: usize = 1024;

/// An open file or a process.
#[derive(Clone, Copy, Debug)]
pub struct Observer {
    /// `None` if it cannot be told from others. It then gets each error again and again.
    pub id: Option<u64>,
    /// When it began, and the present, on any clock that is the same for all observers of one file.
    pub since: u64,
    pub now: u64,
}

#[derive(Debug)]
struct Report {
    failure: u64,
    first_made: u64,
    made_to: FxHashSet<u64>,
}

/// The reports of each file's last failure. `None` stands for the whole file system.
#[derive(Debug, Default)]
pub struct WriteErrors(Mutex<FxHashMap<Option<u64>, Report>>);

impl WriteErrors {
    /// Returns whether the observer must be told of the failure with this number, and records that it has been.
    pub fn is_news(&self, ino: Option<u64>, failure: u64, observer: Observer) -> bool {
        let mut reports = self.0.lock();
        match reports.get_mut(&ino).filter(|report| report.failure >= failure) {
            Some(report) => {
                observer.since < report.first_made && observer.id.is_none_or(|id| report.made_to.insert(id))
            }
            None => {
                if reports.len() >= FILES_MAX {
                    reports.clear();
                }
                let made_to = observer.id.into_iter().collect();
                reports.insert(ino, Report { failure, first_made: observer.now, made_to });
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_earlier_observer_learns_of_each_failure_once() {
        let errors = WriteErrors::default();
        let ask = |failure, id, since| errors.is_news(Some(7), failure, Observer { id, since, now: 10 });
        assert_eq!([1, 1, 2, 2, 10].map(|id| ask(1, Some(id), id)), [true, false, true, false, false]);
        assert_eq!([None, None].map(|id| ask(1, id, 0)), [true, true]);
        assert_eq!([1, 1].map(|id| ask(2, Some(id), id)), [true, false]);
        assert!(errors.is_news(None, 2, Observer { id: Some(1), since: 1, now: 10 }));
    }
}
