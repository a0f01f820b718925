//! Drives a simulation run, and schedules the clients' tasks.

use std::cell::RefCell;
use std::rc::Rc;

use futures_executor::LocalPool;
use futures_util::FutureExt;
use futures_util::future::{LocalBoxFuture, Shared};
use futures_util::task::LocalSpawnExt;
use gluster_client::{Errno, Graph, HOLD_PERIOD, Spawner};
use gluster_format::ping_timeout::{self, RESUME_MARGIN};
use gluster_format::write_delegation::GRACE_MIN;
use gluster_repair::{BrickPosition, RebalancePlan, RebalanceProgress, SelfHeal};

use super::mount::Mount;
use super::shape::{Phase, Shape};
use super::transport::SimTransport;
use super::workload::Action;
use super::world::{Effect, SharedWorld};
use super::{MS, S, geo};

/// The simulated time, in nanoseconds, after which unfinished work on a simulated GlusterFS client counts as
/// stuck.
const JOB_TIMEOUT: u64 = 120 * S;

/// A simulated client process. It owns the client's tasks, which are dropped when it is killed.
struct Process {
    pool: LocalPool,
    mount: Rc<Mount>,
    spawner: Spawner,
    /// Each job that runs on this simulated client holds a clone, so the reference count shows whether the
    /// client is idle.
    jobs: Rc<()>,
    /// Completes when the changes of the previous process have been replayed. Jobs wait for it.
    replayed: Shared<LocalBoxFuture<'static, ()>>,
}

impl Process {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.pool.spawner().spawn_local(task).expect("the pool is there");
    }

    fn start(&self, job: impl AsyncFnOnce(&Mount) + 'static) {
        let mount = Rc::clone(&self.mount);
        let running = Rc::clone(&self.jobs);
        let replayed = self.replayed.clone();
        self.spawn(async move {
            replayed.await;
            mount.gate.enter().await;
            job(&mount).await;
            mount.gate.leave();
            drop(running);
        });
    }
}

/// Drives a simulation run: delivers events and polls the simulated clients' tasks.
pub struct Runner {
    pub world: SharedWorld,
    pub shape: Shape,
    graph: Graph,
    /// The graph of geo-replication, in which shards are ordinary files.
    lower_graph: Graph,
    processes: Vec<Option<Process>>,
}

impl Runner {
    pub fn new(world: &SharedWorld) -> Self {
        let shape = world.lock().shape.clone();
        let graph = Graph::read(&shape.volfile(Phase::Before, 0)).expect("a volfile");
        let lower_graph = Graph::read(&shape.lower_volfile(Phase::Before, 0)).expect("a volfile");
        let mut stage = Self { world: world.clone(), shape, graph, lower_graph, processes: Vec::new() };
        stage.processes = (0..stage.shape.clients()).map(|client| Some(stage.process(client))).collect();
        stage
    }

    fn graph_of(&self, client: usize) -> &Graph {
        if client == self.shape.replicator() { &self.lower_graph } else { &self.graph }
    }

    fn process(&self, client: usize) -> Process {
        let (spawner, background) = Spawner::new();
        let transport = SimTransport { world: self.world.clone(), client };
        let mount = Rc::new(Mount::new(transport, self.graph_of(client), &spawner));
        let successor = Rc::clone(&mount);
        let replayed = async move { successor.replay().await }.boxed_local().shared();
        let process = Process { pool: LocalPool::new(), mount, spawner, jobs: Rc::default(), replayed };
        process.spawn(background.run());
        process.spawn(process.replayed.clone());
        process
    }

    pub fn run(&mut self, scenario: impl FnOnce(&mut Self)) {
        for member in (0..self.shape.subvolumes).flat_map(|subvolume| self.shape.members(subvolume, 0)) {
            self.world.lock().start_brick(member.brick);
        }
        self.shape.secondary_bricks().for_each(|brick| self.world.lock().start_brick(brick));
        self.world.lock().tick_leases(0);
        self.wait(self.shape.outage);
        scenario(self);
        self.world.lock().injects_faults = false;
        let silence_ends = self.world.lock().silence_ends;
        while self.step(silence_ends) {}
        self.await_buffers();
        if self.world.lock().write_buffers.lost_mounts() > 0 {
            // A mount's background heal may be waiting for its delegations, with locks that a crawl needs.
            self.wait((ping_timeout::DEFAULT + RESUME_MARGIN).as_nanos() as u64);
        }
        self.wait(2 * S + 100 * MS);
        self.await_freed_files();
        self.world.lock().note(|| "== at rest".into());

        self.check_at_rest();
        if self.shape.secondary.is_some() {
            self.check_secondary();
        }
    }

    /// Checks that the bricks free every removed file, now that no application has one open.
    fn await_freed_files(&mut self) {
        let until = self.world.lock().now + GRACE_MIN.max(2 * HOLD_PERIOD).as_nanos() as u64;
        for brick in 0..self.shape.servers() {
            while self.world.lock().servers[brick].brick.is_some() {
                let kept = self.world.lock().unlinked_files(brick);
                if kept.is_empty() {
                    break;
                }
                assert!(self.step(until), "b{brick} never frees {kept:?}");
            }
        }
    }

    fn await_buffers(&mut self) {
        let until = self.world.lock().now + JOB_TIMEOUT;
        while !self.world.lock().write_buffers.is_empty() {
            assert!(self.step(until), "a write buffer is never freed");
        }
    }

    /// Makes the simulated GlusterFS clients perform random file operations while random faults are injected,
    /// until all have finished.
    pub fn run_random_workload(&mut self) {
        self.prepare();
        self.world.lock().injects_faults = true;
        (0..self.shape.clients()).for_each(|client| self.start_jobs(client));
        if self.shape.change.is_some() {
            self.change_bricks_meanwhile();
        }
        let snapshot = self.shape.takes_snapshot.then(|| self.take_snapshot_meanwhile()).flatten();
        self.finish("the workload");
        if let Some(snapshot) = snapshot
            && self.world.lock().rng.chance(70)
        {
            self.restore(snapshot);
        }
    }

    /// Creates a few files in the simulated volume and makes them durable, before any fault is injected.
    fn prepare(&mut self) {
        let least = if self.shape.rebalance.is_some() { 2 } else { 0 };
        self.run_job(0, "the first mount", async move |mount| {
            mount.root().await.expect("no fault has been injected yet");
            for _ in 0..least + mount.random(3) {
                if mount.world().shape.actions.contains(&Action::Mkdir) && mount.random(2) == 0 {
                    mount.act(Action::Mkdir).await.expect("no fault has been injected yet");
                }
                mount.act(Action::Read).await.expect("no fault has been injected yet");
            }
        });
        self.await_buffers();
        self.wait(40 * MS);
        let is_outdated =
            self.shape.rebalance.is_some() || self.shape.shard_bytes.is_some() && self.shape.shards_late;
        if is_outdated && self.shape.change.is_none() {
            self.remount(Phase::During);
        }
        let mut world = self.world.lock();
        world.servers.iter().for_each(|server| server.disk.write_back());
        world.history.written_back();
        world.note(|| "== prepared".into());
    }

    /// Gives all simulated GlusterFS clients, which must be idle, the volfile from before, during or after an
    /// `add-brick` or `remove-brick`, as `phase` selects. Their connections and leases are kept.
    pub fn remount(&mut self, phase: Phase) {
        self.load_volfile(phase);
        self.mount_again();
    }

    pub fn load_volfile(&mut self, phase: Phase) {
        self.world.lock().phase = phase;
        let done = self.world.lock().commands_done;
        self.graph = Graph::read(&self.shape.volfile(phase, done)).expect("a volfile");
        self.lower_graph = Graph::read(&self.shape.lower_volfile(phase, done)).expect("a volfile");
    }

    fn running(&self, client: usize) -> &Process {
        self.processes[client].as_ref().expect("the client runs")
    }

    pub fn mount(&self, client: usize) -> &Mount {
        &self.running(client).mount
    }

    /// A job that switches a paused client to the volfile that was loaded last.
    pub fn graph_switch(&self, client: usize) -> impl AsyncFnOnce(&Mount) + use<> {
        let graph = self.graph.clone();
        let spawner = self.running(client).spawner.clone();
        async move |mount: &Mount| mount.switch_graph(&graph, &spawner).await
    }

    /// Empties the caches of all clients, which must be idle.
    pub fn mount_again(&mut self) {
        for client in 0..self.processes.len() {
            let Some(process) = &self.processes[client] else { continue };
            let transport = SimTransport { world: self.world.clone(), client };
            let mount = Mount::new(transport, self.graph_of(client), &process.spawner);
            self.processes[client].as_mut().expect("the client runs").mount = Rc::new(mount);
        }
    }

    fn start_jobs(&mut self, client: usize) {
        let process = self.processes[client].as_ref().expect("the process has just started");
        if client < self.shape.mounts {
            (0..self.shape.programs).for_each(|_| process.start(Mount::work));
        } else if client == self.shape.replicator() {
            process.start(geo::replicate_meanwhile);
        } else if client == self.shape.rebalancer() {
            // Otherwise the administrator starts it.
            if self.shape.change.is_none() {
                process.start(rebalance_meanwhile);
            }
        } else if self.shape.heals_early {
            process.start(heal_periodically);
        }
        self.poll(client);
    }

    /// Polls the async tasks of a simulated GlusterFS client until all of them are blocked.
    pub fn poll(&mut self, client: usize) {
        let Some(process) = &mut self.processes[client] else { return };
        loop {
            process.pool.run_until_stalled();
            let spawned = std::mem::take(&mut self.world.lock().spawned);
            if spawned.is_empty() {
                return;
            }
            // Tasks of other owners were spawned by a killed client's destructors, and are dropped.
            spawned
                .into_iter()
                .filter(|(owner, _)| *owner == client)
                .for_each(|(_, task)| process.spawn(task));
        }
    }

    pub fn step(&mut self, until: u64) -> bool {
        let mut world = self.world.lock();
        let has_stepped = world.step(until);
        let effects = std::mem::take(&mut world.effects);
        drop(world);
        for (client, effect) in effects {
            match (effect, &self.processes[client]) {
                (Effect::Killed, _) => self.processes[client] = None,
                (Effect::Restarted, _) => {
                    self.processes[client] = Some(self.process(client));
                    self.start_jobs(client);
                }
                (Effect::Connected, Some(process)) => {
                    process.start(async |mount| mount.distribution().reopen_files().await)
                }
                (Effect::Migrated(gfid), Some(process)) => {
                    process.start(async move |mount| mount.distribution().follow_migration(gfid).await)
                }
                (Effect::Contended(gfid, domain), Some(process)) => {
                    process.mount.distribution().yield_lock(&gfid, &domain);
                }
                _ => {}
            }
            self.poll(client);
        }
        has_stepped
    }

    pub fn wait(&mut self, time: u64) {
        let until = self.world.lock().now + time;
        while self.step(until) {}
    }

    /// Runs the simulation until every GlusterFS client is alive and has finished the work that was started
    /// on it. Panics on a timeout, with `what` in the message.
    pub fn finish(&mut self, what: &str) {
        let is_idle = |process: &Process| Rc::strong_count(&process.jobs) == 1;
        self.run_until(what, |runner| runner.processes.iter().all(|it| it.as_ref().is_some_and(is_idle)));
    }

    pub fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        let start = self.world.lock().now;
        while !is_done(self) {
            let until = start + JOB_TIMEOUT + self.world.lock().time_spent_on_silent_clients();
            assert!(self.step(until), "{what} does not come to an end");
        }
    }

    /// Starts a job that no pause stops.
    pub fn start_beside(&mut self, client: usize, job: impl AsyncFnOnce(&Mount) + 'static) {
        let mount = Rc::clone(&self.running(client).mount);
        self.running(client).spawn(async move { job(&mount).await });
        self.poll(client);
    }

    /// Runs a job that no pause stops, and returns its result without waiting for other jobs.
    pub fn run_beside<T: 'static>(
        &mut self,
        client: usize,
        what: &str,
        job: impl AsyncFnOnce(&Mount) -> T + 'static,
    ) -> T {
        let result = Rc::new(RefCell::new(None));
        let slot = Rc::clone(&result);
        self.start_beside(client, async move |mount| {
            let done = job(mount).await;
            slot.replace(Some(done));
        });
        self.run_until(what, |_| result.borrow().is_some());
        result.take().expect("the job is done")
    }

    /// Starts the async function `job` on a simulated GlusterFS client. Does nothing if that client has been
    /// killed.
    pub fn start(&mut self, client: usize, job: impl AsyncFnOnce(&Mount) + 'static) {
        if let Some(process) = &self.processes[client] {
            process.start(job);
            self.poll(client);
        }
    }

    /// Runs the async function `job` on a simulated GlusterFS client until it completes, and returns its
    /// result. No faults may be injected meanwhile.
    pub fn run_job<T: 'static>(
        &mut self,
        client: usize,
        what: &str,
        job: impl AsyncFnOnce(&Mount) -> T + 'static,
    ) -> T {
        let (sender, receiver) = futures_channel::oneshot::channel();
        self.start(client, async |mount| drop(sender.send(job(mount).await)));
        self.finish(what);
        receiver.now_or_never().and_then(Result::ok).expect("the job is done")
    }
}

async fn heal_periodically(mount: &Mount) {
    let shape = mount.world().shape.clone();
    for _ in 0..shape.steps / 3 {
        mount.pause_for_rebalance(30 * MS).await;
        if mount.world().steps_left == 0 {
            return;
        }
        let subvolume = mount.random(shape.subvolumes as u64) as usize;
        let replicas = shape.members(subvolume, mount.world().commands_done).len();
        let replica = mount.random(replicas as u64) as usize;
        if subvolume >= mount.subvolumes() {
            continue;
        }
        // Failures are found again by the final checks.
        let _ = SelfHeal::of(&mount.distribution())
            .heal_brick(BrickPosition { subvolume, replica }, mount.random(10) == 0)
            .await;
    }
}

/// Runs a rebalance to completion, and returns its failure count.
pub async fn rebalance(mount: &Mount) -> Result<u64, Errno> {
    let subvolumes = 0..mount.world().shape.subvolumes;
    let parallelism = 2;
    let plan = RebalancePlan {
        commit_hash: 1234,
        moves_data: true,
        is_forced: true,
        subvolumes: subvolumes.collect(),
        parallelism,
    };
    let progress = RebalanceProgress::default();
    mount.world().is_rebalanced = false;
    let failures = plan.run(&mount.distribution(), &progress).await.map(|()| progress.failures.into_inner());
    mount.world().is_rebalanced = failures == Ok(0);
    failures
}

async fn rebalance_meanwhile(mount: &Mount) {
    let outage = mount.world().shape.outage;
    while mount.world().steps_left > 0 && rebalance(mount).await.is_err() {
        mount.pause(2 * outage).await;
    }
}
