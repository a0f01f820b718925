//! A node's resource service: it drives the executor, runs its jobs, and reports to the coordinator.

mod alerts;
mod halting;
mod jobs;
mod leaving;
mod report;
mod requests;
mod session;
mod succession;
mod survivors;
mod system_shutdown;
mod unmounting;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_controller::{Executor, LockTable};
use cluster_manager_api::Level;
use threads::{Condvar, Mutex, MutexGuard};

use super::cib::Cib;
use super::now;
use super::store::{Store, StoreError};
use super::unshared::UnsharedChanges;
use crate::channel::Channels;
use crate::dlm::DlmService;
use crate::node::{Fencer, Node, SbdSlots};
use crate::saver::Saver;
use crate::shutdown::Shutdown;
use session::Session;
pub use succession::ResourceObstacle;
use survivors::SurvivorsFile;

/// How often the shutdown flag and the date rules are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a change of the CIB waits for this node's disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the resource service cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    #[error("cannot prepare the directories of resource agents: {0}")]
    Agents(std::io::Error),
    #[error("cannot read cluster-left-running.json in the run directory: {0}")]
    LeftRunning(std::io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// This node's resources.
pub struct ResourceService {
    node: Arc<Node>,
    fencer: Arc<Fencer>,
    channels: Arc<Channels>,
    dlm: Arc<DlmService>,
    saver: Saver<String>,
    unshared: Arc<UnsharedChanges>,
    unmounter: Mutex<unmounting::Unmounter>,
    state: Mutex<State>,
    /// Signalled when anything in the state changes.
    changed: Condvar,
}

struct State {
    cib: Cib,
    /// The others have gone on without this node since it stored the CIB.
    is_stale: bool,
    executor: Executor,
    survivors: SurvivorsFile,
    polled: report::PolledStatus,
    alerts: alerts::Alerts,
    /// The copy that the coordinator has sent last.
    shutdown_locks: LockTable,
    /// The connection to the current coordinator.
    session: Option<Session>,
    sessions: u64,
    halts: u64,
    /// Nothing is to be started here.
    is_leaving: bool,
    /// The daemon was told to end.
    is_stopping: bool,
    /// The daemon has asked for its resources to be moved away for that.
    is_evacuating: bool,
    deferral: system_shutdown::Deferral,
    /// What was last logged as keeping the daemon from ending.
    reported_busy: String,
    /// Resources have to be stopped, and some are not yet.
    is_halting: bool,
    /// The active resources ran while the others went on without this node.
    is_evicted: bool,
}

impl ResourceService {
    /// # Errors
    /// If the stored CIB cannot be read, or the agents' directories cannot be prepared.
    pub fn new(
        node: Arc<Node>,
        fencer: Arc<Fencer>,
        channels: Arc<Channels>,
        dlm: Arc<DlmService>,
    ) -> Result<Arc<Self>, ServiceError> {
        node.host().prepare_agents().map_err(ServiceError::Agents)?;
        let store = Store::new(node.host().clone());
        let cib = Cib::new(store.read()?, &node);
        let mut state = State {
            executor: Executor::new(node.own_name(), Arc::clone(cib.configuration())),
            survivors: SurvivorsFile::read(&**node.host()).map_err(ServiceError::LeftRunning)?,
            cib,
            is_stale: false,
            polled: report::PolledStatus::new(node.own_name()),
            alerts: alerts::Alerts::default(),
            shutdown_locks: LockTable::default(),
            session: None,
            sessions: 0,
            halts: 0,
            is_leaving: false,
            is_stopping: false,
            is_evacuating: false,
            deferral: system_shutdown::Deferral::default(),
            reported_busy: String::new(),
            is_halting: false,
            is_evicted: false,
        };
        state.executor.inherit(state.survivors.contents().clone(), now());
        state.apply_cib(&node, &fencer);
        let unshared = Arc::new(UnsharedChanges::load(node.host().clone(), &state.cib));
        let saver = Saver::spawn(store.path().to_owned(), {
            let unshared = Arc::clone(&unshared);
            move |cib: &String| unshared.save().and_then(|()| store.write(cib))
        });
        let unmounter = Mutex::default();
        let state = Mutex::new(state);
        let changed = Condvar::new();
        Ok(Arc::new(Self { node, fencer, channels, dlm, saver, unshared, unmounter, state, changed }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, timeout: Duration) -> MutexGuard<'a, State> {
        self.changed.wait_timeout(state, timeout).0
    }

    /// Runs recurring monitors, delayed attributes and date rules on time, and reports changes of SBD's slots, until the
    /// shutdown flag is set.
    pub fn keep_time(self: &Arc<Self>, shutdown: &Shutdown) {
        let mut state = self.state();
        let mut slots = SbdSlots::new();
        while !shutdown.is_set() {
            if std::mem::replace(&mut slots, self.node.sbd_slots()) != slots {
                state.queue_report();
                self.changed.notify_all();
            }
            if state.cib.refresh(&self.node) {
                state.apply_cib(&self.node, &self.fencer);
            }
            if self.start_jobs(&mut state) {
                self.changed.notify_all();
            }
            let timer = state.executor.deadline().map(|at| at.since(now().monotonic));
            state = self.wait(state, timer.map_or(POLL_INTERVAL, |timer| timer.min(POLL_INTERVAL)));
        }
    }

    pub fn has_active_resources(&self) -> bool {
        self.state().executor.report().values().any(|instance| instance.at_most() > Level::Stopped)
    }

    /// Why the CIB in use is not on this node's disk.
    pub fn unsaved_cib(&self) -> Option<String> {
        self.saver.problem(SAVE_TIMEOUT)
    }

    /// The files with changes of the CIB that only this node had accepted, and that are not in effect.
    pub fn discarded_cibs(&self) -> Vec<PathBuf> {
        self.unshared.discarded()
    }

    /// Tells the coordinator whenever this node's lockspaces or their use have changed.
    pub fn report_lockspaces(&self, shutdown: &Shutdown) {
        let (_, mut before) = self.dlm.reports();
        while !shutdown.is_set() {
            let now = self.dlm.wait_for_new_reports(&before, POLL_INTERVAL);
            if now != before {
                self.state().session.iter_mut().for_each(Session::queue_lockspaces);
                self.changed.notify_all();
            }
            before = now;
        }
    }
}

impl State {
    fn apply_cib(&mut self, node: &Node, fencer: &Fencer) {
        fencer.configure(self.cib.configuration());
        node.set_findings(self.cib.findings().to_vec());
        self.executor.configure(Arc::clone(self.cib.configuration()), now());
        self.record_survivors(node);
        self.alert_of_attributes(node);
    }

    fn record_survivors(&mut self, node: &Node) {
        self.survivors.update(&**node.host(), &self.executor);
    }

    fn queue_report(&mut self) {
        self.session.iter_mut().for_each(Session::queue_report);
    }
}
