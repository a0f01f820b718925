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

use cluster_engine::dlm::{self, ClientEvent, ClientRequest, LockResult, Mode};
use gfs2_fs::{LockKind, LockName};

use super::disk::{Content, Io, IoResult, Transaction};
use crate::rng::Rng;
use locks::Glock;

/// The number of the simulated disk block that stands for the statfs counters. Every journal replay changes
/// it.
const STATFS_BLOCK: u64 = 0;

/// A simulated mount's request to the simulation, or an observation that it reports for the invariant checks.
#[derive(Debug)]
pub enum Out {
    /// Sends a request to the lock manager.
    Request(ClientRequest),
    /// The simulated mount submits a request to the shared disk. The number identifies the request in its
    /// completion.
    Io(u64, Io),
    /// The mount asks to be polled again at this simulation time.
    Wake(u64),
    /// The simulated mount now believes that it holds this lock in this mode.
    Acquired(LockName, Mode),
    /// The mount received a valid lock value block, according to which the disk block with this number has
    /// these contents.
    Lvb(u64, Content),
    /// The simulated mount read this block number, which it had not changed itself, and found these contents.
    /// The simulation checks that they are current.
    Saw(u64, Content),
    /// A simulated file system operation has completed.
    Done,
    /// The mount has unmounted cleanly.
    Unmounted,
}

type Thread = Pin<Box<dyn Future<Output = ()>>>;

/// The state that all threads of a simulated GFS2 mount share.
#[derive(Debug)]
struct State {
    /// The simulation time in nanoseconds.
    now: u64,
    /// The current time on the clock of the simulated machine that runs this mount.
    clock_ns: u64,
    rng: Rng,
    blocks: u64,
    journals: u64,
    out: Vec<Out>,
    /// A simulated thread made progress, so all of the mount's threads must be polled again.
    is_busy: bool,
    spawned: Vec<ThreadKind>,

    has_joined: bool,
    lease_until_ns: u64,
    /// For each lock, its id at the lock manager and the mode that this node holds.
    locks: BTreeMap<LockName, (u64, Option<Mode>)>,
    names: BTreeMap<u64, LockName>,
    latest_lock: u64,
    completions: BTreeMap<u64, (LockResult, Option<dlm::Lksb>)>,
    /// The number of `NodeFailed` events received, each of which needs journal recovery.
    failures: u32,
    /// How many node failures this mount has completed journal recovery for.
    recovered: u32,

    held: BTreeMap<LockName, Glock>,
    wanted: BTreeMap<LockName, Mode>,

    cache: BTreeMap<u64, Content>,
    /// By block number, the contents that the simulated mount will store in the lock value block of that
    /// block's DLM lock.
    lvbs: BTreeMap<u64, Content>,
    /// The simulated mount's block changes that are not committed to its journal yet.
    changed: Transaction,
    /// Changes that are committed, or being committed, but not yet written to their home locations.
    committed: BTreeMap<u64, Content>,
    is_committing: bool,
    /// The number of this node's journal, or `None` while mounting.
    journal: Option<u64>,
    is_mounted: bool,
    io_results: BTreeMap<u64, IoResult>,
    latest_io: u64,
    latest_content: Content,
    /// The number of the simulated mount's threads that are still performing file system operations.
    operations: u32,
    /// An unmount was requested: the simulated worker threads finish, and the last one unmounts.
    should_unmount: bool,
    /// The simulated mount has begun to unmount, so it no longer uses any locks.
    is_unmounting: bool,
}

/// The kind of thread that a simulated mount is about to start.
#[derive(Debug)]
enum ThreadKind {
    Worker,
    Demoter,
}

/// One simulated GFS2 mount on one node, with its threads.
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

/// A simulated thread's handle to the state of its mount.
#[derive(Clone)]
struct Fs(Rc<RefCell<State>>);

impl Fs {
    /// Suspends a thread of the simulated mount until `until` returns a value.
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

    /// Submits a request to the simulated disk and waits for the result. A write first waits for a write
    /// lease.
    async fn io(&self, io: Io) -> IoResult {
        if io.writes() {
            self.wait(|state| (state.lease_until_ns > state.clock_ns).then_some(())).await;
        }
        let number = self.with(|state| {
            state.latest_io += 1;
            state.out.push(Out::Io(state.latest_io, io));
            state.latest_io
        });
        self.wait(|state| state.io_results.remove(&number)).await
    }
}

impl Mount {
    /// Creates a simulated mount, which starts mounting a disk with the given numbers of blocks and journals.
    pub fn new(number: u64, daemon: u64, blocks: u64, journals: u64, rng: Rng) -> Self {
        let state = State {
            now: 0,
            clock_ns: 0,
            rng,
            blocks,
            journals,
            out: vec![
                Out::Request(ClientRequest::Join("gfs2".to_owned())),
                Out::Request(ClientRequest::RequireRecovery),
            ],
            is_busy: false,
            spawned: Vec::new(),
            has_joined: false,
            lease_until_ns: 0,
            locks: BTreeMap::new(),
            names: BTreeMap::new(),
            latest_lock: 0,
            completions: BTreeMap::new(),
            failures: 0,
            recovered: 0,
            held: BTreeMap::new(),
            wanted: BTreeMap::new(),
            cache: BTreeMap::new(),
            lvbs: BTreeMap::new(),
            changed: Transaction::new(),
            committed: BTreeMap::new(),
            is_committing: false,
            journal: None,
            is_mounted: false,
            io_results: BTreeMap::new(),
            latest_io: 0,
            latest_content: number << 20,
            operations: 0,
            should_unmount: false,
            is_unmounting: false,
        };
        let fs = Fs(Rc::new(RefCell::new(state)));
        let threads: Vec<Thread> = vec![Box::pin(fs.clone().mount()), Box::pin(fs.clone().recover())];
        Self { number, daemon, threads, fs }
    }

    /// Records an event from the lock manager, for the simulated mount's threads to process.
    pub fn handle_event(&mut self, event: ClientEvent) {
        self.fs.with(|state| match event {
            ClientEvent::Joined { .. } => state.has_joined = true,
            ClientEvent::WriteLease(until_ns) => state.lease_until_ns = until_ns,
            ClientEvent::Completion { lock, result, state: is } => {
                state.completions.insert(lock, (result, is));
            }
            ClientEvent::Blocking { lock, mode } => {
                if let Some(name) = state.names.get(&lock) {
                    let wanted = state.wanted.entry(*name).or_insert(mode);
                    *wanted = mode.max(*wanted);
                }
            }
            ClientEvent::RecoveryStarted | ClientEvent::RecoveryDone { .. } => {}
            ClientEvent::NodeFailed => state.failures += 1,
            ClientEvent::PlockCompletion { .. } => unreachable!("the model mount uses no plocks"),
            ClientEvent::Refused(why) => panic!("the lock manager refuses a request: {why}"),
        });
    }

    /// Gives the simulated mount the result of its disk request with id `io`.
    pub fn complete_io(&mut self, io: u64, found: IoResult) {
        self.fs.with(|state| state.io_results.insert(io, found));
    }

    /// Asks the mount to finish its operations and unmount cleanly.
    pub fn request_unmount(&mut self) {
        self.fs.with(|state| state.should_unmount = true);
    }

    /// Whether the simulated mount's write lease is still valid at `clock_ns` on its machine's clock.
    pub fn may_write(&self, clock_ns: u64) -> bool {
        self.fs.0.borrow().lease_until_ns > clock_ns
    }

    /// The mode in which the simulated mount believes that it holds a lock, or `None` if it does not hold it.
    pub fn mode(&self, name: LockName) -> Option<Mode> {
        self.fs.0.borrow().locks.get(&name).and_then(|(_, mode)| *mode)
    }

    /// Polls all threads of the simulated mount until none can make progress, and returns their outputs.
    pub fn run(&mut self, now: u64, clock_ns: u64) -> Vec<Out> {
        self.fs.with(|state| (state.now, state.clock_ns) = (now, clock_ns));
        loop {
            let mut context = Context::from_waker(Waker::noop());
            self.threads.retain_mut(|thread| thread.as_mut().poll(&mut context).is_pending());
            let begun = self.fs.with(|state| std::mem::take(&mut state.spawned));
            let is_busy = self.fs.with(|state| std::mem::take(&mut state.is_busy));
            if begun.is_empty() && !is_busy {
                return self.fs.with(|state| std::mem::take(&mut state.out));
            }
            for thread in begun {
                let fs = self.fs.clone();
                self.threads.push(match thread {
                    ThreadKind::Worker => Box::pin(fs.work()),
                    ThreadKind::Demoter => Box::pin(fs.run_demoter()),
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
