//! A node's lock manager: its lockspaces, their local clients, and the sessions with other nodes.

mod groups;
mod recovery_watch;
mod requests;
mod resume;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_api::dlm::admin::{LockspaceReport, LockspaceStatus, MembersChange, PlockStatus, ResourceStatus};
use cluster_api::dlm::{ClientEvent, ClientRequest};
use cluster_format::NodeId;
use cluster_format::dlm::{Body, Packet, RcomBody, lockspace_id};
use serde::{Deserialize, Serialize};

use super::lockspace::{Effect, Lockspace};
use super::lockspace_membership::LockspaceCommand;
use super::midcomms::MidcommsNode;
use crate::invariants::InvariantCheck;
use groups::GroupLink;
pub(crate) use groups::PlockCall;
use recovery_watch::RecoveryWatch;
use requests::RequestError;
use resume::ResumeState;

/// Identifies the connection of one local client.
pub type ClientId = u64;

/// An action for the caller to perform: send a packet to a peer, deliver an event to a local client, or
/// disconnect a client whose locks are no longer valid.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Output {
    /// Sends a DLM packet to another node. Packets without a sequence number are not retransmitted, so they
    /// may be lost.
    Packet(NodeId, Packet),
    /// Delivers an event to a local client.
    Event(ClientId, ClientEvent),
    /// Closes the connection of a client whose locks are no longer valid.
    Disconnect(ClientId),
}

/// The lock manager of one node, as a state machine without I/O.
///
/// The caller passes in client requests, packets from peers and the coordinator's membership changes, calls
/// [`retry`](Self::retry) periodically, and performs the [`Output`]s. Requests that arrive while a lockspace
/// is stopped or recovering are deferred in order. The locks of a client that dies while it needs recovery
/// are never released one by one: the node leaves the lockspace instead.
#[derive(Debug, Deserialize, Serialize)]
pub struct Manager {
    me: NodeId,
    has_kernel_peers: bool,
    lockspaces: BTreeMap<String, LockspaceEntry>,
    /// The lockspace that each client has joined.
    clients: BTreeMap<ClientId, String>,
    midcomms: BTreeMap<NodeId, MidcommsNode>,
    #[serde(skip)]
    check: InvariantCheck,
}

/// One DLM lockspace on this node, together with its membership state and the local processes that use it.
#[derive(Debug, Deserialize, Serialize)]
struct LockspaceEntry {
    id: u32,
    lockspace: Lockspace,
    is_started: bool,
    /// The lockspace has been started at least once, so its member list is meaningful.
    was_started: bool,
    last_change: MembersChange,
    /// The members with which the lockspace last completed recovery.
    last_running_members: Vec<NodeId>,
    generation: u32,
    /// Lockspace members that failed instead of leaving cleanly.
    lost: BTreeSet<NodeId>,
    /// The lockspace must be dropped before it serves another client. Either this node has begun to leave it, or a
    /// client died while changing shared data, and the other members drop its locks during their recovery.
    must_leave: bool,
    clients: BTreeMap<ClientId, Client>,
    /// For each lock id, the owning client and the client's own id for the lock.
    owners: BTreeMap<u32, (ClientId, u64)>,
    /// Persistent locks whose clients have disconnected.
    orphans: BTreeSet<u32>,
    /// Requests that wait for the lockspace to run. `None` stands for the client's disconnect.
    deferred: VecDeque<(ClientId, Option<ClientRequest>)>,
    /// Used only with kernel peers.
    group: GroupLink,
}

#[derive(Debug, Default, Deserialize, Serialize)]
struct Client {
    has_joined: bool,
    /// Whether the client writes to shared storage, so that other nodes must recover the data that it was
    /// changing if it dies.
    needs_recovery: bool,
    /// Kernel nodes recover that data only if this node fails.
    needs_fencing: bool,
    /// The client has disconnected, and its locks are being released.
    is_gone: bool,
    recovery_watch: Option<RecoveryWatch>,
    resume: ResumeState,
    /// Maps the id by which this client names each of its locks to the DLM lock id in the lockspace.
    locks: BTreeMap<u64, u32>,
}

impl Manager {
    /// Creates the lock manager of node `me`, without lockspaces.
    pub fn new(me: NodeId) -> Self {
        Self {
            me,
            has_kernel_peers: false,
            lockspaces: BTreeMap::new(),
            clients: BTreeMap::new(),
            midcomms: BTreeMap::new(),
            check: InvariantCheck::default(),
        }
    }

    /// Creates the lock manager of a node whose lockspaces can have members with the kernel's DLM.
    pub fn with_kernel_peers(me: NodeId) -> Self {
        Self { has_kernel_peers: true, ..Self::new(me) }
    }

    /// The state of each lockspace on this node, by name, for the coordinator.
    pub fn reports(&self) -> BTreeMap<String, LockspaceReport> {
        // Do not join a new lockspace while a FIN handshake is in progress: the peer could be a member.
        let is_leaving = self.midcomms.values().any(MidcommsNode::is_closing);
        let entries = self.lockspaces.iter().filter(|(_, entry)| entry.was_started || !is_leaving);
        entries.map(|(name, entry)| (name.clone(), entry.report())).collect()
    }

    /// Applies the coordinator's stop, start or drop command to the named lockspace.
    pub fn apply_change(&mut self, name: &str, change: LockspaceCommand, out: &mut Vec<Output>) {
        let Some(entry) = self.lockspaces.get_mut(name) else { return };
        match change {
            LockspaceCommand::Stop => entry.stop(),
            LockspaceCommand::Start { members, new, initial_sequence }
                if members.contains(&self.me) && !entry.is_started =>
            {
                let lost: Vec<NodeId> =
                    entry.lost.iter().filter(|node| !members.contains(node)).copied().collect();
                entry.last_change = entry.count_member_changes(&members);
                entry.is_started = true;
                entry.was_started = true;
                if entry.last_change.left + entry.last_change.failed > 0 {
                    // Clients must learn of the failure before they get any lock that it frees.
                    let to_notify = entry.clients.iter().filter(|(_, client)| client.needs_recovery);
                    out.extend(to_notify.map(|(id, _)| Output::Event(*id, ClientEvent::NodeFailed)));
                }
                let mut effects = Vec::new();
                let departed_slots = entry.lockspace.start(members, &new, &mut effects);
                for (id, client) in &mut entry.clients {
                    let event: Option<ClientEvent> =
                        client.recovery_watch.as_mut().and_then(|watch| watch.start(&departed_slots));
                    out.extend(event.map(|event| Output::Event(*id, event)));
                }
                if self.has_kernel_peers {
                    let members = entry.lockspace.members().to_vec();
                    self.open_kernel_sessions(&members, &new);
                } else {
                    self.restart_sessions(name, &lost, &new, initial_sequence);
                }
                self.perform_effects(name, effects, out);
                self.run_deferred(name, out);
            }
            LockspaceCommand::Start { .. } => {}
            // A client may have joined since the coordinator decided.
            LockspaceCommand::Drop if entry.clients.is_empty() => drop(self.lockspaces.remove(name)),
            LockspaceCommand::Drop => {
                let clients = std::mem::take(&mut entry.clients);
                let deferred = std::mem::take(&mut entry.deferred);
                *entry = LockspaceEntry { clients, deferred, ..LockspaceEntry::new(name, self.me) };
            }
        }
        self.close_unused_sessions(out);
        self.check_invariants();
    }

    /// Drops and creates sessions when the coordinator starts the named lockspace.
    fn restart_sessions(&mut self, name: &str, lost: &[NodeId], new: &[NodeId], initial_sequence: u32) {
        let entries = &self.lockspaces;
        let has = |entry: &LockspaceEntry, node: &NodeId| {
            entry.lockspace.members().contains(node) && !entry.lost.contains(node)
        };
        // Drop the sessions with failed nodes: their packets will never be acknowledged.
        self.midcomms
            .retain(|node, _| !lost.contains(node) || entries.values().any(|entry| has(entry, node)));
        let others: Vec<&LockspaceEntry> =
            entries.iter().filter(|(other, _)| *other != name).map(|(_, entry)| entry).collect();
        for node in entries[name].lockspace.members().iter().filter(|node| **node != self.me) {
            // Both sides restart the session, so neither needs the old packets or a FIN.
            let is_new = new.contains(node) || new.contains(&self.me);
            if is_new && !others.iter().any(|entry| has(entry, node)) {
                self.midcomms.insert(*node, MidcommsNode::with_initial_sequence(self.me, initial_sequence));
            }
        }
    }

    /// Drops the session with a node that failed or left the cluster. Later packets from it belong to a new
    /// incarnation.
    pub fn remove_node(&mut self, node: NodeId) {
        self.midcomms.remove(&node);
        for entry in self.lockspaces.values_mut().filter(|entry| entry.lockspace.members().contains(&node)) {
            entry.lost.insert(node);
        }
    }

    /// Discards all lockspaces and sessions after this node was evicted. Returns the clients, whose locks are
    /// now invalid.
    pub fn abandon(&mut self) -> Vec<ClientId> {
        self.midcomms.clear();
        self.lockspaces.clear();
        std::mem::take(&mut self.clients).into_keys().collect()
    }

    /// Stops all lockspaces until the coordinator restarts them, because this node may have been evicted.
    pub fn pause(&mut self) {
        self.lockspaces.values_mut().filter(|entry| entry.is_started).for_each(LockspaceEntry::stop);
    }

    /// Handles a request from a local client. Lock operations are deferred while the lockspace is not
    /// running.
    pub fn handle_request(&mut self, client: ClientId, request: ClientRequest, out: &mut Vec<Output>) {
        if let ClientRequest::Join(name) = request {
            if self.clients.contains_key(&client) {
                return out.push(refusal(client, &RequestError::AlreadyJoined));
            }
            self.clients.insert(client, name.clone());
            let entry =
                self.lockspaces.entry(name.clone()).or_insert_with(|| LockspaceEntry::new(&name, self.me));
            // The other members may be recovering without this node, and moving its resources to new masters.
            entry.must_leave |= entry.was_started && !entry.is_started && !entry.is_wanted();
            entry.clients.insert(client, Client::default());
            return self.run_deferred(&name, out);
        }
        let Some(name) = self.clients.get(&client).cloned() else {
            let is_resume = matches!(request, ClientRequest::Resume(_));
            return out.push(refusal(
                client,
                if is_resume { &RequestError::NotResumable } else { &RequestError::NotJoined },
            ));
        };
        let entry = self.entry_mut(&name);
        if let ClientRequest::RequireRecovery | ClientRequest::RequireFencing | ClientRequest::MarkClean =
            request
        {
            if let Some(client_state) = entry.clients.get_mut(&client) {
                client_state.needs_recovery = request != ClientRequest::MarkClean;
                client_state.needs_fencing = request == ClientRequest::RequireFencing;
            }
            return;
        }
        if request != ClientRequest::WatchRecovery {
            entry.deferred.push_back((client, Some(request)));
        } else if let Some(client_state) = entry.clients.get_mut(&client) {
            client_state.recovery_watch = Some(RecoveryWatch::new());
        }
        self.run_deferred(&name, out);
    }

    /// Handles a client's disconnect by releasing its locks. If the client needed recovery, the node instead
    /// leaves the lockspace and disconnects its other clients.
    pub fn disconnect_client(&mut self, client: ClientId, out: &mut Vec<Output>) {
        let Some(name) = self.clients.remove(&client) else { return };
        if self.has_kernel_peers && self.remove_waiting_client(&name, client) {
            return self.check_invariants();
        }
        let entry = self.entry_mut(&name);
        if entry.clients.get(&client).is_some_and(|client_state| client_state.needs_recovery)
            && entry.was_started
        {
            entry.must_leave = true;
            entry.group.needs_fencing |=
                entry.clients.values().any(|client_state| client_state.needs_fencing);
            entry.deferred.clear();
            entry.owners.clear();
            for other in std::mem::take(&mut entry.clients).into_keys().filter(|other| *other != client) {
                self.clients.remove(&other);
                out.push(Output::Disconnect(other));
            }
            return self.check_invariants();
        }
        self.entry_mut(&name).deferred.push_back((client, None));
        self.run_deferred(&name, out);
    }

    /// Handles a packet from a peer: acknowledges it and passes it to its lockspace.
    pub fn receive(&mut self, from: NodeId, packet: Packet, out: &mut Vec<Output>) {
        let has_session = match self.has_kernel_peers {
            true => self.midcomms.contains_key(&from),
            false => self.shares_lockspace_with(from),
        };
        if let Some(sequence) = packet.sequence
            && !has_session
        {
            // The sender shares no lockspace with this node: it is leaving, has left or was evicted.
            // Acknowledge the packet so that it can finish.
            let body = Body::Ack(sequence.wrapping_add(1));
            out.push(Output::Packet(from, Packet { from: self.me, sequence: None, body }));
            if let Some(session) = self.midcomms.get_mut(&from)
                && packet.body == Body::Fin
            {
                session.receive_fin();
            }
            return self.close_unused_sessions(out);
        }
        if matches!(packet.body, Body::Fin | Body::Ack(_)) && !self.midcomms.contains_key(&from) {
            return;
        }
        let (payload, ack) = if packet.sequence.is_none() && !matches!(packet.body, Body::Ack(_)) {
            // An unsequenced packet must not create a session on one side only.
            (Some(packet.body), None)
        } else {
            self.midcomms.entry(from).or_insert_with(|| MidcommsNode::new(self.me)).receive(packet)
        };
        out.extend(ack.map(|ack| Output::Packet(from, ack)));
        let (id, mut effects) = match &payload {
            Some(
                Body::Message { lockspace, .. }
                | Body::Rcom { lockspace, .. }
                | Body::Plock { lockspace, .. },
            ) => (*lockspace, Vec::new()),
            _ => return self.close_unused_sessions(out),
        };
        let Some((name, entry)) = self.lockspaces.iter_mut().find(|(_, entry)| entry.id == id) else {
            return;
        };
        if self.has_kernel_peers && entry.lost.contains(&from) && !is_status_request(payload.as_ref()) {
            return;
        }
        match payload {
            Some(Body::Message { message, .. }) => entry.lockspace.receive(from, message, &mut effects),
            Some(Body::Rcom { rcom, .. }) => entry.lockspace.receive_rcom(from, rcom, &mut effects),
            Some(Body::Plock { message, .. }) => entry.lockspace.receive_plock(from, message, &mut effects),
            _ => {}
        }
        let name = name.clone();
        self.perform_effects(&name, effects, out);
        self.run_deferred(&name, out);
    }

    /// Whether `node` is a member of any local lockspace.
    fn shares_lockspace_with(&self, node: NodeId) -> bool {
        self.lockspaces.values().any(|entry| entry.lockspace.members().contains(&node))
    }

    /// The packets to retransmit to `node` after a reconnect.
    pub fn unacked(&self, node: NodeId) -> Vec<Packet> {
        self.midcomms.get(&node).into_iter().flat_map(MidcommsNode::unacked).cloned().collect()
    }

    /// A packet without effect, which shows `node` that a new connection comes from a lock manager.
    pub fn greeting(&self, node: NodeId) -> Packet {
        self.midcomms.get(&node).map_or_else(|| MidcommsNode::new(self.me).idle_ack(), MidcommsNode::idle_ack)
    }

    /// The clients that write to shared storage and have therefore requested recovery.
    pub fn clients_needing_recovery(&self) -> impl Iterator<Item = ClientId> {
        let clients = self.lockspaces.values().flat_map(|entry| &entry.clients);
        clients.filter(|(_, client)| client.needs_recovery).map(|(id, _)| *id)
    }

    /// The peers that have not acknowledged all packets.
    pub fn nodes_with_unacked(&self) -> impl Iterator<Item = NodeId> {
        self.midcomms.iter().filter(|(_, session)| session.unacked().next().is_some()).map(|(node, _)| *node)
    }

    /// Whether the node has no lockspaces and has closed all sessions with its peers.
    pub fn is_idle(&self) -> bool {
        self.lockspaces.is_empty() && self.midcomms.is_empty()
    }

    /// The number of locks and resources in all lockspaces, including those of other nodes.
    pub fn size(&self) -> usize {
        self.lockspaces.values().map(|entry| entry.lockspace.size()).sum()
    }

    /// Whether serializing loses nothing, because no lockspace is recovering. A daemon's successor reads that form, so a
    /// change of any field in it needs a new version of the hand-over record.
    pub fn is_serializable(&self) -> bool {
        self.lockspaces.values().all(|entry| entry.lockspace.is_running())
    }

    /// Repeats unanswered recovery requests and unacknowledged packets, and limits the unused resources. Call it
    /// periodically.
    pub fn retry(&mut self, out: &mut Vec<Output>) {
        self.for_each_lockspace(|lockspace, effects| lockspace.drop_surplus_resources(effects), out);
        self.for_each_lockspace(|lockspace, effects| lockspace.retry_recovery(effects), out);
        for (node, session) in &mut self.midcomms {
            if session.poll_retransmit() {
                out.extend(session.unacked().map(|packet| Output::Packet(*node, packet.clone())));
            }
        }
        self.midcomms.retain(|_, session| !session.is_closed());
        self.check_invariants();
    }

    /// Whether a started lockspace is still recovering, and so depends on [`retry`](Self::retry).
    pub fn is_recovering(&self) -> bool {
        self.lockspaces.values().any(|entry| entry.is_started && !entry.lockspace.is_running())
    }

    /// Drops resources without locks in all lockspaces. Call it periodically.
    pub fn drop_unused_resources(&mut self, out: &mut Vec<Output>) {
        self.for_each_lockspace(|lockspace, effects| lockspace.drop_unused_resources(effects), out);
    }

    /// The status of each lockspace, for `dlm_tool ls`.
    pub fn status(&self) -> Vec<LockspaceStatus> {
        let entries = self.lockspaces.iter().map(|(name, entry)| LockspaceStatus {
            name: name.clone(),
            id: entry.id,
            report: entry.report(),
            is_running: entry.is_started && entry.lockspace.is_running(),
            changes: entry.lockspace.change_count(),
            last_change: entry.last_change,
            clients: entry.clients.len(),
            pending: None,
        });
        entries.collect()
    }

    /// The number of local locks in a lockspace and how many of them wait, or `None` if the lockspace is
    /// unknown.
    pub fn lock_counts(&self, name: &str) -> Option<(usize, usize)> {
        self.lockspaces.get(name).map(|entry| entry.lockspace.lock_counts())
    }

    /// The locked resources that this node knows in a lockspace, or `None` if the lockspace is unknown.
    pub fn resources(&self, name: &str) -> Option<Vec<ResourceStatus>> {
        self.lockspaces.get(name).map(|entry| entry.lockspace.resources())
    }

    /// The POSIX locks that this node knows in a lockspace, or `None` if the lockspace is unknown.
    pub fn plocks(&self, name: &str) -> Option<Vec<PlockStatus>> {
        self.lockspaces.get(name).map(|entry| entry.lockspace.plock_status())
    }

    /// Its cost does not grow with the number of locks. Each resource's queues have a check of their own.
    fn check_invariants(&mut self) {
        let is_listed = |(id, name): (&ClientId, &String)| {
            self.lockspaces
                .get(name)
                .and_then(|entry| entry.clients.get(id))
                .is_some_and(|client| !client.is_gone)
        };
        let all = |holds: &dyn Fn(&LockspaceEntry) -> bool| self.lockspaces.values().all(holds);
        self.check = self.check.after_step(|| {
            [
                (self.clients.iter().all(is_listed), "each connected client is in its lockspace"),
                (
                    all(&|entry| entry.lockspace.members().contains(&self.me)),
                    "this node is a member of its lockspaces",
                ),
                (
                    all(&|entry| entry.is_started || !entry.lockspace.is_running()),
                    "a stopped lockspace does not run",
                ),
                (
                    all(&|entry| entry.was_started || !entry.is_started),
                    "a started lockspace reports its members",
                ),
            ]
        });
    }

    fn entry_mut(&mut self, name: &str) -> &mut LockspaceEntry {
        self.lockspaces.get_mut(name).expect("the lockspace exists while it has clients")
    }

    fn for_each_lockspace(&mut self, act: impl Fn(&mut Lockspace, &mut Vec<Effect>), out: &mut Vec<Output>) {
        for name in self.lockspaces.keys().cloned().collect::<Vec<_>>() {
            let mut effects = Vec::new();
            act(&mut self.entry_mut(&name).lockspace, &mut effects);
            self.perform_effects(&name, effects, out);
        }
    }

    /// If the lockspace is running, confirms pending joins and executes the deferred requests in order.
    fn run_deferred(&mut self, name: &str, out: &mut Vec<Output>) {
        let has_kernel_peers = self.has_kernel_peers;
        loop {
            self.check_invariants();
            let entry = self.entry_mut(name);
            let is_admitted = !has_kernel_peers || entry.group.is_admitted;
            if !entry.is_started || !is_admitted || entry.must_leave || !entry.lockspace.is_running() {
                return;
            }
            if entry.generation != entry.lockspace.generation() {
                entry.generation = entry.lockspace.generation();
                entry.last_running_members = entry.lockspace.members().to_vec();
            }
            let joined =
                ClientEvent::Joined { slot: entry.lockspace.slot(), has_kernel_peers, can_resume: true };
            for (id, client) in &mut entry.clients {
                if !std::mem::replace(&mut client.has_joined, true) {
                    out.push(Output::Event(*id, joined.clone()));
                }
                let event: Option<ClientEvent> =
                    client.recovery_watch.as_mut().and_then(|watch| watch.finish(entry.generation));
                out.extend(event.map(|event| Output::Event(*id, event)));
            }
            if entry.next_awaits_cancel_reply() {
                return;
            }
            let Some((client, request)) = entry.deferred.pop_front() else { return };
            let mut effects = Vec::new();
            match request {
                Some(ClientRequest::Plock { number, op, range }) if has_kernel_peers => {
                    entry.group.plock_calls.push((client, PlockCall::Request { number, op, range }));
                }
                Some(ClientRequest::CancelPlock(number)) if has_kernel_peers => {
                    entry.group.plock_calls.push((client, PlockCall::Cancel(number)));
                }
                Some(ClientRequest::Resume(_)) => entry.resume(client, joined, &mut effects, out),
                Some(request) => {
                    if let Err(why) = entry.execute(client, request, &mut effects) {
                        out.push(refusal(client, &why));
                    }
                }
                None => {
                    entry.group.plock_calls.extend(has_kernel_peers.then_some((client, PlockCall::Release)));
                    entry.release_client(client, &mut effects);
                }
            }
            self.perform_effects(name, effects, out);
        }
    }

    /// Turns a lockspace's effects into packets for peers and events for clients.
    fn perform_effects(&mut self, name: &str, effects: Vec<Effect>, out: &mut Vec<Output>) {
        let id = self.entry_mut(name).id;
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                // A session with the node's next incarnation must not begin with packets for this one.
                Effect::Send { to, .. } if self.entry_mut(name).lost.contains(&to) => {}
                Effect::Send { to, message } => self.send(to, Body::Message { lockspace: id, message }, out),
                Effect::SendRcom { to, rcom } => {
                    self.send(to, Body::Rcom { lockspace: id, rcom }, out);
                }
                Effect::SendPlock { to, message } => {
                    self.send(to, Body::Plock { lockspace: id, message }, out)
                }
                Effect::PlockCompletion { client, number, result } => {
                    out.push(Output::Event(client, ClientEvent::PlockCompletion { number, result }));
                }
                Effect::Completion(number, result) => {
                    let (event, further) = self.entry_mut(name).complete(number, result);
                    out.extend(event);
                    effects.extend(further);
                }
                Effect::Blocking(number, mode) => {
                    let entry = self.entry_mut(name);
                    let Some(&(id, lock)) = entry.owners.get(&number) else { continue };
                    entry.clients.entry(id).and_modify(|client| client.resume.record_bast(lock, mode));
                    out.push(Output::Event(id, ClientEvent::Blocking { lock, mode }));
                }
            }
        }
    }

    fn send(&mut self, to: NodeId, body: Body, out: &mut Vec<Output>) {
        let is_reliable = match &body {
            // Status and names requests are repeated until they are answered, so they need no sequence
            // number.
            Body::Rcom { rcom, .. } => !matches!(
                rcom.body,
                RcomBody::Status { .. }
                    | RcomBody::StatusReply(_)
                    | RcomBody::Names { .. }
                    | RcomBody::NamesReply { .. }
            ),
            _ => true,
        };
        if is_reliable && self.has_kernel_peers && !self.midcomms.contains_key(&to) {
            return;
        }
        let packet = if is_reliable {
            self.midcomms.entry(to).or_insert_with(|| MidcommsNode::new(self.me)).send(body)
        } else {
            Packet { from: self.me, sequence: None, body }
        };
        out.push(Output::Packet(to, packet));
    }

    /// Sends FIN to peers that share no lockspace with this node any more. The node that leaves its last
    /// lockspace sends FIN first.
    fn close_unused_sessions(&mut self, out: &mut Vec<Output>) {
        let leaves = self.lockspaces.values().all(|entry| !entry.was_started && !entry.group.is_in_group);
        for (node, session) in &mut self.midcomms {
            let is_shared = self.lockspaces.values().any(|entry| entry.lockspace.members().contains(node));
            if leaves || session.fin_received() && !is_shared {
                out.extend(session.send_fin().map(|end| Output::Packet(*node, end)));
            }
        }
        self.midcomms.retain(|_, session| !session.is_closed());
    }
}

impl LockspaceEntry {
    fn new(name: &str, me: NodeId) -> Self {
        let mut lockspace = Lockspace::new(me, vec![me]);
        lockspace.stop();
        Self {
            id: lockspace_id(name),
            lockspace,
            is_started: false,
            was_started: false,
            last_change: MembersChange::default(),
            last_running_members: Vec::new(),
            generation: 0,
            lost: BTreeSet::new(),
            must_leave: false,
            clients: BTreeMap::new(),
            owners: BTreeMap::new(),
            orphans: BTreeSet::new(),
            deferred: VecDeque::new(),
            group: GroupLink::default(),
        }
    }

    fn is_wanted(&self) -> bool {
        (!self.clients.is_empty() || !self.orphans.is_empty()) && !self.must_leave
    }

    fn report(&self) -> LockspaceReport {
        let members = if self.was_started { self.lockspace.members().to_vec() } else { Vec::new() };
        LockspaceReport {
            is_wanted: self.is_wanted(),
            is_started: self.is_started,
            members,
            last_running_members: self.last_running_members.clone(),
            generation: self.generation,
            stop_count: self.lockspace.change_count(),
        }
    }

    /// Counts the nodes that joined, left and failed between the previous members and `members`, and clears
    /// the failed set.
    fn count_member_changes(&mut self, members: &[NodeId]) -> MembersChange {
        let before = if self.was_started { self.lockspace.members() } else { &[] };
        let gone: Vec<_> = before.iter().filter(|node| !members.contains(node)).collect();
        let failed = gone.iter().filter(|node| self.lost.contains(node)).count();
        let joined = members.iter().filter(|node| !before.contains(node)).count();
        let difference = MembersChange { joined, left: gone.len() - failed, failed };
        self.lost.clear();
        difference
    }

    fn stop(&mut self) {
        self.is_started = false;
        self.lockspace.stop();
    }
}

fn is_status_request(body: Option<&Body>) -> bool {
    matches!(body, Some(Body::Rcom { rcom, .. }) if matches!(rcom.body, RcomBody::Status { .. }))
}

fn refusal(client: ClientId, why: &RequestError) -> Output {
    Output::Event(client, ClientEvent::Refused(why.to_string()))
}
