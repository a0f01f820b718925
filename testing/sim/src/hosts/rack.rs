//! The hardware, which the tasks of all machines share.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cluster_format::LEASE_BYTES;
use cluster_model::{Call, Outcome};
use cluster_node::Daemon;
use cluster_node::host::{LockClientHandler, Socket};
use cluster_sbd::Health;
use threads::mpsc::{Receiver, channel};
use threads::simulation::{Process, now_ns, spawn_in};

use super::disks::DiskFault;
use super::layout::address;
use super::wires::Wires;
use crate::rng::Rng;
use crate::shared::Shared;

/// The resource agents of all machines.
pub trait Agents: Send + Sync {
    /// Runs in a task that ends with the machine, not with the daemon.
    fn run(&self, rack: &Arc<Rack>, at: usize, call: &Call) -> Outcome;
}

/// The agents of a cluster without resources.
pub struct NoAgents;

impl Agents for NoAgents {
    fn run(&self, _: &Arc<Rack>, _: usize, call: &Call) -> Outcome {
        unreachable!("{} is not configured", call.resource)
    }
}

/// What a task needs the world to do before any other task runs.
pub enum Notice {
    /// `by` is `None` for the machine's own watchdog.
    Fenced {
        at: usize,
        by: Option<usize>,
        boots_after: Option<u64>,
    },
    Executes {
        at: usize,
        record: Vec<u8>,
    },
    Exits {
        at: usize,
    },
    Fault(String),
}

#[derive(Clone, Copy, Debug)]
pub struct PowerSwitch {
    pub delay_ns: (u64, u64),
    pub failure_percent: u64,
}

#[derive(Default)]
pub struct Machine {
    pub clock_permille: u64,
    pub paused_until: u64,
    pub disk_fault: Option<DiskFault>,
    /// The virtual time until which DRBD may write, or `None` if it needs no lease.
    pub drbd_lease_ns: Option<u64>,
    pub(super) files: BTreeMap<PathBuf, Vec<u8>>,
    /// The process of everything but the daemon. `None` while the machine is off.
    pub(super) system: Option<Process>,
    pub(super) process: Option<Process>,
    /// Rises whenever a daemon starts or ends.
    pub(super) run: u64,
    pub(super) daemon: Option<Arc<Daemon>>,
    pub(super) lock_clients: Option<Arc<LockClientHandler>>,
    /// For each running agent, the `run` of the daemon that has started it.
    pub(super) agents: Vec<u64>,
    pub(super) sbd: Option<Health>,
}

impl Machine {
    /// The virtual time at which the machine's clock shows `local_ns`.
    pub fn world_time_of(&self, local_ns: u64) -> u64 {
        (local_ns * 1000).div_ceil(self.clock_permille)
    }

    pub(super) fn boottime(&self) -> Duration {
        Duration::from_nanos(now_ns() * self.clock_permille / 1000)
    }
}

pub struct Rack {
    pub power_switch: Shared<PowerSwitch>,
    /// The longest of the quorum disk's rare stalls.
    pub quorum_disk_stall_ns: Shared<u64>,
    pub(super) quorum_disk: Shared<[u8; LEASE_BYTES]>,
    pub(super) wires: Shared<Wires>,
    pub(super) agents: Arc<dyn Agents>,
    pub(super) machines: Vec<Shared<Machine>>,
    /// The process of what belongs to no machine.
    pub(super) outside: Process,
    pub(super) notices: Shared<Vec<Notice>>,
    pub(super) rng: Shared<Rng>,
    pub(super) watchdog_timeout: Option<Duration>,
    /// Each running fence agent has a reference.
    pub(super) fence_agents: Arc<()>,
}

/// The receiver fails if `process` is killed first.
fn start<T: 'static>(process: Process, name: &str, work: impl FnOnce() -> T + 'static) -> Receiver<T> {
    let (done, result) = channel();
    spawn_in(process, name, move || drop(done.send(work())));
    result
}

impl Rack {
    pub fn machine<T>(&self, at: usize, act: impl FnOnce(&mut Machine) -> T) -> T {
        self.machines[at].with(act)
    }

    pub fn machine_count(&self) -> usize {
        self.machines.len()
    }

    pub fn is_on(&self, at: usize) -> bool {
        self.machine(at, |machine| machine.system.is_some())
    }

    pub fn is_fencing(&self) -> bool {
        Arc::strong_count(&self.fence_agents) > 1
    }

    pub fn draw(&self, low: u64, high: u64) -> u64 {
        self.rng.with(|rng| rng.within(low, high))
    }

    pub fn write_file(&self, at: usize, path: impl AsRef<Path>, contents: &[u8]) {
        self.machine(at, |machine| machine.files.insert(path.as_ref().to_owned(), contents.to_vec()));
    }

    /// Ends the run because an invariant is violated.
    pub fn fail(&self, why: String) {
        self.notify(Notice::Fault(why));
    }

    pub(super) fn notify(&self, notice: Notice) {
        self.notices.with(|notices| notices.push(notice));
    }

    /// Starts a thread in the machine's cluster daemon, as a request on a control socket does. Returns false if there is none.
    pub fn spawn_in_daemon(&self, at: usize, work: impl FnOnce(&Daemon) + 'static) -> bool {
        let running = self.machine(at, |machine| machine.process.zip(machine.daemon.clone()));
        running.map(|(process, daemon)| spawn_in(process, "request", move || work(&daemon))).is_some()
    }

    /// The same for a task, which waits for the result. `None` if the daemon dies first.
    pub fn ask<T: 'static>(&self, at: usize, request: impl FnOnce(&Daemon) -> T + 'static) -> Option<T> {
        let (process, daemon) = self.machine(at, |machine| machine.process.zip(machine.daemon.clone()))?;
        start(process, "request", move || request(&daemon)).recv().ok()
    }

    pub(super) fn run_beside_daemon<T: 'static>(&self, at: usize, work: impl FnOnce() -> T + 'static) -> T {
        let system = self.machine(at, |machine| machine.system).expect("the daemon's machine is on");
        start(system, "agent", work).recv().expect("the daemon is killed before the rest of its machine")
    }

    pub(super) fn run_outside(&self, work: impl FnOnce() + 'static) {
        start(self.outside, "device", work).recv().expect("the devices outlast the machines");
    }

    /// Gives the lock manager its end of a client's connection. Returns false if it does not run.
    pub fn add_lock_client(&self, at: usize, socket: Arc<dyn Socket>) -> bool {
        let running = self.machine(at, |machine| machine.process.zip(machine.lock_clients.clone()));
        running.map(|(process, serve)| spawn_in(process, "lock client", move || serve(0, socket))).is_some()
    }

    pub fn has_lock_manager(&self, at: usize) -> bool {
        self.machine(at, |machine| machine.lock_clients.is_some())
    }

    pub fn connect_to_lock_manager(&self, at: usize) -> Option<Arc<dyn Socket>> {
        let [client, server] = self.pair(at);
        self.add_lock_client(at, server).then_some(client)
    }

    pub fn loses_packets(&self) -> bool {
        self.wires.with(|wires| wires.network.loss_percent > 0)
    }

    pub(super) fn pair(&self, at: usize) -> [Arc<dyn Socket>; 2] {
        self.wires
            .with(|wires| wires.pair([(address(at, 0), 0).into(); 2]))
            .map(|end| Arc::new(end) as Arc<dyn Socket>)
    }
}
