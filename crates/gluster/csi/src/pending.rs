//! Admits one call at a time for each claim or path.

use std::collections::HashSet;

use parking_lot::Mutex;
use tonic::Status;

pub const CALLS_MAX: usize = 256;

/// The subjects of the calls in progress.
#[derive(Default)]
pub struct Pending(Mutex<HashSet<String>>);

/// A call is in progress until this is dropped.
pub struct Turn<'a> {
    pending: &'a Pending,
    subject: String,
}

impl Pending {
    pub fn begin(&self, subject: String) -> Result<Turn<'_>, Status> {
        let mut subjects = self.0.lock();
        if subjects.len() >= CALLS_MAX {
            return Err(Status::aborted(format!("{CALLS_MAX} other calls are in progress")));
        }
        if !subjects.insert(subject.clone()) {
            return Err(Status::aborted(format!("an earlier call for {subject} is still in progress")));
        }
        Ok(Turn { pending: self, subject })
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.pending.0.lock().remove(&self.subject);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_call_for_a_subject_is_aborted_until_the_first_ends() {
        let pending = Pending::default();
        let code = |subject: &str| pending.begin(subject.to_owned()).err().map(|status| status.code());
        let first = pending.begin("a".to_owned()).unwrap();
        assert_eq!([code("a"), code("b")], [Some(tonic::Code::Aborted), None]);
        drop(first);
        assert_eq!(code("a"), None);
        let _all: Vec<_> = (0..CALLS_MAX).map(|number| pending.begin(number.to_string()).unwrap()).collect();
        assert_eq!(code("a"), Some(tonic::Code::Aborted));
    }
}
