//! A node's lock manager: its lockspaces, their local clients, and the sessions with other nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cluster_format::NodeId;
use cluster_format::dlm::{Body, Packet, RecoveryBody, lockspace_id};

use super::line::Line;
use super::lockspace::{Effect, Lockspace, Refused};
use super::mode::Mode;
use super::program::{News, Order, State};
use super::resource::{Answer, Flags, VALUE_BYTES};
use super::sharing::{Change, Part};
use super::status::{LockspaceStatus, MembersChange, RangeStatus, ResourceStatus};

/// Identifies the connection of one local client.
pub type ProgramId = u64;

/// An action for the caller to perform: send a packet to a peer, deliver an event to a local client, or
/// disconnect a client whose locks are no longer valid.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Output {
    /// Sends a packet to a peer. Packets without a sequence number may be lost.
    Packet(NodeId, Packet),
    /// Delivers an event to a local client.
    News(ProgramId, News),
    /// Closes the connection of a client whose locks are no longer valid.
    End(ProgramId),
}

/// The lock manager of one node, as a state machine without I/O.
///
/// The caller passes in client requests, packets from peers and the coordinator's membership changes, calls
/// [`retry`](Self::retry) periodically, and performs the [`Output`]s. Requests that arrive while a lockspace
/// is stopped or recovering are deferred in order. The locks of a client that dies while it needs recovery
/// are never released one by one: the node leaves the lockspace instead.
#[derive(Debug)]
pub struct Manager {
    me: NodeId,
    spaces: BTreeMap<String, Space>,
    /// The lockspace that each client has joined.
    programs: BTreeMap<ProgramId, String>,
    lines: BTreeMap<NodeId, Line>,
}

/// A lockspace with its membership state and its local clients.
#[derive(Debug)]
struct Space {
    id: u32,
    lockspace: Lockspace,
    is_started: bool,
    /// The lockspace has been started at least once, so its member list is meaningful.
    was_started: bool,
    last_change: MembersChange,
    /// The members with which the lockspace last completed recovery. `generation` belongs to that recovery.
    ran_with: Vec<NodeId>,
    generation: u32,
    /// Members that failed instead of leaving cleanly.
    lost: BTreeSet<NodeId>,
    /// A client died while it needed recovery. This node leaves the lockspace, and the other members drop its
    /// locks when they recover.
    is_broken: bool,
    programs: BTreeMap<ProgramId, Program>,
    /// For each lock id, the owning client and the client's own id for the lock.
    owners: BTreeMap<u32, (ProgramId, u64)>,
    /// Persistent locks whose clients have disconnected.
    orphans: BTreeSet<u32>,
    /// Requests that wait for the lockspace to run. `None` stands for the client's disconnect.
    held_up: VecDeque<(ProgramId, Option<Order>)>,
}

#[derive(Debug, Default)]
struct Program {
    has_joined: bool,
    /// If this client dies, other nodes must recover the data that it was changing.
    is_guarded: bool,
    /// The client has disconnected, and its locks are being released.
    is_gone: bool,
    /// Maps the client's lock ids to the lockspace's lock ids.
    locks: BTreeMap<u64, u32>,
}

impl Manager {
    /// Creates the lock manager of node `me`, without lockspaces.
    pub fn new(me: NodeId) -> Self {
        Self { me, spaces: BTreeMap::new(), programs: BTreeMap::new(), lines: BTreeMap::new() }
    }

    /// The state of each local lockspace, to be reported to the coordinator.
    pub fn parts(&self) -> BTreeMap<String, Part> {
        // Do not join a new lockspace while a FIN handshake is in progress: the peer could be a member.
        let is_leaving = self.lines.values().any(Line::is_ending);
        let spaces = self.spaces.iter().filter(|(_, space)| space.was_started || !is_leaving);
        spaces.map(|(name, space)| (name.clone(), space.part())).collect()
    }

    /// Applies the coordinator's stop, start or drop command to the named lockspace.
    pub fn change(&mut self, name: &str, change: Change, out: &mut Vec<Output>) {
        let Some(space) = self.spaces.get_mut(name) else { return };
        match change {
            Change::Stop => space.stop(),
            Change::Start { members, new, first } if members.contains(&self.me) && !space.is_started => {
                let lost: Vec<NodeId> =
                    space.lost.iter().filter(|node| !members.contains(node)).copied().collect();
                space.last_change = space.difference(&members);
                (space.is_started, space.was_started) = (true, true);
                if space.last_change.left + space.last_change.failed > 0 {
                    // Clients must learn of the failure before they get any lock that it frees.
                    let guarded = space.programs.iter().filter(|(_, program)| program.is_guarded);
                    out.extend(guarded.map(|(id, _)| Output::News(*id, News::Gone)));
                }
                let mut effects = Vec::new();
                space.lockspace.start(members, &new, &mut effects);
                let spaces = &self.spaces;
                let has = |space: &Space, node: &NodeId| {
                    space.lockspace.members().contains(node) && !space.lost.contains(node)
                };
                // Drop the sessions with failed nodes: their packets will never be acknowledged.
                self.lines
                    .retain(|node, _| !lost.contains(node) || spaces.values().any(|space| has(space, node)));
                let others: Vec<&Space> =
                    spaces.iter().filter(|(other, _)| *other != name).map(|(_, space)| space).collect();
                for node in spaces[name].lockspace.members().iter().filter(|node| **node != self.me) {
                    // Both sides restart the session, so neither needs the old packets or a FIN.
                    let is_new = new.contains(node) || new.contains(&self.me);
                    if is_new && !others.iter().any(|space| has(space, node)) {
                        self.lines.insert(*node, Line::beginning_with(self.me, first));
                    }
                }
                self.follow(name, effects, out);
                self.catch_up(name, out);
            }
            Change::Start { .. } => {}
            // A client may have joined since the coordinator decided.
            Change::Drop if space.programs.is_empty() => drop(self.spaces.remove(name)),
            Change::Drop => {
                let programs = std::mem::take(&mut space.programs);
                let held_up = std::mem::take(&mut space.held_up);
                *space = Space { programs, held_up, ..Space::new(name, self.me) };
            }
        }
        self.take_leave(out);
    }

    /// Drops the session with a node that failed or left the cluster. Later packets from it belong to a new
    /// incarnation.
    pub fn forget(&mut self, node: NodeId) {
        self.lines.remove(&node);
        for space in self.spaces.values_mut().filter(|space| space.lockspace.members().contains(&node)) {
            space.lost.insert(node);
        }
    }

    /// Discards all lockspaces and sessions after this node was evicted. Returns the clients, whose locks are
    /// now invalid.
    pub fn abandon(&mut self) -> Vec<ProgramId> {
        self.lines.clear();
        self.spaces.clear();
        std::mem::take(&mut self.programs).into_keys().collect()
    }

    /// Stops all lockspaces until the coordinator restarts them, because this node may have been evicted.
    pub fn pause(&mut self) {
        self.spaces.values_mut().filter(|space| space.is_started).for_each(Space::stop);
    }

    /// Handles a request from a local client. Lock operations are deferred while the lockspace is not
    /// running.
    pub fn order(&mut self, program: ProgramId, order: Order, out: &mut Vec<Output>) {
        if let Order::Join(name) = order {
            if self.programs.contains_key(&program) {
                return out.push(refusal(program, "this connection has already joined a lockspace"));
            }
            self.programs.insert(program, name.clone());
            let space = self.spaces.entry(name.clone()).or_insert_with(|| Space::new(&name, self.me));
            space.programs.insert(program, Program::default());
            return self.catch_up(&name, out);
        }
        let Some(name) = self.programs.get(&program).cloned() else {
            return out.push(refusal(program, "this connection has not joined a lockspace"));
        };
        let space = self.space(&name);
        if let Order::Guard | Order::Unguard = order {
            if let Some(known) = space.programs.get_mut(&program) {
                known.is_guarded = order == Order::Guard;
            }
            return;
        }
        space.held_up.push_back((program, Some(order)));
        self.catch_up(&name, out);
    }

    /// Handles a client's disconnect by releasing its locks. If the client needed recovery, the node instead
    /// leaves the lockspace and disconnects its other clients.
    pub fn end(&mut self, program: ProgramId, out: &mut Vec<Output>) {
        let Some(name) = self.programs.remove(&program) else { return };
        let space = self.space(&name);
        if space.programs.get(&program).is_some_and(|known| known.is_guarded) && space.was_started {
            space.is_broken = true;
            space.held_up.clear();
            space.owners.clear();
            for other in std::mem::take(&mut space.programs).into_keys().filter(|other| *other != program) {
                self.programs.remove(&other);
                out.push(Output::End(other));
            }
            return;
        }
        self.space(&name).held_up.push_back((program, None));
        self.catch_up(&name, out);
    }

    /// Handles a packet from a peer: acknowledges it and passes it to its lockspace.
    pub fn receive(&mut self, from: NodeId, packet: Packet, out: &mut Vec<Output>) {
        if let Some(sequence) = packet.sequence.filter(|_| !self.meets(from)) {
            // The sender shares no lockspace with this node: it is leaving, has left or was evicted.
            // Acknowledge the packet so that it can finish.
            let body = Body::Ack(sequence.wrapping_add(1));
            out.push(Output::Packet(from, Packet { from: self.me, sequence: None, body }));
            if let Some(line) = self.lines.get_mut(&from).filter(|_| packet.body == Body::Fin) {
                line.hear_end();
            }
            return self.take_leave(out);
        }
        if matches!(packet.body, Body::Fin | Body::Ack(_)) && !self.lines.contains_key(&from) {
            return;
        }
        let (said, ack) = if packet.sequence.is_none() && !matches!(packet.body, Body::Ack(_)) {
            // An unsequenced packet must not create a session on one side only.
            (Some(packet.body), None)
        } else {
            self.lines.entry(from).or_insert_with(|| Line::new(self.me)).receive(packet)
        };
        out.extend(ack.map(|ack| Output::Packet(from, ack)));
        let (id, mut effects) = match &said {
            Some(
                Body::Message { lockspace, .. }
                | Body::Recovery { lockspace, .. }
                | Body::Range { lockspace, .. },
            ) => (*lockspace, Vec::new()),
            _ => return self.take_leave(out),
        };
        let Some((name, space)) = self.spaces.iter_mut().find(|(_, space)| space.id == id) else {
            return;
        };
        match said {
            Some(Body::Message { message, .. }) => space.lockspace.receive(from, message, &mut effects),
            Some(Body::Recovery { recovery, .. }) => space.lockspace.recover(from, recovery, &mut effects),
            Some(Body::Range { message, .. }) => space.lockspace.receive_range(from, message, &mut effects),
            _ => {}
        }
        let name = name.clone();
        self.follow(&name, effects, out);
        self.catch_up(&name, out);
    }

    /// Whether `node` is a member of any local lockspace.
    fn meets(&self, node: NodeId) -> bool {
        self.spaces.values().any(|space| space.lockspace.members().contains(&node))
    }

    /// The packets to retransmit to `node` after a reconnect.
    pub fn repeat(&self, node: NodeId) -> Vec<Packet> {
        self.lines.get(&node).into_iter().flat_map(Line::repeat).cloned().collect()
    }

    /// The clients that write to shared storage and have therefore requested recovery.
    pub fn guarded(&self) -> impl Iterator<Item = ProgramId> {
        let programs = self.spaces.values().flat_map(|space| &space.programs);
        programs.filter(|(_, program)| program.is_guarded).map(|(id, _)| *id)
    }

    /// The peers that have not acknowledged all packets.
    pub fn unheard(&self) -> impl Iterator<Item = NodeId> {
        self.lines.iter().filter(|(_, line)| line.repeat().next().is_some()).map(|(node, _)| *node)
    }

    /// Whether the node has no lockspaces and has closed all sessions with its peers.
    pub fn is_over(&self) -> bool {
        self.spaces.is_empty() && self.lines.is_empty()
    }

    /// Repeats unanswered recovery requests and unacknowledged packets. Call it periodically.
    pub fn ask_again(&mut self, out: &mut Vec<Output>) {
        self.each(|lockspace, effects| lockspace.ask_again(effects), out);
        for (node, line) in &mut self.lines {
            if line.is_forgotten() {
                out.extend(line.repeat().map(|packet| Output::Packet(*node, packet.clone())));
            }
        }
        self.lines.retain(|_, line| !line.is_over());
    }

    /// Whether a started lockspace is still recovering, and so depends on [`retry`](Self::retry).
    pub fn is_waiting(&self) -> bool {
        self.spaces.values().any(|space| space.is_started && !space.lockspace.is_running())
    }

    /// Drops resources without locks in all lockspaces. Call it periodically.
    pub fn forget_unused(&mut self, out: &mut Vec<Output>) {
        self.each(|lockspace, effects| lockspace.forget_unused(effects), out);
    }

    /// The status of each lockspace, for `dlm_tool ls`.
    pub fn status(&self) -> Vec<LockspaceStatus> {
        let spaces = self.spaces.iter().map(|(name, space)| LockspaceStatus {
            name: name.clone(),
            id: space.id,
            part: space.part(),
            is_running: space.is_started && space.lockspace.is_running(),
            changes: space.lockspace.changes(),
            last_change: space.last_change,
            programs: space.programs.len(),
        });
        spaces.collect()
    }

    /// The number of local locks in a lockspace and how many of them wait, or `None` if the lockspace is
    /// unknown.
    pub fn lock_counts(&self, name: &str) -> Option<(usize, usize)> {
        self.spaces.get(name).map(|space| space.lockspace.lock_counts())
    }

    /// The locked resources that this node knows in a lockspace, or `None` if the lockspace is unknown.
    pub fn resources(&self, name: &str) -> Option<Vec<ResourceStatus>> {
        self.spaces.get(name).map(|space| space.lockspace.resources())
    }

    /// The POSIX locks that this node knows in a lockspace, or `None` if the lockspace is unknown.
    pub fn ranges(&self, name: &str) -> Option<Vec<RangeStatus>> {
        self.spaces.get(name).map(|space| space.lockspace.locked_ranges())
    }

    fn space(&mut self, name: &str) -> &mut Space {
        self.spaces.get_mut(name).expect("the lockspace exists while it has clients")
    }

    fn each(&mut self, act: impl Fn(&mut Lockspace, &mut Vec<Effect>), out: &mut Vec<Output>) {
        for name in self.spaces.keys().cloned().collect::<Vec<_>>() {
            let mut effects = Vec::new();
            act(&mut self.space(&name).lockspace, &mut effects);
            self.follow(&name, effects, out);
        }
    }

    /// If the lockspace is running, confirms pending joins and executes the deferred requests in order.
    fn catch_up(&mut self, name: &str, out: &mut Vec<Output>) {
        loop {
            let space = self.space(name);
            if !space.is_started || space.is_broken || !space.lockspace.is_running() {
                return;
            }
            if space.generation != space.lockspace.generation() {
                space.generation = space.lockspace.generation();
                space.ran_with = space.lockspace.members().to_vec();
            }
            for (id, program) in space.programs.iter_mut().filter(|(_, program)| !program.has_joined) {
                program.has_joined = true;
                out.push(Output::News(*id, News::Joined { slot: space.lockspace.slot() }));
            }
            let Some((program, order)) = space.held_up.pop_front() else { return };
            let mut effects = Vec::new();
            match order {
                Some(order) => {
                    if let Err(why) = space.act(program, order, &mut effects) {
                        out.push(refusal(program, &why));
                    }
                }
                None => space.end(program, &mut effects),
            }
            self.follow(name, effects, out);
        }
    }

    /// Turns a lockspace's effects into packets for peers and events for clients.
    fn follow(&mut self, name: &str, effects: Vec<Effect>, out: &mut Vec<Output>) {
        let id = self.space(name).id;
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Send { to, message } => self.send(to, Body::Message { lockspace: id, message }, out),
                Effect::Recover { to, recovery } => {
                    self.send(to, Body::Recovery { lockspace: id, recovery }, out);
                }
                Effect::Range { to, message } => self.send(to, Body::Range { lockspace: id, message }, out),
                Effect::RangeDone { program, number, answer } => {
                    out.push(Output::News(program, News::Range { number, answer }));
                }
                Effect::Done(number, answer) => {
                    let (news, further) = self.space(name).done(number, answer);
                    out.extend(news);
                    effects.extend(further);
                }
                Effect::Blocking(number, mode) => {
                    let owner = self.space(name).owners.get(&number);
                    out.extend(
                        owner.map(|(program, lock)| {
                            Output::News(*program, News::Blocking { lock: *lock, mode })
                        }),
                    );
                }
            }
        }
    }

    fn send(&mut self, to: NodeId, body: Body, out: &mut Vec<Output>) {
        let is_counted = match &body {
            // Status and names requests are repeated until they are answered, so they need no sequence
            // number.
            Body::Recovery { recovery, .. } => !matches!(
                recovery.body,
                RecoveryBody::Status { .. }
                    | RecoveryBody::StatusReply(_)
                    | RecoveryBody::Names { .. }
                    | RecoveryBody::NamesReply { .. }
            ),
            _ => true,
        };
        let packet = if is_counted {
            self.lines.entry(to).or_insert_with(|| Line::new(self.me)).send(body)
        } else {
            Packet { from: self.me, sequence: None, body }
        };
        out.push(Output::Packet(to, packet));
    }

    /// Sends FIN to peers that share no lockspace with this node any more. The node that leaves its last
    /// lockspace sends FIN first.
    fn take_leave(&mut self, out: &mut Vec<Output>) {
        let leaves = self.spaces.values().all(|space| !space.was_started);
        for (node, line) in &mut self.lines {
            let is_met = self.spaces.values().any(|space| space.lockspace.members().contains(node));
            if leaves || line.has_heard_end() && !is_met {
                out.extend(line.end().map(|end| Output::Packet(*node, end)));
            }
        }
        self.lines.retain(|_, line| !line.is_over());
    }
}

impl Space {
    fn new(name: &str, me: NodeId) -> Self {
        let mut lockspace = Lockspace::new(me, vec![me]);
        lockspace.stop();
        Self {
            id: lockspace_id(name),
            lockspace,
            is_started: false,
            was_started: false,
            last_change: MembersChange::default(),
            ran_with: Vec::new(),
            generation: 0,
            lost: BTreeSet::new(),
            is_broken: false,
            programs: BTreeMap::new(),
            owners: BTreeMap::new(),
            orphans: BTreeSet::new(),
            held_up: VecDeque::new(),
        }
    }

    fn part(&self) -> Part {
        let members = if self.was_started { self.lockspace.members().to_vec() } else { Vec::new() };
        let is_used = !self.programs.is_empty() || !self.orphans.is_empty();
        Part {
            is_wanted: is_used && !self.is_broken,
            is_started: self.is_started,
            members,
            ran_with: self.ran_with.clone(),
            generation: self.generation,
            changes: self.lockspace.changes(),
        }
    }

    /// Counts the nodes that joined, left and failed between the previous members and `members`, and clears
    /// the failed set.
    fn difference(&mut self, members: &[NodeId]) -> MembersChange {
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

    fn act(&mut self, program: ProgramId, order: Order, out: &mut Vec<Effect>) -> Result<(), String> {
        let known = self.programs.get_mut(&program).expect("a disconnect is queued after the client's requests");
        let number =
            |lock: u64| known.locks.get(&lock).copied().ok_or_else(|| format!("this client has no lock {lock}"));
        let refused = |why: Refused| why.to_string();
        // The client id stands in for the pid, which means nothing on other nodes.
        let pid = program as u32;
        match order {
            Order::Join(_) | Order::Guard | Order::Unguard => unreachable!("these requests are never deferred"),
            Order::Lock { lock, name, mode, flags, wants_notice } => {
                if number(lock).is_ok() {
                    return Err(format!("this client already has a lock {lock}"));
                }
                if flags.has(Flags::ORPHAN) {
                    let number = self.orphan(&name, mode)?;
                    self.orphans.remove(&number);
                    self.owners.insert(number, (program, lock));
                    let known = self.programs.get_mut(&program).expect("the requesting client exists");
                    known.locks.insert(lock, number);
                    out.push(Effect::Done(number, Answer::Granted));
                    return Ok(());
                }
                let (mut effects, at) = (Vec::new(), out.len());
                let number = self
                    .lockspace
                    .request(&name, mode, flags, wants_notice, pid, &mut effects)
                    .map_err(refused)?;
                known.locks.insert(lock, number);
                self.owners.insert(number, (program, lock));
                debug_assert_eq!(at, out.len());
                out.append(&mut effects);
                Ok(())
            }
            Order::Convert { lock, mode, flags, value } => {
                self.lockspace.convert(number(lock)?, mode, flags, value, pid, out).map_err(refused)
            }
            Order::Unlock { lock, flags, value } => {
                self.lockspace.unlock(number(lock)?, flags, value, pid, out).map_err(refused)
            }
            Order::Cancel(lock) => self.lockspace.cancel(number(lock)?, out).map_err(refused),
            Order::Purge => std::mem::take(&mut self.orphans).into_iter().try_for_each(|number| {
                self.lockspace.unlock(number, Flags::default(), [0; VALUE_BYTES], pid, out).map_err(refused)
            }),
            Order::Range { number, act, range } => {
                self.lockspace.order_range(program, number, act, &range, out);
                Ok(())
            }
            Order::CancelRange(number) => {
                self.lockspace.cancel_range(program, number, out);
                Ok(())
            }
        }
    }

    fn end(&mut self, program: ProgramId, out: &mut Vec<Effect>) {
        let Some(known) = self.programs.get_mut(&program) else { return };
        known.is_gone = true;
        self.lockspace.end_ranges(program, out);
        let locks: Vec<u32> = known.locks.values().copied().collect();
        if locks.is_empty() {
            self.programs.remove(&program);
        }
        locks.into_iter().for_each(|number| self.give_up(program, number, out));
    }

    /// Finds the local orphan lock on resource `name`, which must be granted in `mode`.
    fn orphan(&self, name: &[u8], mode: Mode) -> Result<u32, String> {
        let is_meant = |number: &u32| self.lockspace.name(*number) == Some(name);
        let found = self.orphans.iter().copied().find(is_meant).ok_or("there is no orphan lock on this resource")?;
        let has = self.lockspace.lock(found).and_then(|lock| lock.granted);
        if has == Some(mode) { Ok(found) } else { Err(format!("the orphan lock has mode {has:?}, not {mode:?}")) }
    }

    /// Releases a lock of a disconnected client, or orphans it if it is persistent. The value block is
    /// invalidated, because the client may have died before updating it.
    fn give_up(&mut self, program: ProgramId, number: u32, out: &mut Vec<Effect>) {
        let lock = self.lockspace.lock(number);
        if lock.is_some_and(|lock| {
            lock.flags.has(Flags::PERSISTENT) && lock.requested.is_none() && lock.granted.is_some()
        }) {
            self.orphans.insert(number);
            if let Some((_, lock)) = self.owners.remove(&number)
                && let Some(known) = self.programs.get_mut(&program)
            {
                known.locks.remove(&lock);
                if known.locks.is_empty() {
                    self.programs.remove(&program);
                }
            }
            return;
        }
        match self.lockspace.unlock(number, Flags::INVALIDATE_VALUE, [0; VALUE_BYTES], 0, out) {
            Err(Refused::Recovering) => self.held_up.push_back((program, None)),
            // The lock is released when the cancel completes.
            Err(Refused::Busy(_)) => drop(self.lockspace.cancel(number, out)),
            _ => {}
        }
    }

    /// Handles the completion of a lock operation. Returns the event for the client, and further effects if
    /// the client is gone.
    fn done(&mut self, number: u32, answer: Answer) -> (Option<Output>, Vec<Effect>) {
        let state = self.lockspace.lock(number).map(State::from).filter(|state| state.mode.is_some());
        let Some(&(program, lock)) = self.owners.get(&number) else { return (None, Vec::new()) };
        if self.is_broken {
            return (None, Vec::new());
        }
        let is_over = state.is_none();
        let known = self.programs.get_mut(&program).expect("a lock's owner exists");
        if is_over {
            known.locks.remove(&lock);
            self.owners.remove(&number);
        }
        if !known.is_gone {
            if answer == Answer::Nothing {
                return (None, Vec::new());
            }
            return (Some(Output::News(program, News::Done { lock, answer, state })), Vec::new());
        }
        let mut further = Vec::new();
        if !is_over {
            self.give_up(program, number, &mut further);
        } else if known.locks.is_empty() {
            self.programs.remove(&program);
        }
        (None, further)
    }
}

fn refusal(program: ProgramId, why: &str) -> Output {
    Output::News(program, News::Refused(why.to_owned()))
}
