//! Queries all daemons in parallel, and merges their reports.

use std::cmp::Reverse;
use std::time::Duration;

use control::ControlError;
use jiff::Timestamp;
use observe::{Daemon, DaemonStatus, Endpoint, Program, SCHEMA_VERSION, Status, Subject, condition};

use crate::expected::{self, Host};

/// Collects the state of this host from its daemons. A daemon that does not reply within `timeout` is listed
/// as a problem in the result.
pub fn collect(timeout: Duration) -> Status {
    Reports::collect(timeout).host
}

/// The merged status of all Lockstep daemons on this host, together with each daemon's own report.
pub struct Reports {
    /// The status of the whole host: the reports of all daemons, merged and compared with the configuration.
    pub host: Status,
    /// The status rows that each daemon reported, before merging, in the order of `host.daemons`.
    parts: Vec<Vec<Subject>>,
}

impl Reports {
    /// The status as reported by only those daemons that `is_wanted` selects.
    pub fn of_daemons(&self, is_wanted: impl Fn(&Daemon) -> bool) -> Status {
        let wanted =
            self.host.daemons.iter().zip(&self.parts).filter(|(queried, _)| is_wanted(&queried.daemon));
        let subjects = Subject::merged(wanted.clone().flat_map(|(_, part)| part.clone()).collect::<Vec<_>>());
        let daemons = wanted.map(|(queried, _)| queried.clone()).collect();
        worst_first(self.host.host.clone(), self.host.time, subjects, daemons)
    }

    /// Queries all daemons, and compares their replies with the configuration. `timeout` limits each single
    /// wait, not the whole call.
    pub fn collect(timeout: Duration) -> Self {
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let time = Timestamp::now();
        let mut host = Host { name, ..Host::default() };
        let endpoints = host.readable(&Endpoint::root().to_string_lossy(), Endpoint::list());
        let answers = query_all(&endpoints, |endpoint| endpoint.report(timeout));
        host.mounts = host.readable("/proc/self/mountinfo", block::mountinfo::own());
        host.mounts.retain(|mount| expected::is_clustered(&mount.kind));
        let is_dead = |answer: &Result<_, _>| matches!(answer, Err(ControlError::NotRunning { .. }));
        let alive: Vec<&Daemon> = answers
            .iter()
            .filter(|(_, answer)| !is_dead(answer))
            .map(|(endpoint, _)| &endpoint.daemon)
            .collect();
        let mut parts = Vec::new();
        for (endpoint, answer) in answers {
            if answer.is_err() && !endpoint.is_current()
                || is_dead(&answer) && !is_missed(&endpoint.daemon, &alive, &host)
            {
                continue;
            }
            host.daemons.push(DaemonStatus { daemon: endpoint.daemon.clone(), up: answer.is_ok() });
            parts.push(answer.unwrap_or_else(|error| vec![endpoint.failure(&error)]));
        }
        host.subjects.extend(parts.concat());
        host.check_configuration(timeout);
        let mut subjects = Subject::merged(host.subjects);
        for orphan in subjects.iter_mut().filter(|subject| subject.state.is_empty()) {
            "served".clone_into(&mut orphan.state);
            orphan.raise(&condition::VOLUME_UNMONITORED, "glusterd does not report on it");
        }
        Self { host: worst_first(host.name, time, subjects, host.daemons), parts }
    }
}

fn worst_first(
    host: String,
    time: Timestamp,
    mut subjects: Vec<Subject>,
    daemons: Vec<DaemonStatus>,
) -> Status {
    subjects.sort_by_key(|subject| Reverse(subject.severity));
    let severity = subjects.first().map(|worst| worst.severity).unwrap_or_default();
    Status { schema_version: SCHEMA_VERSION, host, time, severity, subjects, daemons }
}

/// Whether a daemon that has died needs a row of its own in `lockstep status`. It does not if it has been
/// replaced, its mount is gone, or glusterd reports on it.
fn is_missed(dead: &Daemon, alive: &[&Daemon], host: &Host) -> bool {
    let has_successor =
        alive.iter().any(|other| other.program == dead.program && other.instance == dead.instance);
    !has_successor
        && match dead.program {
            Program::Gfs2Mount | Program::GlusterMount => {
                host.mounts.iter().any(|mount| mount.point == dead.instance)
            }
            // glusterd knows whether these are still needed, and reports that in the volume's row.
            Program::Glusterfsd | Program::Glustershd | Program::GlusterRebalance => {
                alive.iter().all(|other| other.program != Program::Glusterd)
            }
            Program::Drbd | Program::Cluster | Program::Witness | Program::Glusterd => true,
        }
}

/// Calls `ask` on all endpoints in parallel, so that the timeouts of hung daemons do not add up.
pub fn query_all<T: Send>(
    endpoints: &[Endpoint],
    ask: impl Fn(&Endpoint) -> T + Sync,
) -> Vec<(&Endpoint, T)> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = endpoints.iter().map(|endpoint| scope.spawn(|| ask(endpoint))).collect();
        endpoints
            .iter()
            .zip(threads.into_iter().map(|thread| thread.join().expect("asking does not panic")))
            .collect()
    })
}
