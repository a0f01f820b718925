//! Starts, pauses and ends the machines and their daemons, and runs their tasks between the scenario's events.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster_cib::{Element, crm};
use cluster_conf::{AUTHKEY, COROSYNC_CONF, Settings};
use cluster_format::{LEASE_BYTES, LeaseRecord};
use cluster_node::{Daemon, Mode, Record, Shutdown, WitnessDaemon};
use cluster_sbd::Health;
use conf::Sources;
use threads::simulation::{Scheduler, Timing, now_ns, spawn_in};
use tracing::subscriber::DefaultGuard;

use super::host::SimulatedHost;
use super::layout::{Layout, WitnessKind, node_name};
use super::network::Network;
use super::rack::{Agents, Machine, Notice, PowerSwitch, Rack};
use super::wires::{Filter, Wires};
use super::{WITNESS_AT, log, watchdog};
use crate::queue::Queue;
use crate::rng::Rng;
use crate::shared::Shared;
use crate::world::{MS, S, US};

const CIB: &str = "/var/lib/pacemaker/cib/cib.xml";

const KEY_BYTES: usize = 128;

/// No request to a daemon may take longer.
const REQUEST_NS_MAX: u64 = 300 * S;

/// Longer than any run of a fence agent.
const FENCING_NS_MAX: u64 = 10 * S;

/// What runs on the machines, beside the daemons.
pub trait Workload: Sized {
    type Event;

    fn handle(world: &mut World<Self>, event: Self::Event);

    /// Called after each event, and whenever a task has blocked.
    fn after_step(world: &mut World<Self>);

    /// With `is_off`, the whole machine has stopped.
    fn daemon_stopped(world: &mut World<Self>, at: usize, is_off: bool);

    /// `by` is `None` for the machine's own watchdog.
    fn fenced(world: &mut World<Self>, at: usize, by: Option<usize>);
}

pub enum WorldEvent<E> {
    /// A machine is turned on, and its daemon is started, unless that has happened.
    Boots {
        at: usize,
    },
    /// A fenced machine boots, unless the administrator keeps it off.
    Reboots {
        at: usize,
    },
    Workload(E),
}

pub struct Setup {
    pub layout: Layout,
    /// Including the witness's.
    pub machines: usize,
    /// In the syntax of `crm configure`.
    pub configuration: String,
    pub agents: Arc<dyn Agents>,
    /// `None` if the nodes run no `sbd watch`.
    pub watchdog_timeout: Option<Duration>,
    pub drift_permille: u64,
    pub timing: Timing,
}

pub struct World<L: Workload> {
    pub workload: L,
    pub rack: Arc<Rack>,
    pub layout: Layout,
    /// The machines that do not come back from a fencing.
    pub kept_off: Vec<usize>,
    pub rng: Rng,
    /// The invariant violation that ended the run, if any.
    pub fault: Option<String>,
    pub events: u64,
    pub trace_hash: u64,
    pub scheduler: Scheduler,
    queue: Queue<WorldEvent<L::Event>>,

    log: Option<DefaultGuard>,
}

/// The CIB for statements of `crm configure`.
pub fn cib_of(configuration: String) -> Element {
    let mut sources = Sources::new();
    let file = sources.add("configuration".as_ref(), configuration).expect("the text is small");
    let mut cib = cluster_cib::empty();
    crm::update(&mut cib, crm::read(&sources, file).expect("the syntax is right")).expect("ids are unique");
    cib
}

impl<L: Workload> World<L> {
    /// All machines are off, and have their configuration.
    pub fn new(seed: u64, is_tracing: bool, setup: Setup, workload: L) -> Self {
        let mut rng = Rng::new(seed, 41);
        let scheduler = Scheduler::new(rng.next(), setup.timing);
        let machines = Vec::from_iter((0..setup.machines).map(|_| {
            let drift = if rng.chance(50) { setup.drift_permille } else { 0 };
            Shared::new(Machine {
                clock_permille: rng.within(1000 - drift, 1001 + drift),
                ..Machine::default()
            })
        }));
        let latency = rng.pick(&[(50 * US, 300 * US), (100 * US, 5 * MS), (MS, 30 * MS)]);
        let switch =
            PowerSwitch { delay_ns: rng.pick(&[(MS, 50 * MS), (500 * MS, 3 * S)]), failure_percent: 0 };
        let rack = Arc::new(Rack {
            power_switch: Shared::new(switch),
            quorum_disk_stall_ns: Shared::default(),
            quorum_disk: Shared::new([0; LEASE_BYTES]),
            wires: Shared::new(Wires::new(latency, Rng::new(seed, 42))),
            agents: setup.agents,
            machines,
            outside: scheduler.start("rack", 1000, || {}),
            notices: Shared::default(),
            fence_agents: Arc::default(),
            watchdog_timeout: setup.watchdog_timeout,
            rng: Shared::new(Rng::new(seed, 43)),
        });
        if let Some(timeout) = setup.watchdog_timeout {
            let watched = Arc::clone(&rack);
            spawn_in(rack.outside, "watchdogs", move || watchdog::run(&watched, timeout));
        }
        let world = Self {
            workload,
            rack,
            layout: setup.layout,
            kept_off: Vec::new(),
            rng,
            fault: None,
            events: 0,
            trace_hash: 0,
            scheduler,
            queue: Queue::default(),

            log: is_tracing.then(log::start),
        };
        let cib = cib_of(setup.configuration).to_string();
        world.layout.nodes.iter().for_each(|at| world.rack.write_file(*at, CIB, cib.as_bytes()));
        (0..setup.machines).for_each(|at| world.install(at, &world.layout));
        world.format_quorum_disk();
        world.trace(|| format!("{:?}, latency {latency:?}, {switch:?}", world.layout));
        world
    }

    /// Copies corosync.conf and the key to a machine.
    pub fn install(&self, at: usize, layout: &Layout) {
        self.rack.write_file(at, COROSYNC_CONF, layout.corosync_conf().as_bytes());
        self.rack.write_file(at, AUTHKEY, &[layout.key.unwrap_or_default(); KEY_BYTES]);
    }

    /// Like `lockstep cluster make-witness --force`.
    pub fn format_quorum_disk(&self) {
        let files = SimulatedHost::new(Arc::clone(&self.rack), self.layout.nodes[0], 0);
        let settings =
            Settings::read(&mut Sources::new(), &files, Path::new("/")).expect("corosync.conf is valid");
        self.rack.quorum_disk.with(|sector| *sector = LeaseRecord::default().encode(settings.digest()));
    }

    pub fn random_node(&mut self) -> usize {
        self.rng.pick(&self.layout.nodes)
    }

    /// Starts those of `machines` that have no daemon, after their loss has been noticed and fenced. A machine that boots
    /// faster than that would be fenced again and again.
    pub fn boot_after_fencing(&mut self, machines: &[usize]) {
        if machines.iter().any(|at| self.is_used(*at) && !self.has_daemon(*at)) {
            self.run_for(3 * self.token_ns());
            self.run_until(FENCING_NS_MAX, |world| !world.rack.is_fencing());
            machines.iter().for_each(|at| self.boot_after(0, *at));
        }
    }

    /// Runs `scenario`, and returns the first failed check or panic.
    pub fn play(&mut self, scenario: impl FnOnce(&mut Self)) -> Option<String> {
        crate::catch_panic(|| scenario(self)).or(self.fault.take())
    }

    pub fn time(&self) -> u64 {
        now_ns()
    }

    /// The remaining nanoseconds for which a machine is frozen, or `None` if it is not.
    pub fn pause_left(&self, at: usize) -> Option<u64> {
        self.rack.machine(at, |machine| machine.paused_until).checked_sub(now_ns()).filter(|left| *left > 0)
    }

    pub fn has_daemon(&self, at: usize) -> bool {
        self.rack.machine(at, |machine| machine.process.is_some())
    }

    pub fn schedule(&mut self, in_ns: u64, what: WorldEvent<L::Event>) {
        self.queue.add(now_ns() + in_ns, what);
    }

    /// Processes events and runs tasks for `ns` nanoseconds, or until a check fails or `is_done`. Returns whether it is.
    pub fn run_until(&mut self, ns: u64, mut is_done: impl FnMut(&Self) -> bool) -> bool {
        let end = now_ns() + ns;
        while self.fault.is_none() {
            if is_done(self) {
                return true;
            }
            let task = self.scheduler.next_due().unwrap_or(u64::MAX);
            let event = self.queue.next_time().unwrap_or(u64::MAX);
            self.scheduler.advance_to(task.min(event).min(end));
            if task.min(event) > end {
                break;
            }
            self.events += 1;
            self.trace_hash = self.trace_hash.rotate_left(5) ^ now_ns();
            if task < event {
                self.fault = self.scheduler.run_next().err();
            } else if let Some((_, what)) = self.queue.take() {
                match what {
                    WorldEvent::Reboots { at } if self.kept_off.contains(&at) || self.rack.is_on(at) => {}
                    WorldEvent::Boots { at } | WorldEvent::Reboots { at } => self.boot(at),
                    WorldEvent::Workload(event) => L::handle(self, event),
                }
            }
            self.rack.notices.with(std::mem::take).into_iter().for_each(|notice| self.take_notice(notice));
            L::after_step(self);
        }
        false
    }

    pub fn run_for(&mut self, ns: u64) {
        self.run_until(ns, |_| false);
    }

    /// Makes a request to a machine's daemon, and runs until it is answered. `None` if there is no daemon, or it ends first.
    pub fn ask<T: 'static>(&mut self, at: usize, request: impl FnOnce(&Daemon) -> T + 'static) -> Option<T> {
        let answer = Rc::new(RefCell::new(None));
        let own = Rc::clone(&answer);
        self.rack.spawn_in_daemon(at, move |daemon| drop(own.replace(Some(request(daemon)))));
        if !self.run_until(REQUEST_NS_MAX, |_| Rc::strong_count(&answer) == 1) {
            let tasks = self.scheduler.describe(None);
            self.fault.get_or_insert_with(|| format!("the daemon of {at} does not answer:\n{tasks}"));
        }
        answer.take()
    }

    fn take_notice(&mut self, notice: Notice) {
        match notice {
            Notice::Fenced { at, by, boots_after } => {
                self.trace(|| {
                    by.map_or(format!("the watchdog resets {at}"), |by| format!("{by} fences {at}"))
                });
                L::fenced(self, at, by);
                self.power_off(at);
                boots_after.into_iter().for_each(|delay| self.schedule(delay, WorldEvent::Reboots { at }));
            }
            Notice::Executes { at, record } => {
                self.trace(|| format!("the daemon of {at} executes its successor"));
                self.end_daemon(at, true);
                self.start_daemon(at, Some(serde_json::from_slice(&record).expect("the record is valid")));
            }
            Notice::Exits { at } => {
                self.trace(|| format!("the daemon of {at} has exited"));
                self.end_daemon(at, true);
                L::daemon_stopped(self, at, false);
            }
            Notice::Fault(why) => _ = self.fault.get_or_insert(why),
        }
    }

    fn is_used(&self, at: usize) -> bool {
        self.layout.nodes.contains(&at)
            || at == WITNESS_AT && self.layout.witness == Some(WitnessKind::Machine)
    }

    fn boot(&mut self, at: usize) {
        if !self.is_used(at) || self.has_daemon(at) {
            return;
        }
        self.trace(|| format!("{at} starts"));
        self.rack.machine(at, |machine| {
            if machine.system.is_none() {
                machine.system =
                    Some(self.scheduler.start(&format!("system {at}"), machine.clock_permille, || {}));
                let timeout = self.rack.watchdog_timeout.filter(|_| at != WITNESS_AT);
                machine.sbd = timeout.map(|timeout| Health::new(timeout, 0, true, machine.boottime()));
            }
        });
        self.start_daemon(at, None);
    }

    fn start_daemon(&mut self, at: usize, record: Option<Record>) {
        let (run, permille, paused_until) = self.rack.machine(at, |machine| {
            machine.run += 1;
            (machine.run, machine.clock_permille, machine.paused_until)
        });
        let rack = Arc::clone(&self.rack);
        let host = Arc::new(SimulatedHost::new(Arc::clone(&self.rack), at, run));
        let load_time = Duration::from_nanos(self.rng.within(MS, 100 * MS));

        let serve = move |rack: &Rack| -> anyhow::Result<()> {
            threads::sleep(load_time);
            if at == WITNESS_AT {
                return Ok(WitnessDaemon::open(host, Path::new("/"))?.run(&Shutdown::default())?);
            }
            let daemon = Daemon::open(host, Mode::Builtin, record)?;
            rack.machine(at, |machine| machine.daemon = Some(Arc::clone(&daemon)));
            Ok(daemon.run()?)
        };
        let main = move || match serve(&rack) {
            Ok(()) => rack.notify(Notice::Exits { at }),
            Err(why) => rack.fail(format!("the daemon of {at} fails: {why}")),
        };
        let process = self.scheduler.start(&node_name(at), permille, main);
        self.scheduler.pause(process, paused_until);
        self.rack.machine(at, |machine| machine.process = Some(process));
    }

    fn end_daemon(&mut self, at: usize, has_power: bool) {
        let (process, _daemon, _lock_clients) = self.rack.machine(at, |machine| {
            machine.run += 1;
            (machine.process.take(), machine.daemon.take(), machine.lock_clients.take())
        });
        self.rack.wires.with(|wires| wires.close_all(at, has_power));
        process.into_iter().for_each(|process| self.scheduler.kill(process));
    }

    /// Kills the cluster or witness daemon on a machine, and leaves the rest running.
    pub fn kill(&mut self, at: usize) {
        self.trace(|| format!("the daemon of {at} is killed"));
        self.end_daemon(at, true);
        L::daemon_stopped(self, at, false);
    }

    pub fn set_filters(&mut self, filters: Vec<Filter>) {
        self.rack.wires.with(|wires| wires.filters = filters);
        self.change_network(|_| {});
    }

    /// Breaks a machine's TCP connections to and from a port, which loses the data in flight.
    pub fn sever(&mut self, at: usize, port: u16) {
        self.trace(|| format!("{at} loses its connections on port {port}"));
        self.rack.wires.with(|wires| wires.sever(at, port));
    }

    fn end_machine(&mut self, at: usize) {
        self.end_daemon(at, false);
        let system = self.rack.machine(at, |machine| {
            machine.sbd = None;
            machine.drbd_lease_ns = None;
            machine.paused_until = 0;
            machine.agents.clear();
            machine.files.retain(|path, _| !path.starts_with(control::run_directory()));
            machine.system.take()
        });
        system.into_iter().for_each(|process| self.scheduler.kill(process));
    }

    pub fn machine_count(&self) -> usize {
        self.rack.machine_count()
    }

    pub fn token_ns(&self) -> u64 {
        self.layout.token_ns()
    }

    /// Prints a line with the simulation time, if tracing is on.
    pub fn trace(&self, what: impl FnOnce() -> String) {
        if self.log.is_some() {
            println!("{:10.3} ms  {}", now_ns() as f64 / 1e6, what());
        }
    }

    pub fn change_network(&mut self, change: impl FnOnce(&mut Network)) {
        self.rack.wires.with(|wires| {
            change(&mut wires.network);
            wires.refresh();
        });
    }

    pub fn power_off(&mut self, at: usize) {
        self.trace(|| format!("{at} is off"));
        self.end_machine(at);
        L::daemon_stopped(self, at, true);
    }

    pub fn boot_after(&mut self, in_ns: u64, at: usize) {
        self.schedule(in_ns, WorldEvent::Boots { at });
    }

    /// Freezes a machine. Its clock keeps running.
    pub fn pause(&mut self, at: usize, ns: u64) {
        self.trace(|| format!("{at} is frozen for {} ms", ns / MS));
        self.rack.machine(at, |machine| {
            machine.paused_until = machine.system.map_or(0, |_| now_ns() + ns);
            [machine.system, machine.process]
                .into_iter()
                .flatten()
                .for_each(|it| self.scheduler.pause(it, now_ns() + ns));
        });
    }
}

impl<L: Workload> Drop for World<L> {
    /// The daemons and the rack refer to each other.
    fn drop(&mut self) {
        self.log = None;
        (0..self.rack.machine_count()).for_each(|at| self.end_machine(at));
    }
}
