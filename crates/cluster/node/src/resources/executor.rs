//! A node's part: it runs agents, watches what they have started, and says what is.

mod halting;
mod leaving;
mod report;
mod unmounting;

use std::collections::{BTreeMap, VecDeque};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cluster_cib::{Element, UnpackedCib, unpack};
use cluster_resources::admin::{Reply, Request, Status};
use cluster_resources::{
    Command, Condition, Configuration, Instance, MonitorOp, Operation, Primitive, Report, Role,
};

use super::agent::{self, Notification};
use super::message::{Absent, CoordinatorMessage, ExecutorMessage, WireViewId, wire_view_id};
use super::store::{CIB, CibError, Store, StoreError};
use crate::channel::{self, ChannelHalf};
use crate::dlm::DlmService;
use crate::node::Node;
use crate::wire::Codec;
use cluster_agents::orphans::{self, Orphans};

/// Who decides and a member may learn of a view one after the other.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);

/// A question may have to wait until all members have written something down.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// How often it is looked whether the daemon ends.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Of what would have to move, whatever is promoted counts for so many others.
const PROMOTED_WEIGHT: u32 = 100;

/// Why the executor cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    #[error("cannot install the tools for resource agents: {0}")]
    Tools(std::io::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{}: {source}", directory.display())]
    Orphans { directory: PathBuf, source: std::io::Error },
}

/// This node's resources.
pub struct Executor {
    node: Arc<Node>,
    codec: Arc<Codec>,
    dlm: Arc<DlmService>,
    store: Store,
    orphans: Orphans,
    unmounter: Mutex<unmounting::Unmounter>,
    state: Mutex<State>,
    /// Anything in the state.
    changed: Condvar,
}

struct State {
    node: Arc<Node>,
    cib: String,
    configuration: Configuration,
    is_stale: bool,
    report: Report,
    survey: report::Survey,
    /// What each was started with: it is stopped in the same way.
    started: BTreeMap<String, Primitive>,
    /// How often something has been done with each; who watches it ends when that changes.
    generations: BTreeMap<String, u64>,
    /// Only one agent at a time has to do with one.
    agents: BTreeMap<String, Arc<Mutex<()>>>,
    /// The last order taken.
    number: u64,
    /// The last one of lockspaces.
    lockspaces_number: u64,
    /// To be said to who decides.
    outbox: VecDeque<ExecutorMessage>,
    /// The connection to the current coordinator, if there is one.
    session: Option<Session>,
    sessions: u64,
    pending_requests: BTreeMap<u64, Sender<Reply>>,
    last_request_id: u64,
    /// Nothing is to be started here.
    is_leaving: bool,
    /// The daemon was told to end.
    is_stopping: bool,
    /// It has asked for its resources to be moved away for that.
    is_evacuating: bool,
    /// What was last logged as keeping it from ending.
    reported_busy: String,
    /// Everything has to be stopped, and is not yet.
    is_halting: bool,
    /// What runs here ran while the others went on without this node.
    is_evicted: bool,
    /// After how many such times everything has been stopped.
    handled_evictions: u64,
}

struct Session {
    number: u64,
    view: WireViewId,
    stream: TcpStream,
}

impl Executor {
    /// A node that has not looked at anything yet.
    ///
    /// # Errors
    /// The configuration that is on the disk cannot be read.
    pub fn new(node: Arc<Node>, codec: Arc<Codec>, dlm: Arc<DlmService>) -> Result<Arc<Self>, ExecutorError> {
        agent::install_tools().map_err(ExecutorError::Tools)?;
        let store = Store::new(Path::new(CIB));
        let cib = store.read()?;
        let configuration: Configuration = apply(&cib, &node);
        let directory = orphans::directory();
        let orphans =
            Orphans::find(&directory).map_err(|source| ExecutorError::Orphans { directory, source })?;
        let state = State {
            node: Arc::clone(&node),
            cib: cib.to_string(),
            configuration,
            is_stale: false,
            report: Report::new(),
            survey: report::Survey::new(node.own_name()),
            started: BTreeMap::new(),
            generations: BTreeMap::new(),
            agents: BTreeMap::new(),
            number: 0,
            lockspaces_number: 0,
            outbox: VecDeque::new(),
            session: None,
            sessions: 0,
            pending_requests: BTreeMap::new(),
            last_request_id: 0,
            is_leaving: false,
            is_stopping: false,
            is_evacuating: false,
            reported_busy: String::new(),
            is_halting: false,
            is_evicted: false,
            handled_evictions: 0,
        };
        let (unmounter, state, changed) = (Mutex::default(), Mutex::new(state), Condvar::new());
        Ok(Arc::new(Self { node, codec, dlm, store, orphans, unmounter, state, changed }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, timeout: Duration) -> MutexGuard<'a, State> {
        self.changed.wait_timeout(state, timeout).unwrap_or_else(PoisonError::into_inner).0
    }

    /// Takes calls of who decides, until the socket is shut down.
    pub fn listen(self: &Arc<Self>, listener: &TcpListener, shutdown: &AtomicBool) {
        for stream in listener.incoming() {
            if shutdown.load(Relaxed) {
                return;
            }
            // Whatever was wrong with one call, the next may be better.
            let Ok(stream) = stream else { continue };
            if !stream.peer_addr().is_ok_and(|caller| self.node.is_node(caller.ip())) {
                continue;
            }
            let executor = Arc::clone(self);
            std::thread::spawn(move || {
                if let Err(why) = executor.serve(stream) {
                    tracing::debug!(%why, "the coordinator's connection has closed");
                }
            });
        }
    }

    fn serve(self: &Arc<Self>, stream: TcpStream) -> std::io::Result<()> {
        let (to, mut from) = channel::accept(stream, &self.codec)?;
        let view: WireViewId = match from.receive()? {
            CoordinatorMessage::Hello(view) => view,
            CoordinatorMessage::Fencer(message) => return self.node.serve_fencer(message, to),
            _ => return Ok(()),
        };
        from.clear_read_timeout()?;
        let mut membership = self.node.membership();
        if wire_view_id(membership.view) != view {
            membership = self.node.wait_for_membership_change(&membership, VIEW_TIMEOUT);
        }
        if wire_view_id(membership.view) != view {
            return Ok(());
        }
        let session = self.begin_session(view, to.clone_stream()?);
        let executor = Arc::clone(self);
        std::thread::spawn(move || executor.send_outbox(session, to));
        while let Ok(message) = from.receive() {
            if !self.handle_message(session, view, message) {
                break;
            }
        }
        self.end_session(session);
        Ok(())
    }

    /// One session at a time: what an earlier one orders from now on is not done.
    fn begin_session(&self, view: WireViewId, stream: TcpStream) -> u64 {
        let mut state = self.state();
        if let Some(earlier) = state.session.take() {
            let _ = earlier.stream.shutdown(Shutdown::Both);
        }
        state.sessions += 1;
        let session = state.sessions;
        state.session = Some(Session { number: session, view, stream });
        // Before the first word: what else runs here would count as what is to go on.
        state.is_evicted |= self.node.membership().evictions != state.handled_evictions;
        state.number = 0;
        state.pending_requests.clear();
        let first = ExecutorMessage::StoredCib { cib: state.cib.clone(), is_stale: state.is_stale };
        state.outbox = VecDeque::from([first]);
        state.lockspaces_number = 0;
        state.queue_report();
        state.queue_lockspace_report(&self.dlm);
        self.changed.notify_all();
        session
    }

    fn end_session(&self, session: u64) {
        let mut state = self.state();
        if let Some(ended) = state.session.take_if(|current| current.number == session) {
            let _ = ended.stream.shutdown(Shutdown::Both);
            // Dropping the senders fails the requests that wait for a reply.
            state.pending_requests.clear();
        }
        self.changed.notify_all();
    }

    /// Says what there is to be said, until the session is over.
    fn send_outbox(&self, session: u64, mut to: ChannelHalf) {
        let mut state = self.state();
        while state.is_in(session) {
            if let Some(message) = state.outbox.pop_front() {
                drop(state);
                if to.send(&message).is_err() {
                    return self.end_session(session);
                }
                state = self.state();
            } else {
                state = self.wait(state, REPLY_TIMEOUT);
            }
        }
    }

    /// Handles a coordinator's message. Returns `false` if its session or view is no longer current.
    fn handle_message(self: &Arc<Self>, session: u64, view: WireViewId, message: CoordinatorMessage) -> bool {
        let mut state = self.state();
        if !state.is_in(session) || wire_view_id(self.node.membership().view) != view {
            return false;
        }
        match message {
            CoordinatorMessage::Hello(_) | CoordinatorMessage::Fencer(_) => return false,
            CoordinatorMessage::StoreCib(cib) => {
                if let Err(why) = self.store_cib(&mut state, cib) {
                    // The new CIB is not acknowledged, so the coordinator does not rely on it.
                    tracing::error!(
                        why = why.to_string(),
                        "cannot save the CIB; resource management waits until it is saved. Check /var/lib/pacemaker/cib"
                    );
                }
            }
            CoordinatorMessage::Execute { number, command } => {
                state.number = number;
                self.start(&mut state, &command);
            }
            CoordinatorMessage::PeerChanged { resource, node, is_up } => {
                if let Some(primitive) = state.started.get(&resource).cloned() {
                    std::thread::spawn(move || {
                        let notification = if is_up {
                            Notification::AfterStart(&node)
                        } else {
                            Notification::AfterStop(&node)
                        };
                        agent::notify(&primitive, notification);
                    });
                }
            }
            CoordinatorMessage::AnnounceAddresses => {
                let is_up = |id: &String| state.report.get(id).is_some_and(|i| i.role > Role::Stopped);
                let addresses = state.started.values().filter(|p| p.agent == "IPaddr2" && is_up(&p.id));
                for primitive in addresses.cloned() {
                    std::thread::spawn(move || agent::announce(primitive));
                }
            }
            CoordinatorMessage::CleanUp(resource) => {
                let state = &mut *state;
                state.number += 1;
                let meant = resource.as_ref().map(|resource| state.configuration.primitives_of(resource));
                for (id, instance) in &mut state.report {
                    if meant.as_ref().is_none_or(|meant| meant.contains(&**id)) && instance.running.is_none()
                    {
                        (instance.failures, instance.failure) = (0, None);
                        instance.condition = Condition::Unknown;
                    }
                }
                state.queue_report();
            }
            CoordinatorMessage::Lockspaces(update) => {
                state.lockspaces_number = update.number;
                self.dlm.apply_update(update);
                state.queue_lockspace_report(&self.dlm);
            }
            CoordinatorMessage::Absent(Absent { absence_states, unmanaged, awaited }) => {
                self.node.merge_absences(absence_states, unmanaged, awaited)
            }
            CoordinatorMessage::Reply(request_id, reply) => {
                if let Some(requester) = state.pending_requests.remove(&request_id) {
                    // The client may have given up.
                    let _ = requester.send(reply);
                }
            }
        }
        self.changed.notify_all();
        true
    }

    fn store_cib(&self, state: &mut State, cib: String) -> Result<(), CibError> {
        let element = Element::parse(&cib)?;
        self.store.write(&cib)?;
        state.configuration = apply(&element, &self.node);
        state.is_stale = false;
        state.cib.clone_from(&cib);
        state.outbox.push_back(ExecutorMessage::StoredCib { cib, is_stale: false });
        Ok(())
    }

    /// Has an agent do something, unless one does already.
    fn start(self: &Arc<Self>, state: &mut State, command: &Command) {
        let id = &command.resource;
        let configured = state.configuration.primitive(id);
        let primitive = match command.operation {
            Operation::Stop | Operation::Demote => state.started.get(id).or(configured),
            _ => configured,
        };
        let Some(primitive) = primitive.cloned() else { return state.queue_report() };
        let unknown = || Instance { condition: Condition::Unknown, ..Instance::default() };
        let instance = state.report.entry(id.clone()).or_insert_with(unknown);
        if instance.running.is_none() {
            instance.running = Some(command.operation);
            *state.generations.entry(id.clone()).or_default() += 1;
            let (executor, operation) = (Arc::clone(self), command.operation);
            std::thread::spawn(move || executor.perform(&primitive, operation));
        }
        state.queue_report();
    }

    fn perform(self: &Arc<Self>, primitive: &Primitive, operation: Operation) {
        let id = &primitive.id;
        self.orphans.await_all();
        self.release_before(primitive, operation);
        let agent = Arc::clone(self.state().agents.entry(id.clone()).or_default());
        let turn = agent.lock().unwrap_or_else(PoisonError::into_inner);
        let timeout = primitive.timeouts[&operation];
        let members: Vec<String> = self.node.membership().members.into_keys().collect();
        let outcome = agent::run(primitive, operation, None, timeout, &members);
        drop(turn);
        let mut state = self.state();
        let Some(instance) = state.report.get_mut(id) else { return };
        instance.running = None;
        instance.apply_result(outcome.clone());
        let what = operation.name();
        match instance.condition {
            Condition::Good if operation != Operation::Monitor => {
                tracing::info!(resource = id, "{what}: done")
            }
            Condition::Failed | Condition::Stuck => {
                tracing::error!(
                    resource = id,
                    status = outcome.status,
                    said = outcome.output,
                    "{what}: failed; fix the cause in the agent's output, then run `crm resource cleanup`"
                );
            }
            _ => {}
        }
        if matches!(operation, Operation::Start | Operation::Monitor) {
            instance.runs_as(primitive);
            state.started.insert(id.clone(), primitive.clone());
        }
        state.queue_report();
        let up = |role| state.report.values().filter(|instance| instance.role >= role).count() as u32;
        // Moving a writer takes longest.
        self.node.set_weight(up(Role::Started) + PROMOTED_WEIGHT * up(Role::Promoted));
        self.start_monitors(&mut state, primitive);
        self.changed.notify_all();
    }

    /// Begins what repeats as long as it is as it is now.
    fn start_monitors(self: &Arc<Self>, state: &mut State, primitive: &Primitive) {
        let instance = &state.report[&primitive.id];
        if instance.role == Role::Stopped || instance.condition != Condition::Good {
            return;
        }
        let turn = *state.generations.entry(primitive.id.clone()).or_default();
        let due =
            primitive.monitors.iter().filter(|monitor| monitor.role.is_none_or(|role| role == instance.role));
        for &monitor in due {
            let (executor, primitive) = (Arc::clone(self), primitive.clone());
            std::thread::spawn(move || executor.run_monitor(&primitive, monitor, turn));
        }
    }

    fn run_monitor(self: &Arc<Self>, primitive: &Primitive, monitor: MonitorOp, turn: u64) {
        let id = &primitive.id;
        let is_over = |state: &State| state.generations.get(id) != Some(&turn);
        let is_paused = |state: &State| state.configuration.is_paused(id, self.node.own_name());
        loop {
            let is_running = |state: &mut State| !is_over(state) && !is_paused(state);
            let waited = self.changed.wait_timeout_while(self.state(), monitor.interval, is_running);
            let state = waited.unwrap_or_else(PoisonError::into_inner).0;
            let waited = self.changed.wait_while(state, |state| !is_over(state) && is_paused(state));
            let mut state = waited.unwrap_or_else(PoisonError::into_inner);
            if is_over(&state) {
                return;
            }
            let agent = Arc::clone(state.agents.entry(id.clone()).or_default());
            drop(state);
            let held = agent.lock().unwrap_or_else(PoisonError::into_inner);
            if is_over(&self.state()) {
                return;
            }
            let outcome =
                agent::run(primitive, Operation::Monitor, Some(monitor.interval), monitor.timeout, &[]);
            drop(held);
            let mut state = self.state();
            // It may have seen the beginning of an administrator's work.
            if is_paused(&state) {
                continue;
            }
            // What has been done with it meanwhile counts, and not what was seen before.
            let Some(instance) = state.report.get_mut(id).filter(|instance| instance.running.is_none())
            else {
                return;
            };
            let before = instance.clone();
            instance.apply_result(outcome.clone());
            if *instance != before {
                tracing::error!(
                    resource = id,
                    status = outcome.status,
                    said = outcome.output,
                    "monitor found an unexpected resource state; see the agent's output and `crm status`"
                );
                *state.generations.entry(id.clone()).or_default() += 1;
                state.queue_report();
                self.start_monitors(&mut state, primitive);
                self.changed.notify_all();
            }
        }
    }

    /// Answers a tool or an agent of this node.
    pub fn handle_request(&self, request: Request) -> Reply {
        let mut state = self.state();
        if let Request::Score { resource, score } = request {
            let Some(instance) = state.report.get_mut(&resource) else {
                return Reply::Refused(format!("there is no resource `{resource}`"));
            };
            if instance.promotion_score != score {
                instance.promotion_score = score;
                state.queue_report();
                self.changed.notify_all();
            }
            return Reply::Done;
        }
        if state.session.is_none() {
            return match request {
                Request::Status => Reply::Status(Status {
                    cib: state.cib.clone(),
                    coordinator: None,
                    has_quorum: false,
                    reports: BTreeMap::from([(self.node.own_name().to_owned(), state.report.clone())]),
                    nodes: self.node.names().map(|(_, name)| name.to_owned()).collect(),
                    ..Status::default()
                }),
                _ => Reply::Refused("the cluster is still forming: try again".to_owned()),
            };
        }
        let (requester, answer) = channel();
        state.last_request_id += 1;
        let request_id = state.last_request_id;
        state.pending_requests.insert(request_id, requester);
        state.outbox.push_back(ExecutorMessage::Request(request_id, request));
        self.changed.notify_all();
        drop(state);
        let mut reply = answer.recv_timeout(REPLY_TIMEOUT).unwrap_or_else(|_| {
            Reply::Refused(
                "no reply from the coordinator (DC): it has failed or is waiting for a node; check with `crm status` whether the request took effect".to_owned(),
            )
        });
        if let Reply::Status(status) = &mut reply {
            self.state().survey.complete(status);
        }
        reply
    }

    /// Says when there are other lockspaces here, or they are used otherwise.
    pub fn report_lockspaces(&self, shutdown: &AtomicBool) {
        let (_, mut before) = self.dlm.reports();
        while !shutdown.load(Relaxed) {
            let now = self.dlm.wait_for_new_reports(&before, POLL_INTERVAL);
            if now != before {
                self.state().queue_lockspace_report(&self.dlm);
                self.changed.notify_all();
            }
            before = now;
        }
    }
}

/// What a CIB means on this node. The node is told the parts that concern membership.
fn apply(cib: &Element, node: &Node) -> Configuration {
    let UnpackedCib { configuration, findings, .. } = unpack(cib);
    let configuration: Configuration = configuration.on_node(node.own_name());
    node.configure(&cluster_cib::read(cib, &jiff::Zoned::now()).configuration);
    node.set_findings(findings);
    configuration
}

impl State {
    fn is_in(&self, session: u64) -> bool {
        self.session.as_ref().is_some_and(|current| current.number == session)
    }

    fn queue_lockspace_report(&mut self, dlm: &DlmService) {
        let (incarnation, reports) = dlm.reports();
        self.outbox.retain(|message| !matches!(message, ExecutorMessage::Lockspaces { .. }));
        self.outbox.push_back(ExecutorMessage::Lockspaces {
            number: self.lockspaces_number,
            incarnation,
            reports,
        });
    }

    fn queue_report(&mut self) {
        self.publish();
        let report = ExecutorMessage::Report {
            number: self.number,
            report: self.report.clone(),
            is_leaving: self.is_leaving,
            is_evicted: self.is_evicted,
            absence_states: Some(self.node.membership().absence_states),
        };
        // Only the latest counts.
        self.outbox.retain(|message| !matches!(message, ExecutorMessage::Report { .. }));
        self.outbox.push_back(report);
    }
}
