//! Runs the daemons' tasks between the scenario's events, passes commands to them, and applies the checks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use gluster_api::{Request, Response, VolumeState};
use gluster_engine::pool::{Change, Pool, SnapshotChange};
use gluster_node::{Manager, Settings};
use tempfile::TempDir;
use threads::simulation::{Scheduler, Timing, now_ns, spawn_in};
use tracing::subscriber::DefaultGuard;

use super::answers::{Answers, Claim};
use super::copies::{self, Copies};
use super::faults::{self, Fault};
use super::holdings::Holdings;
use super::host::SimulatedHost;
use super::machine::{self, Applied, Machine, Site};
use super::{Defect, replicas};
use crate::hosts::log;
use crate::queue::Queue;
use crate::rng::Rng;
use crate::shared::Shared;
use crate::world::{MS, S, US};

/// No command may take longer, whatever fails.
const COMMAND_NS_MAX: u64 = 600 * S;

pub enum Event {
    Fault(Fault, usize),
    /// The fault of a server ends.
    Repair(usize),
    /// Clients write, and the servers' self-heal and rebalance processes work. It repeats.
    Background,
}

/// A command that is running.
struct Running {
    at: usize,
    request: Request,
    /// Its task has the other reference.
    response: Rc<RefCell<Option<Response>>>,
}

pub struct World {
    pub site: Arc<Site>,
    pub rng: Rng,
    pub answers: Answers,
    pub copies: Copies,
    pub holdings: Holdings,
    /// Every directory that has been a brick of a volume, or of a snapshot that was restored.
    pub known_bricks: BTreeSet<PathBuf>,
    /// How many names of bricks and snapshots have been used.
    pub name_count: usize,
    /// Something has stopped a brick that no daemon is meant to start by itself.
    pub needs_repair: bool,
    /// When the last pause of a daemon ends. The scheduler cannot shorten one.
    pub paused_until_ns: u64,
    /// The first failed check.
    pub fault: Option<String>,
    pub last_response: Option<Response>,
    pub events: u64,
    pub trace_hash: u64,
    /// Numbers the files and option values.
    serial: u32,
    /// The configuration after each change, by its index in the log.
    history: BTreeMap<u64, Arc<Pool>>,
    running: Vec<Running>,
    last_claim: Claim,
    queue: Queue<Event>,
    defect: Option<Defect>,
    log: Option<DefaultGuard>,
    /// Declared before `directory`, so that the daemons end before their files are removed.
    pub scheduler: Scheduler,
    directory: TempDir,
}

impl World {
    /// Has one of `sizes` as its number of machines, which are all off.
    pub fn new(seed: u64, sizes: &[u64], is_tracing: bool, defect: Option<Defect>) -> io::Result<Self> {
        let mut rng = Rng::new(seed, 60);
        let directory = tempfile::Builder::new().prefix("lockstep-sim-").tempdir_in("/dev/shm")?;
        let machine = |at: u64| Machine::new(directory.path().join(at.to_string())).map(Shared::new);
        let machines = (0..rng.pick(sizes)).map(machine).collect::<io::Result<_>>()?;
        let timing = Timing {
            preemptions_permille: rng.pick(&[10, 50, 200]),
            switch_ns: rng.pick(&[5 * US, 50 * US, 300 * US]),
            stall_ns: rng.pick(&[MS, 20 * MS]),
        };
        let scheduler = Scheduler::new(rng.next(), timing);
        let site = Site {
            machines,
            wires: scheduler.start("wires", 1000, || {}),
            latency_ns: rng.pick(&[200 * US, MS, 5 * MS]),
            network_changed: Default::default(),
            applied: Shared::default(),
            latest: Shared::default(),
        };
        Ok(Self {
            site: Arc::new(site),
            rng,
            answers: Answers::default(),
            copies: Copies::default(),
            holdings: Holdings::default(),
            name_count: 0,
            known_bricks: BTreeSet::new(),
            needs_repair: false,
            paused_until_ns: 0,
            fault: None,
            events: 0,
            trace_hash: 0,
            serial: 0,
            history: BTreeMap::new(),
            running: Vec::new(),
            last_claim: Claim::Unknown,
            last_response: None,
            queue: Queue::default(),
            defect,
            log: is_tracing.then(log::start),
            scheduler,
            directory,
        })
    }

    pub fn trace(&self, text: impl FnOnce() -> String) {
        if self.log.is_some() {
            let text = text().replace(&*self.directory.path().to_string_lossy(), "");
            println!("{:10.3} ms  {text}", now_ns() as f64 / 1e6);
        }
    }

    pub fn check(&mut self, result: Result<(), String>) {
        self.fault = self.fault.take().or(result.err());
    }

    pub fn next_serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    pub fn schedule(&mut self, in_ns: u64, event: Event) {
        self.queue.add(now_ns() + in_ns, event);
    }

    /// The machines that the newest configuration lists.
    pub fn members(&self) -> Vec<usize> {
        let pool = self.site.pool();
        let is_member = |at: &usize| pool.peer(self.site.machine(*at, |machine| machine.id)).is_some();
        (0..self.site.machines.len()).filter(is_member).collect()
    }

    /// Turns a machine on, and starts its daemon, unless that has happened.
    pub fn boot(&mut self, at: usize) {
        self.start_daemon(at, false);
    }

    /// Restarts a daemon with `--force-new-pool`. Its log is the one that counts from then on.
    pub fn refound(&mut self, at: usize) {
        self.trace(|| format!("{}: --force-new-pool", machine::name(at)));
        self.kill_daemon(at);
        self.start_daemon(at, true);
        let manager = |world: &Self| world.site.machine(at, |machine| machine.manager.clone());
        self.run_until(COMMAND_NS_MAX, |world| manager(world).is_some());
        self.history.clear();
        match manager(self) {
            Some(manager) => self.site.latest.with(|latest| *latest = manager.pool()),
            None => self.check(Err("--force-new-pool does not end".into())),
        }
    }

    fn start_daemon(&mut self, at: usize, force_new_pool: bool) {
        let (root, has_daemon) = self.site.machine(at, |machine| {
            machine.is_off = false;
            (machine.root.clone(), machine.process.is_some())
        });
        self.site.network_changed.notify_all();
        if has_daemon {
            return;
        }
        let settings = Settings {
            directory: root.join("glusterd"),
            run: root.join("run"),
            logs: root.join("log"),
            socket: root.join("run/glusterd.socket"),
            bind: Some(machine::address(at)),
            ..Settings::default()
        };
        let site = Arc::clone(&self.site);
        let process = self.scheduler.start(&machine::name(at), 1000, move || {
            let host = Arc::new(SimulatedHost::new(Arc::clone(&site), at));
            let manager =
                Manager::start(settings, host, force_new_pool).unwrap_or_else(|error| panic!("{error:#}"));
            site.machine(at, |machine| {
                machine.id = manager.id();
                machine.manager = Some(Arc::new(manager));
            });
        });
        self.site.machine(at, |machine| machine.process = Some(process));
    }

    pub fn kill_daemon(&mut self, at: usize) {
        let (process, manager) =
            self.site.machine(at, |machine| (machine.process.take(), machine.manager.take()));
        if let Some(process) = process {
            self.scheduler.kill(process);
        }
        drop(manager);
    }

    /// Starts a command on a server, if its daemon runs.
    pub fn issue(&mut self, at: usize, request: Request) {
        let daemon = self.site.machine(at, |machine| machine.process.zip(machine.manager.clone()));
        self.trace(|| format!("{}: $ {request:?}", machine::name(at)));
        let Some((process, manager)) = daemon else {
            self.last_claim = Claim::NoEffect;
            self.last_response = None;
            return;
        };
        if self.running.is_empty() && !self.answers.has_doubt() {
            self.copies.all_commands_ended();
        }
        self.answers.asked(&request);
        self.copies.asked(&request);
        let sent = match self.defect {
            Some(Defect::LossIsAccepted) => Request::AcceptingLoss(Box::new(request.clone())),
            _ => request.clone(),
        };
        let response = Rc::new(RefCell::new(None));
        let own = Rc::clone(&response);
        spawn_in(process, "command", move || drop(own.replace(Some(manager.execute(0, sent)))));
        self.running.push(Running { at, request, response });
    }

    pub fn await_answers(&mut self) {
        if !self.run_until(COMMAND_NS_MAX, |world| world.running.is_empty()) {
            self.check(Err(format!("a command does not end:\n{}", self.scheduler.describe(None))));
        }
    }

    /// Runs a command, and returns whether it has succeeded.
    pub fn attempt(&mut self, at: usize, request: Request) -> bool {
        self.issue(at, request);
        self.await_answers();
        self.last_claim == Claim::Done
    }

    /// Like [`Self::attempt`], while the daemons of the machines `stalled` are frozen.
    pub fn attempt_during_stall(&mut self, at: usize, request: Request, stalled: &[usize]) -> bool {
        self.issue(at, request);
        // The pause is extended until the command ends.
        for _ in 0..COMMAND_NS_MAX / S {
            for process in stalled.iter().filter_map(|at| self.site.machine(*at, |machine| machine.process)) {
                self.scheduler.pause(process, now_ns() + 2 * S);
            }
            if self.run_until(S, |world| world.running.is_empty()) {
                break;
            }
        }
        self.await_answers();
        self.last_claim == Claim::Done
    }

    /// Runs a query once all other commands have ended.
    pub fn ask(&mut self, at: usize, request: Request) -> Option<Response> {
        self.await_answers();
        self.attempt(at, request);
        self.last_response.take()
    }

    /// Runs a command that must succeed.
    pub fn require(&mut self, at: usize, request: Request) {
        if !self.attempt(at, request.clone()) {
            self.check(Err(format!("a healthy pool does not execute {request:?}")));
        }
    }

    /// Processes events and runs tasks for `ns` nanoseconds, or until a check fails or `is_done`. Returns whether it is.
    pub fn run_until(&mut self, ns: u64, is_done: impl Fn(&Self) -> bool) -> bool {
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
            } else if let Some((_, event)) = self.queue.take() {
                self.handle(event);
            }
            for applied in self.site.applied.with(std::mem::take) {
                self.check_change(applied);
            }
            while let Some(index) = self.running.iter().position(|it| Rc::strong_count(&it.response) == 1) {
                let ended = self.running.remove(index);
                self.check_answer(&ended);
            }
        }
        false
    }

    pub fn run_for(&mut self, ns: u64) {
        self.run_until(ns, |_| false);
    }

    /// Drops the faults and repairs that have not happened yet.
    pub fn cancel_events(&mut self) {
        self.queue = Queue::default();
        self.schedule(0, Event::Background);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Fault(fault, at) => faults::inflict(self, fault, at),
            Event::Repair(at) => faults::repair(self, at),
            Event::Background => {
                let emptied = self.copies.check_emptied(&self.site);
                self.check(emptied);
                let at = self.rng.below(self.site.machines.len() as u64) as usize;
                if self.site.machine(at, |machine| machine.has_healer()) && self.rng.chance(10) {
                    replicas::heal_from(&self.site, at);
                }
                replicas::rebalance_from(&self.site, at);
                if self.rng.chance(20) {
                    self.write(false);
                }
                let interval_ns = self.rng.pick(&[20 * MS, S]);
                self.schedule(interval_ns, Event::Background);
            }
        }
    }

    /// Tries to create a file on each subvolume. One that is being removed gets it only if `is_layout_stale`.
    pub fn write(&mut self, is_layout_stale: bool) {
        for volume in self.site.pool().volumes.iter().filter(|volume| volume.state == VolumeState::Started) {
            for set in volume.sets().filter(|set| is_layout_stale || !volume.is_decommissioned(&set[0])) {
                let name = format!("{}-{}", copies::prefix(volume), self.next_serial());
                replicas::write(&self.site, volume, set, &name);
            }
        }
    }

    fn check_change(&mut self, Applied { at, index, change, pool }: Applied) {
        // A server outside the founder's pool has a log of its own.
        if pool.peer(self.site.machine(0, |founder| founder.id)).is_none() {
            return;
        }
        // A server of the pool before `--force-new-pool` can still be catching up with that one's log.
        if pool.refounding != self.site.pool().refounding {
            return;
        }
        if let Some((newest, _)) = self.history.last_key_value()
            && index <= *newest
        {
            if self.history.get(&index).is_none_or(|agreed| **agreed != pool) {
                self.check(Err(format!("{} disagrees about entry {index}: {change:?}", machine::name(at))));
            }
            return;
        }
        self.trace(|| format!("entry {index}: {change:?}"));
        let before = self.site.pool();
        let result = self.answers.applied(&change, &before);
        self.check(result.and_then(|()| self.copies.applied(&self.site, &change, &before)));
        let result = self.holdings.applied(&self.site, &change, (&before, &pool), self.copies.destroyed());
        self.check(result);
        let restored = match &change {
            Change::Snapshot(SnapshotChange::Exchange(it)) => before.snapshot(&it.name).ok(),
            _ => None,
        };
        let volumes = pool.volumes.iter().chain(restored.map(|snapshot| &snapshot.volume));
        self.known_bricks
            .extend(volumes.flat_map(|volume| &volume.bricks).map(|brick| brick.path.clone().into()));
        let pool = Arc::new(pool);
        self.history.insert(index, Arc::clone(&pool));
        self.site.latest.with(|latest| *latest = pool);
    }

    fn check_answer(&mut self, Running { at, request, response }: &Running) {
        let response = response.take();
        self.trace(|| format!("{}: > {response:?}", machine::name(*at)));
        self.last_claim = match Claim::of(response.as_ref()) {
            Claim::Unknown if self.defect == Some(Defect::DoubtIsRefusal) => Claim::NoEffect,
            claim => claim,
        };
        self.last_response = response;
        let result = self.answers.answered(request, self.last_claim, &self.site.pool());
        let warned = self.copies.answered(request, self.last_claim, self.last_response.as_ref());
        let emptied = self.copies.check_emptied(&self.site);
        self.check(result.and(warned).and(emptied));
        let request = if let Request::AcceptingLoss(request) = request { request } else { request };
        if let Request::ResetBrick { volume, brick } = request {
            self.needs_repair |= self.last_claim != Claim::NoEffect;
            // The administrator may now destroy the disk.
            let volume = self.site.volume(volume).filter(|volume| volume.is_redundant());
            if let Some(volume) = volume
                && self.last_claim == Claim::Done
            {
                self.check(self.copies.check_leaving(&self.site, &volume, &[brick.to_string()], true));
            }
        }
    }
}

impl Drop for World {
    /// A machine refers to its daemon, and that to the site.
    fn drop(&mut self) {
        for at in 0..self.site.machines.len() {
            self.kill_daemon(at);
        }
    }
}
