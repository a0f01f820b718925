//! Asks all daemons at once, and merges their answers.

use std::cmp::Reverse;
use std::time::Duration;

use jiff::Timestamp;
use observe::condition::UNREADABLE;
use observe::{DaemonStatus, Endpoint, Kind, SCHEMA_VERSION, Status, Subject};

/// The state of this host. Whatever cannot be found out within `timeout` is a condition in the result.
pub fn collect(timeout: Duration) -> Status {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let (time, mut subjects, mut daemons) = (Timestamp::now(), Vec::new(), Vec::new());
    let endpoints = Endpoint::list().unwrap_or_else(|error| {
        let mut subject = Subject::new(Kind::Host, &host, "not fully checked");
        subject.raise_for(&UNREADABLE, &Endpoint::root().to_string_lossy(), error.to_string());
        subjects.push(subject);
        Vec::new()
    });
    for (endpoint, answer) in ask_all(&endpoints, |endpoint| endpoint.report(timeout)) {
        daemons.push(DaemonStatus { daemon: endpoint.daemon.clone(), up: answer.is_ok() });
        subjects.extend(answer.unwrap_or_else(|error| vec![endpoint.failure(&error)]));
    }
    let mut subjects = Subject::merged(subjects);
    subjects.sort_by_key(|subject| Reverse(subject.severity));
    let severity = subjects.first().map(|worst| worst.severity).unwrap_or_default();
    Status { schema_version: SCHEMA_VERSION, host, time, severity, subjects, daemons }
}

/// Asks in parallel, so that the time-outs of hung daemons do not add up.
pub fn ask_all<T: Send>(endpoints: &[Endpoint], ask: impl Fn(&Endpoint) -> T + Sync) -> Vec<(&Endpoint, T)> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = endpoints.iter().map(|endpoint| scope.spawn(|| ask(endpoint))).collect();
        endpoints
            .iter()
            .zip(threads.into_iter().map(|thread| thread.join().expect("asking does not panic")))
            .collect()
    })
}
