//! The cluster's lock manager, as a mount uses it.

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

/// Between two looks for a lock manager that is to run.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// No lock here has one.
const NO_VALUE: Value = [0; VALUE_BYTES];

/// Why there is none.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("its lock table `{0}` is not CLUSTER:NAME; tunegfs2(8) changes it")]
    Table(String),
    #[error(
        "it was made for a cluster, whose daemon does not run on this node: `-o lockproto=lock_nolock` mounts it as long as no other node has it mounted"
    )]
    NoCluster,
    #[error("it belongs to the cluster `{theirs}`, and this is `{ours}`")]
    OtherCluster { theirs: String, ours: String },
    #[error("the cluster's lock manager does not run on this node: `ocf:pacemaker:controld` starts it")]
    NotRunning,
    #[error("the cluster has no majority on this node")]
    NoMajority,
    #[error("other nodes of the cluster have it mounted: with lock_nolock it would be damaged")]
    MountedByOthers,
    #[error("the cluster's lock manager: {0}")]
    Talk(#[from] control::ControlError),
    #[error("the cluster's lock manager has no use for it")]
    Refused,
}

/// A disk that is written to only as long as nobody can have this node's locks.
pub struct Permitted {
    /// The disk.
    pub device: Box<dyn Device>,
    /// Says how long that is.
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

/// What the lock manager wants of the file system.
pub enum Told {
    /// Another node wants a lock.
    Wanted(LockName, LockMode),
    /// One that was ordered is this node's.
    Granted(LockName),
    /// A node is gone.
    Gone,
    /// The others have gone on without this node.
    Lost,
}

/// The lock manager. Where the cluster is to start it, as after a boot, it is waited for.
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

/// Whether a resource of the cluster is the lock manager, as far as that is known.
fn is_to_run() -> bool {
    let asked = Client::connect(&cluster_conf::resources_socket(), CONNECT_TIMEOUT)
        .and_then(|mut resources| resources.call(&resources::Request::Status));
    match asked {
        Ok(resources::Reply::Status(status)) if !status.cib.is_empty() => Element::parse(&status.cib)
            .is_ok_and(|cib| meaning(&cib).configuration.primitives.iter().any(Primitive::is_lock_manager)),
        // The cluster is just forming: a new coordinator has no CIB until it has heard all members.
        Ok(_) => true,
        Err(_) => false,
    }
}

/// See the module.
pub struct Cluster {
    /// Among the nodes that have it mounted, from 1 on.
    slot: u16,
    to: Mutex<UnixStream>,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The lock manager's number of each lock, and what this node has of it.
    locks: FxHashMap<LockName, (u64, Option<Mode>)>,
    names: FxHashMap<u64, LockName>,
    latest: u64,
    /// What has become of orders.
    answers: FxHashMap<u64, Answer>,
    /// Locks that nobody waits for.
    ordered: FxHashSet<u64>,
    of_programs: OfPrograms,
    /// Nodes that are gone have left something to be put in order: nobody gets a lock before.
    to_recover: u32,
    /// This node may write until then (`CLOCK_BOOTTIME`).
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
    /// This thread puts in order what the others wait for.
    static RECOVERS: Cell<bool> = const { Cell::new(false) };
}

/// Does something that others wait for when a node is gone.
pub fn recovering<T>(act: impl FnOnce() -> T) -> T {
    RECOVERS.set(true);
    let done = act();
    RECOVERS.set(false);
    done
}

impl Cluster {
    /// Whether the cluster permits this node to write now.
    pub fn may_write(&self) -> bool {
        let state = self.state();
        !state.is_lost && state.has_permit()
    }

    /// Uses the lockspace of a file system with this lock table, as soon as this node is one of its members. `waits` is told until when before it
    /// waits for a majority or for what the cluster is to start, which can take for ever; none: it does not.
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
            waits.ok_or(Failure::NoMajority)?("until the cluster has a majority on this node");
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
                // It looks after all journals as soon as it has joined.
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

    /// Sees to it that no other node of the cluster mounts a file system with this lock table until this process ends. Where this node is in no such
    /// cluster, or has no majority, it can do nothing.
    pub fn exclude_others(table: &str) -> Result<(), Failure> {
        let Ok((cluster, _)) = Self::join(table, None) else { return Ok(()) };
        // It has a journal of its own to put in order, which is nobody else's affair.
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
            // Whoever did what is told has ended if nobody listens.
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
                    tracing::error!(why, "the cluster's lock manager");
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

    /// Waits until this node may write.
    fn await_permit(&self) -> io::Result<()> {
        let is_late = |state: &mut State| !state.is_lost && !state.has_permit();
        let waited = self.changed.wait_while(self.state(), is_late).unwrap_or_else(PoisonError::into_inner);
        if waited.is_lost {
            Err(io::Error::other("the other nodes have gone on without this one"))
        } else {
            Ok(())
        }
    }

    fn say(&self, order: &Order) -> Result<(), Errno> {
        let mut to = self.to.lock().unwrap_or_else(PoisonError::into_inner);
        frame::send(&mut *to, "order", None, order).map_err(|_| Errno::SHUTDOWN)
    }

    /// Does what the lock manager wants, until it or the file system has ended.
    pub fn serve(&self, fs: &FileSystem, nameless: &Nameless, to_do: &Receiver<Told>) {
        std::thread::scope(|scope| {
            for told in to_do {
                match told {
                    Told::Wanted(name, mode) => fs.want(name, mode),
                    Told::Granted(name) => {
                        fs.granted(name);
                        nameless.is_unknown(name.number);
                    }
                    // Another node may be at it, and want something of this one meanwhile.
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
        // If that fails, it has withdrawn.
        let _ = recovering(|| fs.recover_others());
        self.state().to_recover -= 1;
        self.changed.notify_all();
    }

    /// Ends it. `in_order`: the others need not look after anything.
    pub fn leave(&self, in_order: bool) {
        if in_order {
            // One that is gone already has told the others.
            let _ = self.say(&Order::Unguard);
        }
        // Nothing is written from now on.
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

    /// Gives a new lock its number.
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
        RECOVERS.get() || self.state().is_in_order()
    }

    fn await_order(&self) {
        if !RECOVERS.get() {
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
            // It may have been a lost node's, and whoever puts in order what that has left may need it.
            self.change(name, before, Flags::default())?;
            return Ok(false);
        }
        Ok(is_done)
    }
}

impl Cluster {
    /// Gives an order for a lock and waits for what comes of it.
    fn carry_out(&self, lock: u64, order: &Order) -> Result<Answer, Errno> {
        self.say(order)?;
        self.answer(lock)
    }

    /// Waits for what comes of a lock's order.
    fn answer(&self, lock: u64) -> Result<Answer, Errno> {
        let waiting = |state: &mut State| !state.is_lost && !state.answers.contains_key(&lock);
        let waited = self.changed.wait_while(self.state(), waiting);
        waited.unwrap_or_else(PoisonError::into_inner).answers.remove(&lock).ok_or(Errno::SHUTDOWN)
    }

    /// Orders another mode for a lock, or none, and waits for what comes of it. False: it is as it was.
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
