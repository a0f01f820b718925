//! The daemon's side of the socket. Like the log it is global to the process, and does nothing until
//! [`serve`] is called.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use parking_lot::{Condvar, Mutex, MutexGuard};
use serde::Serialize;

use crate::endpoint::{Endpoint, Request};
use crate::event::{Event, EventType};
use crate::journal::Journal;
use crate::model::{Daemon, Kind, Program, Subject};

/// A reader that waits for events is answered at least this often, so that it can tell a hung daemon from a quiet one.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// How long a daemon that stops waits for readers to fetch its last events.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// The limit on reports in progress. Those of a hung daemon never finish, and must not use up the socket's
/// connections.
const REPORTS_MAX: usize = 8;

static SHARED: OnceLock<Shared> = OnceLock::new();

static PREPARE: OnceLock<Box<dyn Fn() + Send + Sync>> = OnceLock::new();

struct Shared {
    report: Box<dyn Fn() -> Vec<Subject> + Send + Sync>,
    /// Held from describing subjects to publishing them, so that no older state overtakes a newer one.
    refreshing: Mutex<()>,
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    journal: Journal,
    /// The daemon's registration; `None` after [`stop`].
    endpoint: Option<Endpoint>,
    /// For each reader, by its connection's thread: the last sequence number that it has received, and the
    /// time of its last request.
    readers: HashMap<ThreadId, (u64, Instant)>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Reply {
    Report(Option<Vec<Subject>>),
    Events(Vec<Event>),
}

/// Keeps the daemon registered. Dropping it calls [`stop`], except during a panic.
#[must_use = "the daemon is reported as stopped when this is dropped"]
pub struct Registration(());

impl Registration {
    /// Calls `prepare` before each report that a reader asks for, but not for [`refresh`]. It may wait briefly for
    /// current facts.
    pub fn prepared_by(self, prepare: impl Fn() + Send + Sync + 'static) -> Self {
        PREPARE.get_or_init(|| Box::new(prepare));
        self
    }

    /// Calls [`refresh`] now and at this interval, for states that change without notice, such as free space.
    pub fn sampled(self, interval: Duration) -> Self {
        std::thread::spawn(move || {
            loop {
                refresh();
                std::thread::sleep(interval);
            }
        });
        self
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            stop();
        }
    }
}

/// Makes this process visible to `lockstep status`, which gets what `report` returns. Starts a thread.
///
/// A failure is only logged: a daemon that cannot be observed still serves its data.
pub fn serve(
    program: Program,
    instance: &str,
    report: impl Fn() -> Vec<Subject> + Send + Sync + 'static,
) -> Registration {
    let instance = instance.to_owned();
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let daemon = Daemon { program, instance, pid: std::process::id(), version, started: Timestamp::now() };
    let warn = |error: std::io::Error| tracing::warn!(%error, "`lockstep status` cannot reach this daemon");
    let started = Endpoint::create(daemon.clone()).and_then(|(endpoint, server)| {
        let state =
            State { journal: Journal::new(daemon), endpoint: Some(endpoint), readers: HashMap::new() };
        let shared = SHARED.get_or_init(|| Shared {
            report: Box::new(report),
            refreshing: Mutex::new(()),
            state: Mutex::new(state),
            changed: Condvar::new(),
        });
        let reports = Arc::new(());
        let answer = move |_, request| match request {
            Request::Report => {
                let in_progress = Arc::clone(&reports);
                Reply::Report(
                    (Arc::strong_count(&in_progress) <= REPORTS_MAX).then(|| shared.answer_reader()),
                )
            }
            Request::Events { after, wait: true } => Reply::Events(shared.wait_for_events(after)),
            Request::Events { after, wait: false } => Reply::Events(shared.lock().journal.after(after)),
        };
        let run = move || server.serve_with_roles(|_| control::Role::View, answer).unwrap_or_else(warn);
        std::thread::Builder::new().name("observe".into()).spawn(run).map(drop)
    });
    started.unwrap_or_else(warn);
    Registration(())
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn answer_reader(&self) -> Vec<Subject> {
        if let Some(prepare) = PREPARE.get() {
            prepare();
        }
        (self.report)()
    }

    fn wait_for_events(&self, after: u64) -> Vec<Event> {
        let mut state = self.lock();
        state.forget_absent_readers();
        state.readers.insert(std::thread::current().id(), (after, Instant::now()));
        self.changed.notify_all();
        self.changed.wait_while_for(&mut state, |state| state.journal.last <= after, HEARTBEAT);
        state.journal.after(after)
    }
}

impl State {
    fn forget_absent_readers(&mut self) {
        self.readers.retain(|_, (_, requested_at)| requested_at.elapsed() < 2 * HEARTBEAT);
    }
}

fn record(change: impl FnOnce(&mut Journal)) {
    let Some(shared) = SHARED.get() else { return };
    let mut state = shared.lock();
    let before = state.journal.last;
    if state.endpoint.is_some() {
        change(&mut state.journal);
    }
    if state.journal.last != before {
        shared.changed.notify_all();
    }
}

/// Emits an event for each difference in state and conditions from when the subject was last published.
///
/// Call it under the lock, or on the thread, that owns the state: otherwise an older state may overtake a newer one.
pub fn publish(subject: Subject) {
    record(|journal| journal.publish(subject));
}

/// Publishes what the daemon reports now, and withdraws everything else. The caller must hold no lock that the report takes.
pub fn refresh() {
    let Some(shared) = SHARED.get() else { return };
    let _in_order = shared.refreshing.lock();
    let subjects = Subject::merged((shared.report)());
    withdraw(|old| subjects.iter().all(|new| (new.kind, &new.name) != (old.kind, &old.name)));
    subjects.into_iter().for_each(publish);
}

/// Publishes `subjects`, and withdraws all others of that kind.
pub fn publish_all(kind: Kind, subjects: Vec<Subject>) {
    withdraw(|old| old.kind == kind && subjects.iter().all(|new| new.name != old.name));
    subjects.into_iter().for_each(publish);
}

/// Removes the published subjects that `is_gone` selects, with events that clear their conditions.
pub fn withdraw(is_gone: impl Fn(&Subject) -> bool) {
    record(|journal| journal.withdraw(is_gone));
}

/// Emits an event that is no change of state. Its message is `subject.state`.
pub fn emit(event: EventType, subject: &Subject) {
    record(|journal| journal.add(Event::about(&journal.daemon, event, subject)));
}

/// Announces a clean shutdown. A process that exits without this is reported as dead.
pub fn stop() {
    let Some(shared) = SHARED.get() else { return };
    record(|journal| {
        journal.add(Event::new(&journal.daemon, EventType::DaemonStopped, "stopped".to_owned()))
    });
    let Some(endpoint) = shared.lock().endpoint.take() else { return };
    if let Err(error) = endpoint.remove() {
        tracing::warn!(%error, "`lockstep status` may report this daemon as dead");
    }
    let mut state = shared.lock();
    state.forget_absent_readers();
    let last = state.journal.last;
    let is_unread = |state: &mut State| state.readers.values().any(|(seen, _)| *seen < last);
    shared.changed.wait_while_for(&mut state, is_unread, DRAIN_TIMEOUT);
}
