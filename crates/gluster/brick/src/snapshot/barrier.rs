//! Holds all changes of a brick for a moment.

use std::hash::{Hash, Hasher};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

use gluster_format::fop::{Effect, Request};
use parking_lot::Mutex;
use uuid::Uuid;
use xxhash_rust::xxh64::Xxh64;

use super::SnapshotError;
use crate::incoming::{Incoming, ParkedCall};
use crate::leases::TICK;

/// More waiting requests end the hold, so that the snapshot fails instead of a write.
const WAITING_BYTES_MAX: usize = 256 << 20;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const DRAIN_POLL: Duration = Duration::from_micros(200);

#[derive(Debug)]
struct Hold {
    id: Uuid,
    /// Zero once changes pass again.
    time_left: Duration,
    waiting: Vec<(u64, ParkedCall)>,
    bytes: usize,
    /// The keys of the calls that are being let through.
    passing: Vec<u64>,
}

/// *Invariant:* a change counts as running before it reads `is_closed`, so a hold either sees it or stops it.
#[derive(Debug, Default)]
pub struct Barrier {
    is_closed: AtomicBool,
    running: AtomicUsize,
    hold: Mutex<Option<Hold>>,
}

/// A request's permission to run.
pub struct Passage<'a>(Option<&'a AtomicUsize>);

impl Drop for Passage<'_> {
    fn drop(&mut self) {
        self.0.inspect(|running| _ = running.fetch_sub(1, SeqCst));
    }
}

/// Covers only what a client sends alike to all bricks of a set.
fn key(request: &Request<'_>) -> u64 {
    let mut hasher = Xxh64::new(0);
    let offset = if let Request::Write(write) = request { write.offset } else { 0 };
    (request.procedure() as u32, offset).hash(&mut hasher);
    for reach in request.footprint().iter() {
        reach.inodes().for_each(|gfid| gfid.hash(&mut hasher));
        reach.names().for_each(|name| name.hash(&mut hasher));
    }
    hasher.finish()
}

fn connected(calls: impl IntoIterator<Item = (u64, ParkedCall)>) -> Vec<ParkedCall> {
    // A client that is gone has lost its locks, so its write could overwrite a newer one.
    calls.into_iter().map(|(_, call)| call).filter(|call| !call.client.is_disconnected()).collect()
}

impl Barrier {
    /// Returns `None` if the request now waits.
    pub fn enter(&self, incoming: &Incoming<'_>) -> Option<Passage<'_>> {
        if incoming.request.footprint().is_none_or(|reach| reach.effect != Effect::Changes) {
            return Some(Passage(None));
        }
        self.running.fetch_add(1, SeqCst);
        let passage = Passage(Some(&self.running));
        (!self.is_closed.load(SeqCst) || !self.park(incoming)).then_some(passage)
    }

    fn park(&self, incoming: &Incoming<'_>) -> bool {
        let mut hold = self.hold.lock();
        let key = key(incoming.request);
        let Some(hold) = hold.as_mut().filter(|it| !it.time_left.is_zero()) else { return false };
        if let Some(at) = hold.passing.iter().position(|passing| *passing == key) {
            hold.passing.swap_remove(at);
            return false;
        }
        let parked = incoming.parked();
        hold.bytes += size_of::<ParkedCall>() + parked.call.call.len();
        hold.waiting.push((key, parked));
        if hold.bytes > WAITING_BYTES_MAX {
            hold.time_left = Duration::ZERO;
        }
        true
    }

    /// Returns once no change runs. The hold must be released also if this fails.
    pub fn hold(&self, id: Uuid, limit: Duration) -> Result<(), SnapshotError> {
        let mut hold = self.hold.lock();
        if hold.is_some() {
            return Err(SnapshotError::Busy);
        }
        *hold = Some(Hold { id, time_left: limit, waiting: Vec::new(), bytes: 0, passing: Vec::new() });
        self.is_closed.store(true, SeqCst);
        drop(hold);
        self.drain()
    }

    fn drain(&self) -> Result<(), SnapshotError> {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while self.running.load(SeqCst) > 0 {
            if Instant::now() > deadline {
                return Err(SnapshotError::Stalled);
            }
            std::thread::sleep(DRAIN_POLL);
        }
        Ok(())
    }

    fn with_hold<T>(&self, id: Uuid, use_it: impl FnOnce(&mut Hold) -> T) -> Result<T, SnapshotError> {
        let mut hold = self.hold.lock();
        hold.as_mut()
            .filter(|it| it.id == id && !it.time_left.is_zero())
            .map(use_it)
            .ok_or(SnapshotError::NotHeld)
    }

    pub fn check_held(&self, id: Uuid) -> Result<(), SnapshotError> {
        self.with_hold(id, |_| ())
    }

    /// Has `execute` retry one waiting call for each of `keys`. Returns the keys of the calls that still wait.
    pub fn pass(
        &self,
        id: Uuid,
        mut keys: Vec<u64>,
        execute: impl FnOnce(Vec<ParkedCall>),
    ) -> Result<Vec<u64>, SnapshotError> {
        let calls = self.with_hold(id, |hold| {
            let mut is_named =
                |key: u64| keys.iter().position(|it| *it == key).map(|at| keys.swap_remove(at)).is_some();
            let calls: Vec<_> = hold.waiting.extract_if(.., |(key, _)| is_named(*key)).collect();
            hold.passing = calls.iter().map(|(key, _)| *key).collect();
            calls
        })?;
        execute(connected(calls));
        self.with_hold(id, |hold| hold.passing.clear())?;
        self.drain()?;
        self.with_hold(id, |hold| hold.waiting.iter().map(|(key, _)| *key).collect())
    }

    /// Ends the hold, and returns the calls to retry.
    pub fn release(&self, id: Uuid) -> (Result<(), SnapshotError>, Vec<ParkedCall>) {
        let mut outcome = Err(SnapshotError::NotHeld);
        let calls = self.end_if(|hold| {
            if hold.id == id && !hold.time_left.is_zero() {
                outcome = Ok(());
            }
            hold.id == id
        });
        (outcome, calls)
    }

    /// Counts one [`TICK`], and returns the calls to retry if the hold has run out.
    pub fn tick(&self) -> Vec<ParkedCall> {
        self.end_if(|hold| {
            hold.time_left = hold.time_left.saturating_sub(TICK);
            hold.time_left.is_zero()
        })
    }

    fn end_if(&self, is_over: impl FnOnce(&mut Hold) -> bool) -> Vec<ParkedCall> {
        let mut hold = self.hold.lock();
        let Some(ended) = hold.take_if(is_over) else { return Vec::new() };
        self.is_closed.store(false, SeqCst);
        connected(ended.waiting)
    }
}
