//! The mount's client of the cluster's lock manager (DLM), in the role of the kernel's `lock_dlm`.

mod of_programs;

use std::cell::Cell;
use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use block::Device;
use cluster_cib::{Element, meaning};
use cluster_engine::admin;
use cluster_engine::dlm::{Answer, Flags, Mode, News, Order, VALUE_BYTES, Value};
use cluster_resources::{Primitive, admin as resources};
use control::{Client, frame};
use gfs2_fs::{FileSystem, LockKind, LockMode, LockName, Locks};
use rustc_hash::{FxHashMap, FxHashSet};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

use crate::nameless::Nameless;
use of_programs::OfPrograms;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between attempts to connect to a lock manager that the cluster is about to start.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// An empty lock value block. GFS2 locks here do not use LVBs.
const NO_VALUE: Value = [0; VALUE_BYTES];

/// The reason why the mount cannot join its lockspace.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("the lock table `{0}` is not CLUSTER:NAME; change it with `tunegfs2 -o locktable=CLUSTER:NAME`")]
    Table(String),
    #[error(
        "the file system was made for a cluster, but the cluster daemon is not running on this node; start it or, if no other node has the file system mounted, use `-o lockproto=lock_nolock`"
    )]
    NoCluster,
    #[error("the file system belongs to the cluster `{theirs}`, but this node is in `{ours}`")]
    OtherCluster { theirs: String, ours: String },
    #[error("the cluster's lock manager is not running on this node; start it with an `ocf:pacemaker:controld` resource")]
    NotRunning,
    #[error("the cluster has no quorum on this node")]
    NoMajority,
    #[error("other nodes have the file system mounted; mounting it with lock_nolock would corrupt it")]
    MountedByOthers,
    #[error("cannot communicate with the cluster's lock manager: {0}")]
    Talk(#[from] control::ControlError),
    #[error("the cluster's lock manager refused to join the lockspace")]
    Refused,
}

/// A device whose writes and discards block while this node has no valid write lease, so that it cannot write
/// after other nodes have taken over its locks.
pub struct Permitted {
    pub device: Box<dyn Device>,
    /// The lock manager connection that supplies the write lease.
    pub cluster: Arc<Cluster>,
}

impl Device for Permitted {
    fn size_bytes(&self) -> u64 {
        self.device.size_bytes()
    }

    fn measure(&self) -> io::Result<u64> {
        self.device.measure()
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.device.read_at(into, offset)
    }

    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.cluster.await_permit()?;
        self.device.write_at(from, offset)
    }

    fn flush(&self) -> io::Result<()> {
        self.device.flush()
    }

    fn discard(&self, offset: u64, len: u64) -> io::Result<()> {
        self.cluster.await_permit()?;
        self.device.discard(offset, len)
    }

    fn will_read(&self, offset: u64, len: u64) {
        self.device.will_read(offset, len);
    }
}

/// An event from the lock manager that the file system must handle.
pub enum Told {
    /// A blocking callback (BAST): another node needs this glock in the given mode.
    Wanted(LockName, LockMode),
    /// An asynchronous exclusive request for this glock was granted.
    Granted(LockName),
    /// Another node has failed, and its journal must be recovered.
    Gone,
    /// The connection to the lock manager ended, so this node's locks are no longer valid.
    Lost,
}

/// Connects to the local lock manager. If the cluster is configured to start it, as after a boot, and `waits`
/// is given, reports the wait through `waits` and retries indefinitely.
fn manager(waits: Option<&dyn Fn(&str)>) -> Result<Client, Failure> {
    let mut is_told = false;
    loop {
        if let Ok(client) = Client::connect(&cluster_conf::programs_socket(), CONNECT_TIMEOUT) {
            return Ok(client);
        }
        let waits = waits.filter(|_| is_to_run()).ok_or(Failure::NotRunning)?;
        if !std::mem::replace(&mut is_told, true) {
            waits("until the cluster has started its lock manager on this node");
        }
        std::thread::sleep(LOOK_INTERVAL);
    }
}

/// Returns whether the cluster's configuration has a lock manager resource, or may turn out to have one.
fn is_to_run() -> bool {
    let asked = Client::connect(&cluster_conf::resources_socket(), CONNECT_TIMEOUT)
        .and_then(|mut resources| resources.call(&resources::Request::Status));
    match asked {
        Ok(resources::Reply::Status(status)) if !status.cib.is_empty() => Element::parse(&status.cib)
            .is_ok_and(|cib| meaning(&cib).configuration.primitives.iter().any(Primitive::is_lock_manager)),
        // The cluster is still forming: a new coordinator has no CIB until all members have reported.
        Ok(_) => true,
        Err(_) => false,
    }
}

/// A connection to the local lock manager, joined to one file system's lockspace.
///
/// Callers block until the lock manager completes their requests. A reader thread receives completions, write
/// leases and events, and `serve` applies the events to the file system. After a node failure, no inode or
/// resource group glock is granted until the journals are recovered. Once the connection ends, all requests
/// and writes fail.
pub struct Cluster {
    /// This node's slot in the lockspace, starting at 1. It determines the journal ID.
    slot: u16,
    to: Mutex<UnixStream>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The lock ID and granted mode of each glock.
    locks: FxHashMap<LockName, (u64, Option<Mode>)>,
    names: FxHashMap<u64, LockName>,
    latest: u64,
    /// Completed requests by lock ID, until the waiting thread collects them.
    answers: FxHashMap<u64, Answer>,
    /// The lock IDs of outstanding asynchronous requests.
    ordered: FxHashSet<u64>,
    of_programs: OfPrograms,
    /// Number of node failures whose recovery is unfinished. New glocks are withheld while it is nonzero.
    to_recover: u32,
    /// The expiry of this node's write lease, on `CLOCK_BOOTTIME`.
    permitted_until_ns: u64,
    is_lost: bool,
}

impl State {
    fn has_permit(&self) -> bool {
        let now = clock_gettime(ClockId::Boottime);
        self.permitted_until_ns > now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
    }
}

thread_local! {
    /// This thread takes part in recovery, so it does not wait for recovery to finish.
    static IS_RECOVERY_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Runs `act` as a recovery thread, which may acquire glocks while a node failure is being recovered.
pub fn recovering<T>(act: impl FnOnce() -> T) -> T {
    IS_RECOVERY_THREAD.set(true);
    let done = act();
    IS_RECOVERY_THREAD.set(false);
    done
}

impl Cluster {
    /// Returns whether this node is connected and has a valid write lease.
    pub fn may_write(&self) -> bool {
        let state = self.state();
        !state.is_lost && state.has_permit()
    }

    /// Joins the lockspace of the lock table `CLUSTER:NAME`, and returns the client and its event channel. If
    /// there is no quorum or no lock manager yet, fails unless `waits` is given; then it reports the reason
    /// through `waits` and blocks indefinitely.
    pub fn join(table: &str, waits: Option<&dyn Fn(&str)>) -> Result<(Arc<Self>, Receiver<Told>), Failure> {
        let (theirs, name) = table.split_once(':').ok_or_else(|| Failure::Table(table.to_owned()))?;
        let mut daemon =
            Client::connect(&cluster_conf::socket(), CONNECT_TIMEOUT).map_err(|_| Failure::NoCluster)?;
        let admin::Reply::Status(status) = daemon.call(&admin::Request::Status)? else {
            return Err(Failure::NoCluster);
        };
        if status.cluster != theirs {
            return Err(Failure::OtherCluster { theirs: theirs.to_owned(), ours: status.cluster });
        }
        if status.permit_ms.is_none() {
            waits.ok_or(Failure::NoMajority)?("until the cluster has quorum on this node");
        }
        let mut to = manager(waits)?.into_stream();
        let mut from = BufReader::new(to.try_clone().map_err(|_| Failure::NotRunning)?);
        frame::send(&mut to, "order", None, &Order::Join(name.to_owned()))?;
        frame::send(&mut to, "order", None, &Order::Guard)?;
        let mut state = State::default();
        let slot = loop {
            match frame::decode("news", &frame::receive(&mut from, "news", None)?)? {
                News::Joined { slot } => break slot,
                News::Permit(until_ns) => state.permitted_until_ns = until_ns,
                // Mounting recovers all unused journals anyway.
                News::Gone => {}
                _ => return Err(Failure::Refused),
            }
        };
        let cluster =
            Arc::new(Self { slot, to: Mutex::new(to), state: Mutex::new(state), changed: Condvar::new() });
        let (told, to_do) = channel();
        let listener = Arc::clone(&cluster);
        std::thread::spawn(move || listener.hear(from, &told));
        Ok((cluster, to_do))
    }

    /// Takes the live lock exclusively for a `lock_nolock` mount, which keeps other nodes from mounting until
    /// this process exits. Does nothing if this node cannot join the lockspace.
    pub fn exclude_others(table: &str) -> Result<(), Failure> {
        let Ok((cluster, _)) = Self::join(table, None) else { return Ok(()) };
        // Other nodes need not recover this mount if it fails: it replays its own journal.
        let is_alone = cluster
            .say(&Order::Unguard)
            .and_then(|()| cluster.set(LockName::LIVE, Some(LockMode::Exclusive), false));
        if is_alone == Ok(false) { Err(Failure::MountedByOthers) } else { Ok(()) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hear(&self, mut from: BufReader<UnixStream>, told: &Sender<Told>) {
        while let Ok(bytes) = frame::receive(&mut from, "news", None) {
            let Ok(news) = frame::decode::<News>("news", &bytes) else { break };
            let mut state = self.state();
            // Sending an event fails only if the mount is ending, so errors are ignored.
            match news {
                News::Joined { .. } => {}
                News::Done { lock, answer, .. } if state.ordered.remove(&lock) => {
                    if let Some(name) = state.names.get(&lock).copied().filter(|_| answer == Answer::Granted)
                    {
                        state.locks.insert(name, (lock, Some(Mode::Ex)));
                        let _ = told.send(Told::Granted(name));
                    }
                }
                News::Done { lock, answer, .. } => {
                    state.answers.insert(lock, answer);
                }
                News::Range { number, answer } => state.of_programs.answered(number, answer),
                News::Blocking { lock, mode } => {
                    let mode = if mode <= Mode::Pr && mode != Mode::Cw {
                        LockMode::Shared
                    } else {
                        LockMode::Exclusive
                    };
                    let name = state.names.get(&lock).copied();
                    let _ = name.map(|name| told.send(Told::Wanted(name, mode)));
                }
                News::Permit(until_ns) => state.permitted_until_ns = until_ns,
                News::Gone => {
                    state.to_recover += 1;
                    let _ = told.send(Told::Gone);
                }
                News::Refused(why) => {
                    tracing::error!(why, "the cluster's lock manager disconnected this mount; unmount it and mount it again");
                    break;
                }
            }
            drop(state);
            self.changed.notify_all();
        }
        self.state().is_lost = true;
        self.changed.notify_all();
        let _ = told.send(Told::Lost);
    }

    /// Blocks until this node has a valid write lease, or fails if it was evicted.
    fn await_permit(&self) -> io::Result<()> {
        let is_late = |state: &mut State| !state.is_lost && !state.has_permit();
        let waited = self.changed.wait_while(self.state(), is_late).unwrap_or_else(PoisonError::into_inner);
        if waited.is_lost {
            Err(io::Error::other("this node was evicted from the cluster and has lost its locks"))
        } else {
            Ok(())
        }
    }

    fn say(&self, order: &Order) -> Result<(), Errno> {
        let mut to = self.to.lock().unwrap_or_else(PoisonError::into_inner);
        frame::send(&mut *to, "order", None, order).map_err(|_| Errno::SHUTDOWN)
    }

    /// Applies the lock manager's events to the file system, until the connection ends.
    pub fn serve(&self, fs: &FileSystem, nameless: &Nameless, to_do: &Receiver<Told>) {
        std::thread::scope(|scope| {
            for told in to_do {
                match told {
                    Told::Wanted(name, mode) => fs.want(name, mode),
                    Told::Granted(name) => {
                        fs.granted(name);
                        nameless.is_unknown(name.number);
                    }
                    // Recover in another thread: a node that is already recovering may need this one to
                    // demote glocks.
                    Told::Gone => drop(scope.spawn(|| {
                        self.recover(fs);
                        nameless.sweep();
                    })),
                    Told::Lost => return fs.lost(),
                }
            }
        });
    }

    fn recover(&self, fs: &FileSystem) {
        // On failure, the file system has withdrawn and logged the reason.
        let _ = recovering(|| fs.recover_others());
        self.state().to_recover -= 1;
        self.changed.notify_all();
    }

    /// Leaves the lockspace and blocks all further writes. Unless `is_clean` is set, the other nodes recover
    /// this node's journal.
    pub fn leave(&self, in_order: bool) {
        if in_order {
            // If sending fails, the lock manager is gone, and the other nodes recover this one anyway.
            let _ = self.say(&Order::Unguard);
        }
        // This also makes all further writes fail.
        self.state().is_lost = true;
        self.changed.notify_all();
        let to = self.to.lock().unwrap_or_else(PoisonError::into_inner);
        let _ = to.shutdown(std::net::Shutdown::Both);
    }
}

impl State {
    fn is_in_order(&self) -> bool {
        self.is_lost || self.to_recover == 0
    }

    /// Assigns a lock ID to the glock `name` and registers it as not yet granted.
    fn number(&mut self, name: LockName) -> u64 {
        self.latest += 1;
        self.locks.insert(name, (self.latest, None));
        self.names.insert(self.latest, name);
        self.latest
    }
}

impl Locks for Cluster {
    fn journal(&self) -> u32 {
        u32::from(self.slot).saturating_sub(1)
    }

    fn order(&self, name: LockName) -> Result<(), Errno> {
        let mut state = self.state();
        let lock = state.number(name);
        state.ordered.insert(lock);
        drop(state);
        let (name, flags) = (name.to_bytes(), Flags::default());
        self.say(&Order::Lock { lock, name, mode: Mode::Ex, flags, wants_notice: true })
    }

    fn is_in_order(&self) -> bool {
        IS_RECOVERY_THREAD.get() || self.state().is_in_order()
    }

    fn await_order(&self) {
        if !IS_RECOVERY_THREAD.get() {
            drop(self.changed.wait_while(self.state(), |state| !state.is_in_order()));
        }
    }

    fn set(&self, name: LockName, mode: Option<LockMode>, waits: bool) -> Result<bool, Errno> {
        let before = self.state().locks.get(&name).and_then(|(_, mode)| *mode);
        let wanted = mode.map(|mode| if mode == LockMode::Shared { Mode::Pr } else { Mode::Ex });
        let flags = if waits { Flags::default() } else { Flags::NO_QUEUE };
        let is_done = self.change(name, wanted, flags)?;
        let needs_order = wanted > before && !matches!(name.kind, LockKind::NonDisk | LockKind::Journal);
        if is_done && needs_order && !self.is_in_order() {
            // A failed node may have held the glock, and recovery may need it, so give it back.
            self.change(name, before, Flags::default())?;
            return Ok(false);
        }
        Ok(is_done)
    }
}

impl Cluster {
    /// Sends a request for the lock with ID `lock` and waits for its completion.
    fn carry_out(&self, lock: u64, order: &Order) -> Result<Answer, Errno> {
        self.say(order)?;
        self.answer(lock)
    }

    /// Waits for the completion of the request for lock ID `lock`. Fails with ESHUTDOWN if the connection
    /// ends.
    fn answer(&self, lock: u64) -> Result<Answer, Errno> {
        let waiting = |state: &mut State| !state.is_lost && !state.answers.contains_key(&lock);
        let waited = self.changed.wait_while(self.state(), waiting);
        waited.unwrap_or_else(PoisonError::into_inner).answers.remove(&lock).ok_or(Errno::SHUTDOWN)
    }

    /// Acquires, converts or releases a glock and waits for the result. Returns false if the mode is
    /// unchanged because of a conflict.
    fn change(&self, name: LockName, wanted: Option<Mode>, flags: Flags) -> Result<bool, Errno> {
        let mut state = self.state();
        let known = state.locks.get(&name).map(|(lock, _)| *lock);
        let (lock, order) = match (known, wanted) {
            (None, None) => return Ok(true),
            (Some(lock), None) => (lock, Order::Unlock { lock, flags, value: NO_VALUE }),
            (Some(lock), Some(mode)) => (lock, Order::Convert { lock, mode, flags, value: NO_VALUE }),
            (None, Some(mode)) => {
                let lock = state.number(name);
                (lock, Order::Lock { lock, name: name.to_bytes(), mode, flags, wants_notice: true })
            }
        };
        drop(state);
        let answer = self.carry_out(lock, &order)?;
        let mut state = self.state();
        if answer == Answer::Unlocked || known.is_none() && answer != Answer::Granted {
            state.locks.remove(&name);
            state.names.remove(&lock);
        }
        match answer {
            Answer::Granted => {
                state.locks.insert(name, (lock, wanted));
                Ok(true)
            }
            Answer::Unlocked => Ok(true),
            Answer::Busy | Answer::Deadlock => Ok(false),
            _ => Err(Errno::IO),
        }
    }
}
