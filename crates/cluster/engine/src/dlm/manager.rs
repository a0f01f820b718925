//! A node's lock manager: its lockspaces, the programs that use them, and what it says to other nodes.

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

/// One program's connection.
pub type ProgramId = u64;

/// What follows.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Output {
    /// For another node. Those without a number may be lost.
    Packet(NodeId, Packet),
    /// For a program.
    News(ProgramId, News),
    /// A program's locks are worth nothing any more: its connection ends.
    End(ProgramId),
}

/// See the module.
#[derive(Debug)]
pub struct Manager {
    me: NodeId,
    spaces: BTreeMap<String, Space>,
    /// What each program uses.
    programs: BTreeMap<ProgramId, String>,
    lines: BTreeMap<NodeId, Line>,
}

#[derive(Debug)]
struct Space {
    id: u32,
    lockspace: Lockspace,
    is_started: bool,
    /// Was started once, with whom the lockspace knows.
    was_started: bool,
    last_change: MembersChange,
    /// The members when it ran last, and the generation of that.
    ran_with: Vec<NodeId>,
    generation: u32,
    /// Members that did not leave, and are gone.
    lost: BTreeSet<NodeId>,
    /// A guarded program has died: this node leaves, and the others forget its locks when they go on without it.
    is_broken: bool,
    programs: BTreeMap<ProgramId, Program>,
    /// Whose each lock is, and his number for it.
    owners: BTreeMap<u32, (ProgramId, u64)>,
    /// Locks that have outlived their programs.
    orphans: BTreeSet<u32>,
    /// Came while the lockspace did not run; no order: the program has gone.
    held_up: VecDeque<(ProgramId, Option<Order>)>,
}

#[derive(Debug, Default)]
struct Program {
    has_joined: bool,
    /// Others have to put in order what it leaves behind.
    is_guarded: bool,
    /// It ends, and its locks with it.
    is_gone: bool,
    /// The lockspace's numbers of its locks.
    locks: BTreeMap<u64, u32>,
}

impl Manager {
    /// One without lockspaces.
    pub fn new(me: NodeId) -> Self {
        Self { me, spaces: BTreeMap::new(), programs: BTreeMap::new(), lines: BTreeMap::new() }
    }

    /// What this node says of its lockspaces to whoever decides who has which.
    pub fn parts(&self) -> BTreeMap<String, Part> {
        // Who is still taking leave of others is not to meet them again before that is over.
        let is_leaving = self.lines.values().any(Line::is_ending);
        let spaces = self.spaces.iter().filter(|(_, space)| space.was_started || !is_leaving);
        spaces.map(|(name, space)| (name.clone(), space.part())).collect()
    }

    /// Does what whoever decides that has decided.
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
                    // Before anything that follows from it.
                    let guarded = space.programs.iter().filter(|(_, program)| program.is_guarded);
                    out.extend(guarded.map(|(id, _)| Output::News(*id, News::Gone)));
                }
                let mut effects = Vec::new();
                space.lockspace.start(members, &new, &mut effects);
                let spaces = &self.spaces;
                let has = |space: &Space, node: &NodeId| {
                    space.lockspace.members().contains(node) && !space.lost.contains(node)
                };
                // What was said to them after they were gone nobody hears.
                self.lines
                    .retain(|node, _| !lost.contains(node) || spaces.values().any(|space| has(space, node)));
                let others: Vec<&Space> =
                    spaces.iter().filter(|(other, _)| *other != name).map(|(_, space)| space).collect();
                for node in spaces[name].lockspace.members().iter().filter(|node| **node != self.me) {
                    // Both begin anew: neither has to hear what was said last, nor its end.
                    let is_new = new.contains(node) || new.contains(&self.me);
                    if is_new && !others.iter().any(|space| has(space, node)) {
                        self.lines.insert(*node, Line::beginning_with(self.me, first));
                    }
                }
                self.follow(name, effects, out);
                self.catch_up(name, out);
            }
            Change::Start { .. } => {}
            // Somebody may have come since.
            Change::Drop if space.programs.is_empty() => drop(self.spaces.remove(name)),
            Change::Drop => {
                let programs = std::mem::take(&mut space.programs);
                let held_up = std::mem::take(&mut space.held_up);
                *space = Space { programs, held_up, ..Space::new(name, self.me) };
            }
        }
        self.take_leave(out);
    }

    /// A node is lost, or has left the cluster. Whatever comes from there next is of another life.
    pub fn forget(&mut self, node: NodeId) {
        self.lines.remove(&node);
        for space in self.spaces.values_mut().filter(|space| space.lockspace.members().contains(&node)) {
            space.lost.insert(node);
        }
    }

    /// The others have gone on without this node: no lock here is worth anything. Returns the programs that had some.
    pub fn abandon(&mut self) -> Vec<ProgramId> {
        self.lines.clear();
        self.spaces.clear();
        std::mem::take(&mut self.programs).into_keys().collect()
    }

    /// Locks nothing until it is started again: this node may have been lost.
    pub fn pause(&mut self) {
        self.spaces.values_mut().filter(|space| space.is_started).for_each(Space::stop);
    }

    /// Takes a program's order.
    pub fn order(&mut self, program: ProgramId, order: Order, out: &mut Vec<Output>) {
        if let Order::Join(name) = order {
            if self.programs.contains_key(&program) {
                return out.push(refusal(program, "it has a lockspace already"));
            }
            self.programs.insert(program, name.clone());
            let space = self.spaces.entry(name.clone()).or_insert_with(|| Space::new(&name, self.me));
            space.programs.insert(program, Program::default());
            return self.catch_up(&name, out);
        }
        let Some(name) = self.programs.get(&program).cloned() else {
            return out.push(refusal(program, "it has no lockspace yet"));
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

    /// A program has ended, and gives up all that it has.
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

    /// Takes what another node says.
    pub fn receive(&mut self, from: NodeId, packet: Packet, out: &mut Vec<Output>) {
        if let Some(sequence) = packet.sequence.filter(|_| !self.meets(from)) {
            // Both take leave, or have done so, or the others have gone on without him: whatever he has said, it is over when he hears that.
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
            // Nobody counts it, so both have a line or neither.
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

    /// Whether a node is a member of what this one has.
    fn meets(&self, node: NodeId) -> bool {
        self.spaces.values().any(|space| space.lockspace.members().contains(&node))
    }

    /// There is a new connection to a node: what may have been lost on the last one.
    pub fn repeat(&self, node: NodeId) -> Vec<Packet> {
        self.lines.get(&node).into_iter().flat_map(Line::repeat).cloned().collect()
    }

    /// Programs that write to what others share.
    pub fn guarded(&self) -> impl Iterator<Item = ProgramId> {
        let programs = self.spaces.values().flat_map(|space| &space.programs);
        programs.filter(|(_, program)| program.is_guarded).map(|(id, _)| *id)
    }

    /// Nodes that may not have heard all that was said.
    pub fn unheard(&self) -> impl Iterator<Item = NodeId> {
        self.lines.iter().filter(|(_, line)| line.repeat().next().is_some()).map(|(node, _)| *node)
    }

    /// It has no lockspace, and all others know that.
    pub fn is_over(&self) -> bool {
        self.spaces.is_empty() && self.lines.is_empty()
    }

    /// Asks again where nobody has answered: to be called every now and then.
    pub fn ask_again(&mut self, out: &mut Vec<Output>) {
        self.each(|lockspace, effects| lockspace.ask_again(effects), out);
        for (node, line) in &mut self.lines {
            if line.is_forgotten() {
                out.extend(line.repeat().map(|packet| Output::Packet(*node, packet.clone())));
            }
        }
        self.lines.retain(|_, line| !line.is_over());
    }

    /// Whether something may have to be asked again.
    pub fn is_waiting(&self) -> bool {
        self.spaces.values().any(|space| space.is_started && !space.lockspace.is_running())
    }

    /// Forgets names that nobody locks: to be called every now and then.
    pub fn forget_unused(&mut self, out: &mut Vec<Output>) {
        self.each(|lockspace, effects| lockspace.forget_unused(effects), out);
    }

    /// All lockspaces, for people.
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

    /// How many locks this node has in one, and how many of them wait; none: there is no such lockspace here.
    pub fn lock_counts(&self, name: &str) -> Option<(usize, usize)> {
        self.spaces.get(name).map(|space| space.lockspace.lock_counts())
    }

    /// All that is locked in one, as this node knows it; none: there is no such lockspace here.
    pub fn resources(&self, name: &str) -> Option<Vec<ResourceStatus>> {
        self.spaces.get(name).map(|space| space.lockspace.resources())
    }

    /// Bytes of files that are locked in one, as this node knows it; none: there is no such lockspace here.
    pub fn ranges(&self, name: &str) -> Option<Vec<RangeStatus>> {
        self.spaces.get(name).map(|space| space.lockspace.locked_ranges())
    }

    fn space(&mut self, name: &str) -> &mut Space {
        self.spaces.get_mut(name).expect("a program has it")
    }

    fn each(&mut self, act: impl Fn(&mut Lockspace, &mut Vec<Effect>), out: &mut Vec<Output>) {
        for name in self.spaces.keys().cloned().collect::<Vec<_>>() {
            let mut effects = Vec::new();
            act(&mut self.space(&name).lockspace, &mut effects);
            self.follow(&name, effects, out);
        }
    }

    /// Does all that was ordered while the lockspace did not run, if it runs.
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

    /// Sends and tells what follows from something in a lockspace.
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
            // Their answers are waited for, and they are asked again.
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

    /// Whoever has nothing more to say to a node, and knows that it has not either, says so. The one that leaves its last lockspace begins.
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

    /// Between the last members and the next.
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
        let known = self.programs.get_mut(&program).expect("it ends after its orders");
        let number =
            |lock: u64| known.locks.get(&lock).copied().ok_or_else(|| format!("it has no lock {lock}"));
        let refused = |why: Refused| why.to_string();
        // Processes are nobody's business on other nodes.
        let pid = program as u32;
        match order {
            Order::Join(_) | Order::Guard | Order::Unguard => unreachable!("they are never held up"),
            Order::Lock { lock, name, mode, flags, wants_notice } => {
                if number(lock).is_ok() {
                    return Err(format!("it has a lock {lock} already"));
                }
                if flags.has(Flags::ORPHAN) {
                    let number = self.orphan(&name, mode)?;
                    self.orphans.remove(&number);
                    self.owners.insert(number, (program, lock));
                    let known = self.programs.get_mut(&program).expect("it orders something");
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

    /// The orphan of this node with this name.
    fn orphan(&self, name: &[u8], mode: Mode) -> Result<u32, String> {
        let is_meant = |number: &u32| self.lockspace.name(*number) == Some(name);
        let found = self.orphans.iter().copied().find(is_meant).ok_or("there is no such orphan")?;
        let has = self.lockspace.lock(found).and_then(|lock| lock.granted);
        if has == Some(mode) { Ok(found) } else { Err(format!("the orphan has {has:?}, not {mode:?}")) }
    }

    /// A lock whose program has gone. It may have died before it wrote the value.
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
            // Then there is an answer, and it is given up after it.
            Err(Refused::Busy(_)) => drop(self.lockspace.cancel(number, out)),
            _ => {}
        }
    }

    /// A lock's order has its end: what its program hears, and what else follows.
    fn done(&mut self, number: u32, answer: Answer) -> (Option<Output>, Vec<Effect>) {
        let state = self.lockspace.lock(number).map(State::from).filter(|state| state.mode.is_some());
        let Some(&(program, lock)) = self.owners.get(&number) else { return (None, Vec::new()) };
        if self.is_broken {
            return (None, Vec::new());
        }
        let is_over = state.is_none();
        let known = self.programs.get_mut(&program).expect("it has a lock");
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
