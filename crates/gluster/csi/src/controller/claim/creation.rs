//! Creates a claim, while other controllers may be doing the same.
//!
//! An attempt makes a record and a directory of its own, and never adopts another's. A call that finds an unfinished
//! attempt waits while that has a heartbeat. Otherwise it abandons the attempt, removes its parts, and begins again.

use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use tonic::Status;

use super::{Claim, Contents, Found, Parts, done_if_gone, is_gone};
use crate::controller::parameters::{Parameters, Size};
use crate::controller::record::{Record, State, Terms};
use crate::errors::failed;

/// Other users of the volume cannot list the claims.
const PARENT_MODE: u32 = 0o711;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// An attempt without a heartbeat for this long is abandoned. A wrong guess costs only its work.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a call waits for other attempts. The provisioner gives it 60 s.
const CONTENTION_TIMEOUT: Duration = Duration::from_secs(50);

/// What `CreateVolume` asks for.
pub struct Order<'a> {
    pub parameters: &'a Parameters,
    pub size: Size,
    pub snapshot_id: Option<&'a str>,
    pub widest_access_mode: Option<i32>,
}

impl Order<'_> {
    fn terms(&self) -> Terms {
        Terms {
            capacity_bytes: self.size.bytes(),
            has_quota: self.parameters.has_quota,
            mode: self.parameters.mode,
            snapshot: self.snapshot_id.and_then(|id| u64::from_str_radix(&crate::digest(id)[..16], 16).ok()),
            widest_access_mode: self.widest_access_mode,
        }
    }
}

const fn needs_limit(terms: Terms) -> bool {
    terms.has_quota && terms.capacity_bytes > 0
}

/// Abandons an unfinished attempt once its heartbeat has stopped. Returns earlier if it ends, or at the `deadline`.
fn await_attempt(record: &Record, deadline: Instant) -> io::Result<()> {
    let mut heartbeat = record.heartbeat()?;
    let mut changed_at = Instant::now();
    while Instant::now() < deadline && record.is_current()? && record.state()? == State::Unfinished {
        let latest = record.heartbeat()?;
        if latest != heartbeat {
            heartbeat = latest;
            changed_at = Instant::now();
        } else if changed_at.elapsed() > HEARTBEAT_TIMEOUT {
            return record.abandon();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn with_heartbeat(record: &Record, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let (running, ended) = mpsc::channel::<()>();
    let beat = move || {
        let mut count = 0;
        while ended.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            count += 1;
            // The work meets the same failure, if it lasts.
            let _ = record.beat(count);
        }
    };
    std::thread::scope(|scope| {
        std::thread::Builder::new().name("heartbeat".to_owned()).spawn_scoped(scope, beat)?;
        let outcome = work();
        drop(running);
        outcome
    })
}

/// Makes and fills the directory of a new record.
fn fill(parts: &mut Parts, terms: Terms, contents: Option<&Contents>) -> io::Result<()> {
    let Parts { parent, name, record, directory } = parts;
    with_heartbeat(record, || {
        let directory = directory.insert(parent.new_child(name.as_bytes(), terms.mode)?);
        let limit =
            || if needs_limit(terms) { directory.set_limit_bytes(terms.capacity_bytes) } else { Ok(()) };
        // mkdir drops the set-ID bits.
        directory.set_mode(terms.mode)?;
        match contents {
            // Writers can overshoot a limit, so the copy of a claim need not fit into that claim's size.
            Some(contents) if contents.capacity_bytes > 0 => {
                contents.directory.copy_into(directory)?;
                limit()?;
            }
            Some(contents) => {
                limit()?;
                contents.directory.copy_into(directory)?;
            }
            None => limit()?,
        }
        directory.sync()?;
        parent.sync()
    })
}

/// Returns whether the filled claim has become complete. After an error it may have.
fn commit(parts: &Parts, terms: Terms) -> io::Result<bool> {
    match parts.record.complete(terms).and_then(|()| parts.record.state()) {
        Err(why) if is_gone(&why) => Ok(false),
        state => Ok(matches!(state?, State::Complete(_))),
    }
}

impl Claim<'_> {
    /// Returns the claim's capacity. `open` is called only if the claim has yet to be filled from its snapshot.
    pub fn create(
        &self,
        order: &Order<'_>,
        open: impl Fn(&str) -> Result<Contents, Status>,
    ) -> Result<i64, Status> {
        let id = self.id;
        let deadline = Instant::now() + CONTENTION_TIMEOUT;
        while Instant::now() < deadline {
            match self.look().map_err(failed(format_args!("cannot look up {id}")))? {
                None => {}
                Some(Found::Foreign(_)) => {
                    return Err(Status::already_exists(format!(
                        "{id} exists, and was not created by this driver"
                    )));
                }
                Some(Found::Own(parts, State::Complete(terms))) if parts.directory.is_some() => {
                    return self.confirm(&parts.record, terms, order);
                }
                Some(Found::Own(parts, State::Unfinished)) => {
                    done_if_gone(await_attempt(&parts.record, deadline)).map_err(self.uncreatable())?;
                }
                Some(Found::Own(parts, _)) => self.remove_leftovers(&parts, order)?,
                Some(Found::Nothing) => {
                    let contents = order.snapshot_id.map(&open).transpose()?;
                    if let Some(capacity_bytes) = self.attempt(order, contents.as_ref())? {
                        return Ok(capacity_bytes);
                    }
                }
            }
        }
        Err(self.contended())
    }

    fn uncreatable(&self) -> impl FnOnce(io::Error) -> Status {
        failed(format!("cannot create {}", self.id))
    }

    /// Returns the capacity of a complete claim, if that is the one that was ordered.
    fn confirm(&self, record: &Record, terms: Terms, order: &Order<'_>) -> Result<i64, Status> {
        let bytes = record.capacity_bytes(terms).map_err(self.uncreatable())?;
        let ordered = order.terms();
        let is_ordered = (order.size.admits(terms.capacity_bytes) || order.size.admits(bytes))
            && (terms.has_quota, terms.mode, terms.snapshot)
                == (ordered.has_quota, ordered.mode, ordered.snapshot);
        if !is_ordered {
            return Err(Status::already_exists(format!(
                "{} exists, with other parameters or another size ({bytes} bytes)",
                self.id
            )));
        }
        // The earlier call may have ended before the terms were on every brick's disk.
        record.settle(terms).map_err(self.uncreatable())?;
        Ok(bytes)
    }

    /// Removes an abandoned attempt, or the record of a deleted claim. Only a copy from a snapshot leaves files.
    fn remove_leftovers(&self, parts: &Parts, order: &Order<'_>) -> Result<(), Status> {
        if order.snapshot_id.is_some() {
            return parts.remove().map_err(self.uncreatable());
        }
        match parts.remove_if_empty() {
            Err(why) if why.kind() == ErrorKind::DirectoryNotEmpty => Err(Status::already_exists(format!(
                "{} has the files of a claim that was not completed, or not deleted completely: move them away",
                self.id
            ))),
            removal => removal.map_err(self.uncreatable()),
        }
    }

    /// Returns the claim's capacity, or `None` if another call has begun first.
    fn attempt(&self, order: &Order<'_>, contents: Option<&Contents>) -> Result<Option<i64>, Status> {
        let terms = order.terms();
        let needed = contents.map_or(0, |contents| contents.capacity_bytes);
        if (1..needed).contains(&terms.capacity_bytes) {
            return Err(Status::out_of_range(format!(
                "the snapshot is of a claim of {needed} bytes: ask for as many"
            )));
        }
        self.check_volume(terms.capacity_bytes, needs_limit(terms))?;
        if let Some(outer) = self.enclosing_claim().map_err(self.uncreatable())? {
            return Err(Status::invalid_argument(format!(
                "{} would be inside the claim {outer}, and be deleted with it: give the StorageClass another `directory`",
                self.id
            )));
        }
        let Some(mut parts) = self.begin().map_err(self.uncreatable())? else { return Ok(None) };
        let failure = match fill(&mut parts, terms, contents) {
            Ok(()) if commit(&parts, terms).map_err(self.uncreatable())? => {
                return self.finish(&parts, order).map(Some);
            }
            Ok(()) => self.contended(),
            Err(why) if is_gone(&why) && !parts.record.is_current().unwrap_or(true) => self.contended(),
            Err(why) if why.kind() == ErrorKind::QuotaExceeded && contents.is_some() && needed == 0 => {
                Status::out_of_range(format!(
                    "the snapshot does not fit into {} bytes, or into a limit above {}: ask for more",
                    terms.capacity_bytes, self.id
                ))
            }
            Err(why) => self.uncreatable()(why),
        };
        // Only this call could have completed the attempt, and Kubernetes does not delete a claim that it has given up.
        parts.remove().map_err(self.uncreatable())?;
        Err(failure)
    }

    /// The name of a directory above this claim that is a claim itself.
    fn enclosing_claim(&self) -> io::Result<Option<&str>> {
        let above = self.id.names().split_last().map_or(&[][..], |(_, above)| above);
        let mut directory = self.root.clone();
        for name in above {
            if Record::find(&directory, name)?.is_some() {
                return Ok(Some(name));
            }
            let Some(child) = directory.child(name.as_bytes())? else { break };
            directory = child;
        }
        Ok(None)
    }

    fn begin(&self) -> io::Result<Option<Parts>> {
        let (name, above) = self.id.names().split_last().ok_or(ErrorKind::AlreadyExists)?;
        let parent = above.iter().try_fold(self.root.clone(), |directory, name| {
            let child = directory.child_or_new(name.as_bytes(), PARENT_MODE)?;
            directory.sync().map(|()| child)
        })?;
        let record = Record::begin(&parent, name)?;
        Ok(record.map(|record| Parts { parent, name: name.clone(), record, directory: None }))
    }

    /// A call that removes an abandoned attempt takes away the directory and then the outcome, after which the commit
    /// succeeds too. So the claim is looked up again.
    fn finish(&self, parts: &Parts, order: &Order<'_>) -> Result<i64, Status> {
        let current = parts.parent.child(parts.name.as_bytes()).map_err(self.uncreatable())?;
        if !current.zip(parts.directory.as_ref()).is_some_and(|(current, own)| current.is(own)) {
            return Err(self.contended());
        }
        let capacity_bytes = self.confirm(&parts.record, order.terms(), order)?;
        tracing::info!(bytes = capacity_bytes, "created {}", self.id);
        Ok(capacity_bytes)
    }
}
