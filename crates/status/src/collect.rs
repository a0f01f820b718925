//! Asks all daemons at once, and merges their answers.

use std::cmp::Reverse;
use std::time::Duration;

use control::ControlError;
use jiff::Timestamp;
use observe::{Daemon, DaemonStatus, Endpoint, Program, SCHEMA_VERSION, Status, Subject, condition};

use crate::expected::{self, Host};

/// The state of this host. Whatever cannot be found out within `timeout` is a condition in the result.
pub fn collect(timeout: Duration) -> Status {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let (time, mut host) = (Timestamp::now(), Host { name, ..Host::default() });
    let endpoints = host.readable(&Endpoint::root().to_string_lossy(), Endpoint::list());
    let answers = ask_all(&endpoints, |endpoint| endpoint.report(timeout));
    host.mounts = host.readable("/proc/self/mountinfo", block::mountinfo::own());
    host.mounts.retain(|mount| expected::is_clustered(&mount.kind));
    let is_dead = |answer: &Result<_, _>| matches!(answer, Err(ControlError::NotRunning { .. }));
    let alive: Vec<&Daemon> =
        answers.iter().filter(|(_, answer)| !is_dead(answer)).map(|(endpoint, _)| &endpoint.daemon).collect();
    for (endpoint, answer) in answers {
        if answer.is_err() && !endpoint.is_current()
            || is_dead(&answer) && !is_missed(&endpoint.daemon, &alive, &host)
        {
            continue;
        }
        host.daemons.push(DaemonStatus { daemon: endpoint.daemon.clone(), up: answer.is_ok() });
        host.subjects.extend(answer.unwrap_or_else(|error| vec![endpoint.failure(&error)]));
    }
    host.check_configuration(timeout);
    let mut subjects = Subject::merged(host.subjects);
    for orphan in subjects.iter_mut().filter(|subject| subject.state.is_empty()) {
        "served".clone_into(&mut orphan.state);
        orphan.raise(&condition::VOLUME_UNMONITORED, "glusterd does not report on it");
    }
    subjects.sort_by_key(|subject| Reverse(subject.severity));
    let severity = subjects.first().map(|worst| worst.severity).unwrap_or_default();
    Status {
        schema_version: SCHEMA_VERSION,
        host: host.name,
        time,
        severity,
        subjects,
        daemons: host.daemons,
    }
}

/// Whether a dead daemon needs a row of its own.
fn is_missed(dead: &Daemon, alive: &[&Daemon], host: &Host) -> bool {
    let has_successor =
        alive.iter().any(|other| other.program == dead.program && other.instance == dead.instance);
    !has_successor
        && match dead.program {
            Program::Gfs2Mount | Program::GlusterMount => {
                host.mounts.iter().any(|mount| mount.point == dead.instance)
            }
            // glusterd knows whether they are still needed, and says so in the volume's row.
            Program::Glusterfsd | Program::Glustershd | Program::GlusterRebalance => {
                alive.iter().all(|other| other.program != Program::Glusterd)
            }
            Program::Drbd | Program::Cluster | Program::Witness | Program::Glusterd => true,
        }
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
