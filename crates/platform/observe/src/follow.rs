//! The events of all daemons of a host as one stream.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, SendError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use control::{Client, ControlError};
use jiff::Timestamp;

use crate::endpoint::{Endpoint, Request};
use crate::event::{Event, EventType};
use crate::model::{Condition, Daemon, Kind, Severity, Subject};

/// The pause between two scans for new daemons, and between two connection attempts. Events from that time
/// are fetched from the daemon's history.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A daemon that is silent for this long is unresponsive.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The capacity of the receiver's queue. A receiver that falls behind by more than this and a daemon's
/// history gets [`EventType::EventsLost`].
const QUEUED_MAX: usize = 1024;

/// Follows all daemons, including those that start later, in background threads that last as long as the process.
///
/// Of daemons that are already running, events before `since` are left out. The events of one daemon arrive in order,
/// also across its restarts.
///
/// # Errors
/// If the daemons cannot be listed.
pub fn follow(since: Timestamp) -> io::Result<Receiver<Event>> {
    start(since, BTreeMap::new())
}

/// Like [`follow`], but starts after these sequence numbers, and with the whole history of other daemons.
///
/// # Errors
/// If the daemons cannot be listed.
pub fn resume(seen: BTreeMap<Daemon, u64>) -> io::Result<Receiver<Event>> {
    start(Timestamp::MIN, seen)
}

fn start(mut since: Timestamp, seen: BTreeMap<Daemon, u64>) -> io::Result<Receiver<Event>> {
    let mut endpoints = Endpoint::list()?;
    let mut was_alive = false;
    let (sender, receiver) = sync_channel(QUEUED_MAX);
    let mut readers: BTreeMap<PathBuf, (Daemon, JoinHandle<Vec<Condition>>)> = BTreeMap::new();
    std::thread::Builder::new().name("events".into()).spawn(move || {
        loop {
            readers.retain(|directory, (_, thread)| !thread.is_finished() || directory.exists());
            for endpoint in endpoints {
                let key = endpoint.directory.clone();
                let daemon = endpoint.daemon.clone();
                if readers.get(&key).is_some_and(|(known, thread)| *known == daemon || !thread.is_finished())
                {
                    continue;
                }
                let conditions =
                    readers.remove(&key).and_then(|(_, thread)| thread.join().ok()).unwrap_or_default();
                let seen = seen.get(&daemon).copied().unwrap_or(0);
                let mut reader =
                    Reader { endpoint, sender: sender.clone(), since, seen, was_alive, conditions };
                let thread =
                    std::thread::spawn(move || reader.run().map(|()| reader.conditions).unwrap_or_default());
                readers.insert(key, (daemon, thread));
            }
            std::thread::sleep(RETRY_INTERVAL);
            endpoints = Endpoint::list().unwrap_or_default();
            since = Timestamp::MIN;
            was_alive = true;
        }
    })?;
    Ok(receiver)
}

/// The result of sending events, which fails once the receiver is dropped.
type Sent = Result<(), SendError<()>>;

/// Follows the events of one run of a daemon.
struct Reader {
    endpoint: Endpoint,
    sender: SyncSender<Event>,
    since: Timestamp,
    /// The sequence number of the last event received.
    seen: u64,
    /// Whether the daemon has been alive since following began. An earlier death causes no event.
    was_alive: bool,
    /// The conditions last reported about the daemon itself, or about its predecessor.
    conditions: Vec<Condition>,
}

impl Reader {
    fn run(&mut self) -> Sent {
        let mut client = None;
        loop {
            match self.fetch(&mut client) {
                Ok(events) => {
                    self.report(Subject::new(Kind::Daemon, self.endpoint.daemon.to_string(), ""))?;
                    let has_stopped = events.iter().any(|event| event.event == EventType::DaemonStopped);
                    self.deliver(events)?;
                    if has_stopped {
                        // The next request acknowledges it, which the daemon is waiting for.
                        let _ = self.fetch(&mut client);
                        return Ok(());
                    }
                }
                Err(_) if self.endpoint.is_removed() => {
                    let message = "stopped; its last events may be missing".to_owned();
                    return self.send(Event::new(&self.endpoint.daemon, EventType::DaemonStopped, message));
                }
                Err(ControlError::NotRunning { .. }) if !self.was_alive => return Ok(()),
                Err(error @ ControlError::NotRunning { .. }) => {
                    return self.report(self.endpoint.failure(&error));
                }
                Err(error) => {
                    self.was_alive = true;
                    // The next attempt will show why the connection was closed.
                    if !matches!(error, ControlError::Closed { .. }) {
                        self.report(self.endpoint.failure(&error))?;
                    }
                    std::thread::sleep(RETRY_INTERVAL);
                }
            }
        }
    }

    fn fetch(&mut self, connection: &mut Option<Client>) -> Result<Vec<Event>, ControlError> {
        let is_new = connection.is_none();
        let mut client = connection.take().map_or_else(|| self.endpoint.connect(TIMEOUT), Ok)?;
        if is_new && !self.endpoint.is_current() {
            return Err(self.endpoint.not_running());
        }
        self.was_alive = true;
        let events = client.call(&Request::Events { after: self.seen, wait: true })?;
        *connection = Some(client);
        Ok(events)
    }

    fn deliver(&mut self, events: Vec<Event>) -> Sent {
        if events.is_empty() {
            // The history has been read. From here on a clock that is set back must not hide events.
            self.since = Timestamp::MIN;
        }
        for event in events {
            let sequence = event.sequence.unwrap_or(self.seen);
            let count = sequence.saturating_sub(self.seen + 1);
            self.seen = sequence;
            if event.time < self.since {
                continue;
            }
            if count > 0 {
                let lost =
                    Event::new(&event.daemon, EventType::EventsLost, format!("{count} events were lost"));
                let properties = [("count".to_owned(), count.to_string())].into();
                self.send(Event { severity: Severity::Warning, properties, ..lost })?;
            }
            self.send(event)?;
        }
        Ok(())
    }

    fn report(&mut self, subject: Subject) -> Sent {
        let events = Event::of_conditions(&self.endpoint.daemon, &self.conditions, &subject);
        self.conditions = subject.conditions;
        events.into_iter().try_for_each(|event| self.send(event))
    }

    fn send(&self, event: Event) -> Sent {
        self.sender.send(event).map_err(|_| SendError(()))
    }
}
