//! The connection to the coordinator. A node obeys only the coordinator of its own view, and one at a time.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_cib::Element;
use cluster_controller::{Origin, Ticket};
use cluster_manager_api::{Level, Reply, Request};
use cluster_model::Call;
use threads::MutexGuard;
use threads::mpsc::{Receiver, Sender, channel};

use super::{ResourceService, SAVE_TIMEOUT, State};
use crate::channel::{Channel, ChannelSender};
use crate::host::{Listener, Socket};
use crate::resources::cib::Cib;
use crate::resources::message::{
    Absent, CoordinatorMessage, MemberMessage, ShutdownReport, WireViewId, wire_view_id,
};
use crate::resources::now;

/// A member may install a view this much later than its coordinator.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);

/// The sending thread is woken for each message, so this only bounds a missed wake-up.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Session {
    number: u64,
    view: WireViewId,
    socket: Arc<dyn Socket>,
    /// The number of the coordinator's last numbered message.
    received: u64,
    /// The number of its last lockspace update.
    lockspaces_received: u64,
    outbox: VecDeque<Outgoing>,
    /// The local clients that wait for a reply, by request id.
    clients: BTreeMap<u64, Sender<Reply>>,
    last_request_id: u64,
}

/// Reports are composed when they are sent, so any number of changes cost one message.
enum Outgoing {
    Report,
    Lockspaces,
    Message(MemberMessage),
}

impl Session {
    /// A queued report keeps its place, so that it precedes the requests that were made after a change.
    pub fn queue_report(&mut self) {
        if !self.outbox.iter().any(|outgoing| matches!(outgoing, Outgoing::Report)) {
            self.outbox.push_back(Outgoing::Report);
        }
    }

    pub fn queue_lockspaces(&mut self) {
        if !self.outbox.iter().any(|outgoing| matches!(outgoing, Outgoing::Lockspaces)) {
            self.outbox.push_back(Outgoing::Lockspaces);
        }
    }

    /// Forwards a client's request. The receiver fails if the session ends first.
    pub fn ask(&mut self, request: Request) -> Receiver<Reply> {
        let (client, reply) = channel();
        self.last_request_id += 1;
        self.clients.insert(self.last_request_id, client);
        self.outbox.push_back(Outgoing::Message(MemberMessage::Request(self.last_request_id, request)));
        reply
    }

    fn acknowledge(&mut self, number: u64, result: Result<(), String>) {
        self.received = number;
        if let Err(why) = result {
            self.outbox.push_front(Outgoing::Message(MemberMessage::Refused { number, why }));
        }
        self.queue_report();
    }
}

impl ResourceService {
    /// Accepts connections from other nodes, until the listener is stopped.
    pub fn listen(self: &Arc<Self>, listener: &dyn Listener) {
        while let Some((stream, caller)) = listener.accept() {
            if !self.node.is_node(caller) {
                continue;
            }
            let service = Arc::clone(self);
            self.channels.admission().spawn(stream, caller, move |stream, ticket| {
                if let Err(why) =
                    service.channels.accept(stream, ticket).and_then(|channel| service.serve(channel))
                {
                    tracing::debug!(%why, "the coordinator's connection has closed");
                }
            });
        }
    }

    fn serve(self: &Arc<Self>, mut channel: Channel) -> io::Result<()> {
        match channel.from.receive()? {
            CoordinatorMessage::Hello(view) => {
                let _link = self.channels.register(&channel)?;
                self.obey(view, channel)
            }
            CoordinatorMessage::Fencer(message) => self.fencer.serve(message, channel.to),
            _ => Ok(()),
        }
    }

    /// Follows the coordinator of `view` until the channel or the view ends.
    pub fn obey(self: &Arc<Self>, view: WireViewId, Channel { to, mut from, .. }: Channel) -> io::Result<()> {
        from.clear_read_timeout()?;
        let mut membership = self.node.membership();
        if wire_view_id(membership.view) != view {
            membership = self.node.wait_for_membership_change(&membership, VIEW_TIMEOUT);
        }
        if wire_view_id(membership.view) != view {
            return Ok(());
        }
        let number = self.begin_session(view, Arc::clone(to.socket()));
        let service = Arc::clone(self);
        threads::spawn(move || service.send_outbox(number, to));
        while from.receive().is_ok_and(|message| self.handle_message(number, message)) {}
        self.end_session_if(|session| session.number == number);
        Ok(())
    }

    fn begin_session(&self, view: WireViewId, socket: Arc<dyn Socket>) -> u64 {
        let mut state = self.state();
        state.end_session();
        state.sessions += 1;
        let membership = self.node.membership();
        // The first report must already say so, or the coordinator would count on what is about to be stopped.
        state.is_evicted |= membership.is_evicted;
        state.executor.set_coordinator(membership.is_coordinator, now());
        let cib = MemberMessage::StoredCib {
            cib: state.cib.text().to_owned(),
            is_stale: state.is_stale,
            is_unsaved: self.unsaved_cib().is_some(),
        };
        state.session = Some(Session {
            number: state.sessions,
            view,
            socket,
            received: 0,
            lockspaces_received: 0,
            outbox: VecDeque::from([Outgoing::Message(cib), Outgoing::Report, Outgoing::Lockspaces]),
            clients: BTreeMap::new(),
            last_request_id: 0,
        });
        self.changed.notify_all();
        state.sessions
    }

    /// Ends the session unless it belongs to this view.
    pub(super) fn end_session_outside(&self, view: WireViewId) {
        self.end_session_if(|session| session.view != view);
    }

    fn end_session_if(&self, is_over: impl Fn(&Session) -> bool) {
        let mut state = self.state();
        if state.session.as_ref().is_some_and(is_over) {
            state.end_session();
        }
        self.changed.notify_all();
    }

    fn send_outbox(&self, number: u64, mut to: ChannelSender) {
        let mut state = self.state();
        while let Some(session) = state.session.as_mut().filter(|session| session.number == number) {
            let received = session.received;
            let lockspaces_received = session.lockspaces_received;
            let message = match session.outbox.pop_front() {
                None => {
                    state = self.wait(state, IDLE_TIMEOUT);
                    continue;
                }
                Some(Outgoing::Message(message)) => message,
                Some(Outgoing::Lockspaces) => {
                    let (incarnation, reports) = self.dlm.reports();
                    // The coordinator starts no lockspace without this node's report, so no member can join one
                    // by the other protocol.
                    if self.dlm.is_on_corosync() && !reports.is_empty() {
                        continue;
                    }
                    MemberMessage::Lockspaces { number: lockspaces_received, incarnation, reports }
                }
                Some(Outgoing::Report) => MemberMessage::Report {
                    number: received,
                    report: state.executor.report(),
                    is_leaving: state.is_leaving,
                    is_evicted: state.is_evicted,
                    absence_states: self.node.membership().absence_states,
                    attributes: state.executor.attributes(),
                    pending: state.executor.pending(Origin::Session(number)),
                    shutdown: ShutdownReport {
                        is_shutting_down: state.is_evacuating,
                        locks: state.shutdown_locks.clone(),
                    },
                    sbd_slots: self.node.sbd_slots(),
                },
            };
            drop(state);
            if to.send(&message).is_err() {
                return self.end_session_if(|session| session.number == number);
            }
            state = self.state();
        }
    }

    /// Returns false if the session or its view is over.
    fn handle_message(self: &Arc<Self>, number: u64, message: CoordinatorMessage) -> bool {
        let mut guard = self.state();
        let state: &mut State = &mut guard;
        let view = wire_view_id(self.node.membership().view);
        let Some(session) = state.session.as_mut().filter(|own| (own.number, own.view) == (number, view))
        else {
            return false;
        };
        let origin: Origin = Origin::Session(number);
        match message {
            CoordinatorMessage::Hello(_) | CoordinatorMessage::Fencer(_) => return false,
            CoordinatorMessage::Capable => {}
            CoordinatorMessage::StoreCib(cib) => return self.receive_cib(guard, number, cib),
            CoordinatorMessage::Task { number, task } => {
                state.executor.submit(Ticket { origin, number }, task, now());
                session.acknowledge(number, Ok(()));
            }
            CoordinatorMessage::CleanUp(resource) => {
                state.executor.clean_up(resource.as_deref(), now());
                session.acknowledge(session.received + 1, Ok(()));
            }
            CoordinatorMessage::SetAttribute { number, update } => {
                session.acknowledge(
                    number,
                    state.executor.set_attribute(update, now()).map_err(|why| why.to_string()),
                );
            }
            CoordinatorMessage::Fail { number, resource } => {
                let refusal =
                    || format!("`{resource}` is not active on {}, or is busy", self.node.own_name());
                let has_failed = state.executor.fail(&resource, now());
                session.acknowledge(number, has_failed.then_some(()).ok_or_else(refusal));
                if has_failed {
                    state.alert_of_failure(self.node.own_name(), &resource);
                }
            }
            CoordinatorMessage::PeerChanged { resource, node, is_up } => {
                let action = if is_up { "start" } else { "stop" };
                if let Some(call) = state.executor.notification(&resource, "post", action, &node) {
                    // It bypasses the resource's queue, where an action may be hanging on the lost peer.
                    let service = Arc::clone(self);
                    threads::spawn(move || drop(service.call_agent(call)));
                }
            }
            CoordinatorMessage::AnnounceAddresses => {
                let calls =
                    state.executor.active(Level::Started).map(|(_, own)| own.call("monitor", Duration::ZERO));
                for call in calls.filter(|call: &Call| call.agent.name == "IPaddr2") {
                    let host = Arc::clone(self.node.host());
                    threads::spawn(move || host.announce_address(&call));
                }
            }
            CoordinatorMessage::Lockspaces(update) => {
                session.lockspaces_received = update.number;
                self.dlm.apply_update(update);
                session.queue_lockspaces();
            }
            CoordinatorMessage::Absent(Absent { absence_states, unmanaged, awaited, sbd_slots }) => {
                // The coordinator sends this only once all members have the same CIB.
                if !self.is_alone() && self.unshared.note_shared() {
                    self.saver.submit(state.cib.text().to_owned());
                }
                self.node.adopt_sbd_slots(sbd_slots);
                self.node.merge_absences(absence_states, unmanaged, awaited)
            }
            CoordinatorMessage::ShutdownLocks(locks) => {
                state.shutdown_locks = locks;
                session.queue_report();
            }
            CoordinatorMessage::Reply(request_id, reply) => {
                // The client may have given up.
                let _ = session.clients.remove(&request_id).map(|client| client.send(reply));
            }
        }
        self.start_jobs(state);
        self.changed.notify_all();
        true
    }

    fn is_alone(&self) -> bool {
        self.node.membership().members.len() == 1
    }

    /// Uses a new CIB at once, and acknowledges it when it is saved or cannot be. Returns false if it is malformed.
    fn receive_cib(&self, mut state: MutexGuard<'_, State>, number: u64, cib: String) -> bool {
        let Ok(element) = Element::parse(&cib) else { return false };
        self.unshared.note_replacement(&state.cib, &element, self.is_alone());
        state.cib = Cib::new(element, &self.node);
        state.is_stale = false;
        state.apply_cib(&self.node, &self.fencer);
        self.saver.submit(cib.clone());
        drop(state);
        let is_unsaved = self.saver.wait(SAVE_TIMEOUT).is_err();
        if let Some(session) = self.state().session.as_mut().filter(|session| session.number == number) {
            session.outbox.push_back(Outgoing::Message(MemberMessage::StoredCib {
                cib,
                is_stale: false,
                is_unsaved,
            }));
        }
        self.changed.notify_all();
        true
    }
}

impl State {
    /// Dropping the session fails the requests that wait for a reply.
    fn end_session(&mut self) {
        if let Some(ended) = self.session.take() {
            ended.socket.shutdown();
            self.executor.withdraw(Origin::Session(ended.number));
        }
    }
}
