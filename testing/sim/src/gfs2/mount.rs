//! A model of one node's mount: what `gfs2-fs` and `gfs2-mount` do with locks, journals and blocks, on a
//! simulated clock.
//!
//! Its threads are futures that wait only for conditions on [`State`]. All of them are polled after every
//! event.

mod journal;
mod locks;
mod work;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Debug, Formatter};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use cluster_engine::dlm::{self, Answer, Mode, News, Order};
use gfs2_fs::{LockKind, LockName};

use super::disk::{Content, Found, Io, Transaction};
use crate::rng::Rng;
use locks::Holding;

/// The block with the statfs counters, which every journal replay changes.
const TOTALS: u64 = 0;

/// A request from a mount to the simulation, or an observation for the invariant checks.
#[derive(Debug)]
pub enum Out {
    /// Sends a request to the lock manager.
    Order(Order),
    /// Submits a disk request with this id.
    Io(u64, Io),
    /// Asks to be polled again at this simulation time.
    Wake(u64),
    /// The mount now relies on holding this lock in this mode.
    Has(LockName, Mode),
    /// A valid lock value block claims these contents for the block.
    Value(u64, Content),
    /// The mount read these contents from a block that has no local changes.
    Saw(u64, Content),
    /// A file system operation has completed.
    Done,
    /// The mount has unmounted cleanly.
    Left,
}

type Thread = Pin<Box<dyn Future<Output = ()>>>;

/// The state that all threads of a mount share.
#[derive(Debug)]
struct State {
    /// The simulation time in nanoseconds.
    now: u64,
    /// The time on the machine's own clock.
    clock_ns: u64,
    rng: Rng,
    blocks: u64,
    journals: u64,
    out: Vec<Out>,
    /// A thread made progress, so all must be polled again.
    is_busy: bool,
    begun: Vec<Begun>,

    has_joined: bool,
    permitted_until_ns: u64,
    /// For each lock, its id at the lock manager and the mode that this node holds.
    locks: BTreeMap<LockName, (u64, Option<Mode>)>,
    names: BTreeMap<u64, LockName>,
    latest_lock: u64,
    answers: BTreeMap<u64, (Answer, Option<dlm::State>)>,
    /// The number of `NodeFailed` events received, each of which needs journal recovery.
    gone: u32,
    /// How many of those failures have been recovered.
    recovered: u32,

    held: BTreeMap<LockName, Holding>,
    wanted: BTreeMap<LockName, Mode>,

    cache: BTreeMap<u64, Content>,
    /// The contents to store in each block's lock value block.
    values: BTreeMap<u64, Content>,
    /// Changes that are not committed to the journal yet.
    changed: Transaction,
    /// Changes that are committed, or being committed, but not yet written to their home locations.
    committed: BTreeMap<u64, Content>,
    is_committing: bool,
    /// The number of this node's journal, or `None` while mounting.
    journal: Option<u64>,
    is_mounted: bool,
    found: BTreeMap<u64, Found>,
    latest_io: u64,
    latest_content: Content,
    /// The number of worker threads that are still running.
    operations: u32,
    /// The workers are to finish, and the last one unmounts.
    ends: bool,
    /// The unmount has begun, so no locks are used any more.
    leaves: bool,
}

/// The kind of a thread that is to be spawned.
#[derive(Debug)]
enum Begun {
    Worker,
    Giver,
}

/// One mount of the file system on one node, with its threads.
pub struct Mount {
    /// A unique id, which is also the mount's client id at the lock manager.
    pub number: u64,
    /// The incarnation of the cluster daemon that the mount is connected to.
    pub daemon: u64,
    threads: Vec<Thread>,
    fs: Fs,
}

impl Debug for Mount {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mount").field("number", &self.number).field("state", &self.fs.0.borrow()).finish()
    }
}

/// A thread's handle to the mount's shared state.
#[derive(Clone)]
struct Fs(Rc<RefCell<State>>);

impl Fs {
    /// Suspends the thread until `until` returns a value.
    async fn wait<T>(&self, until: impl Fn(&mut State) -> Option<T>) -> T {
        poll_fn(|_| {
            let state = &mut *self.0.borrow_mut();
            until(state).map_or(Poll::Pending, |found| {
                state.is_busy = true;
                Poll::Ready(found)
            })
        })
        .await
    }

    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.0.borrow_mut())
    }

    async fn sleep(&self, ns: u64) {
        let until = self.with(|state| {
            state.out.push(Out::Wake(state.now + ns));
            state.now + ns
        });
        self.wait(|state| (state.now >= until).then_some(())).await;
    }

    /// Performs a disk request. A write first waits for a write lease.
    async fn io(&self, io: Io) -> Found {
        if io.writes() {
            self.wait(|state| (state.permitted_until_ns > state.clock_ns).then_some(())).await;
        }
        let number = self.with(|state| {
            state.latest_io += 1;
            state.out.push(Out::Io(state.latest_io, io));
            state.latest_io
        });
        self.wait(|state| state.found.remove(&number)).await
    }
}

impl Mount {
    /// Starts mounting a disk with the given numbers of blocks and journals.
    pub fn new(number: u64, daemon: u64, blocks: u64, journals: u64, rng: Rng) -> Self {
        let state = State {
            now: 0,
            clock_ns: 0,
            rng,
            blocks,
            journals,
            out: vec![Out::Order(Order::Join("gfs2".to_owned())), Out::Order(Order::Guard)],
            is_busy: false,
            begun: Vec::new(),
            has_joined: false,
            permitted_until_ns: 0,
            locks: BTreeMap::new(),
            names: BTreeMap::new(),
            latest_lock: 0,
            answers: BTreeMap::new(),
            gone: 0,
            recovered: 0,
            held: BTreeMap::new(),
            wanted: BTreeMap::new(),
            cache: BTreeMap::new(),
            values: BTreeMap::new(),
            changed: Transaction::new(),
            committed: BTreeMap::new(),
            is_committing: false,
            journal: None,
            is_mounted: false,
            found: BTreeMap::new(),
            latest_io: 0,
            latest_content: number << 20,
            operations: 0,
            ends: false,
            leaves: false,
        };
        let fs = Fs(Rc::new(RefCell::new(state)));
        let threads: Vec<Thread> = vec![Box::pin(fs.clone().open()), Box::pin(fs.clone().recover())];
        Self { number, daemon, threads, fs }
    }

    /// Records an event from the lock manager for the mount's threads.
    pub fn hear(&mut self, news: News) {
        self.fs.with(|state| match news {
            News::Joined { .. } => state.has_joined = true,
            News::Permit(until_ns) => state.permitted_until_ns = until_ns,
            News::Done { lock, answer, state: is } => drop(state.answers.insert(lock, (answer, is))),
            News::Blocking { lock, mode } => {
                if let Some(name) = state.names.get(&lock) {
                    let wanted = state.wanted.entry(*name).or_insert(mode);
                    *wanted = mode.max(*wanted);
                }
            }
            News::Gone => state.gone += 1,
            News::Range { .. } => unreachable!("the model mount uses no plocks"),
            News::Refused(why) => panic!("the lock manager refuses a request: {why}"),
        });
    }

    /// Records the result of the disk request with id `io`.
    pub fn found(&mut self, io: u64, found: Found) {
        self.fs.with(|state| state.found.insert(io, found));
    }

    /// Asks the mount to finish its operations and unmount cleanly.
    pub fn end(&mut self) {
        self.fs.with(|state| state.ends = true);
    }

    /// Whether the mount's write lease is still valid at `clock_ns`.
    pub fn may_write(&self, clock_ns: u64) -> bool {
        self.fs.0.borrow().permitted_until_ns > clock_ns
    }

    /// The mode in which the mount relies on a lock, if any.
    pub fn mode(&self, name: LockName) -> Option<Mode> {
        self.fs.0.borrow().locks.get(&name).and_then(|(_, mode)| *mode)
    }

    /// Polls all threads until none can make progress, and returns their outputs.
    pub fn run(&mut self, now: u64, clock_ns: u64) -> Vec<Out> {
        self.fs.with(|state| (state.now, state.clock_ns) = (now, clock_ns));
        loop {
            let mut context = Context::from_waker(Waker::noop());
            self.threads.retain_mut(|thread| thread.as_mut().poll(&mut context).is_pending());
            let begun = self.fs.with(|state| std::mem::take(&mut state.begun));
            let is_busy = self.fs.with(|state| std::mem::take(&mut state.is_busy));
            if begun.is_empty() && !is_busy {
                return self.fs.with(|state| std::mem::take(&mut state.out));
            }
            for thread in begun {
                let fs = self.fs.clone();
                self.threads.push(match thread {
                    Begun::Worker => Box::pin(fs.work()),
                    Begun::Giver => Box::pin(fs.give_way()),
                });
            }
        }
    }
}

/// The inode lock that protects a block.
fn lock_of(block: u64) -> LockName {
    LockName { kind: LockKind::Inode, number: block }
}

/// The block that a lock protects, if it is an inode lock.
fn block_of(name: LockName) -> Option<u64> {
    (name.kind == LockKind::Inode).then_some(name.number)
}
