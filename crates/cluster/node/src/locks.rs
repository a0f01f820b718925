//! The lock manager on sockets: other nodes over TCP, as the kernel's, and programs of this one.
//!
//! Whoever has read something has the engine take it, and writes what follows, under one lock: nothing overtakes, and nobody waits for
//! another thread.

mod outgoing;
mod report;
mod wires;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, BufReader};
use std::net::{IpAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cluster_engine::dlm::status::{Reply, Request};
use cluster_engine::dlm::{Change, Manager, News, Order, Output, Part, ProgramId, Told};
use cluster_format::NodeId;
use control::{Server, Stopper, frame};
use outgoing::Outgoing;

use crate::clock::now;
use crate::node::life;

/// As the kernel's (`DLM_DEFAULT_TCP_PORT`).
const PORT: u16 = 21064;

/// Whoever has not answered is asked again, and whoever was not reached is called again.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// Between two looks for names that nobody locks any more.
const FORGET_INTERVAL: Duration = Duration::from_secs(10);

/// So long the others may take to hear that this node locks nothing more.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// For a program that is ending to disconnect: umount(2) returns before a mount's daemon has.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest are kept for people.
const EVENTS_MAX: usize = 1000;

/// What a node says of its lockspaces, by their names.
pub type Parts = BTreeMap<String, Part>;

/// A node's.
pub struct Locks {
    me: NodeId,
    /// Of all nodes.
    addresses: BTreeMap<NodeId, Vec<IpAddr>>,
    /// Until when nobody goes on without this node, in nanoseconds of `CLOCK_BOOTTIME`, and how often somebody has.
    leave: Box<dyn Fn() -> (u64, u64) + Send + Sync>,
    state: Mutex<State>,
    /// The parts.
    changed: Condvar,
}

struct State {
    manager: Manager,
    /// None: it does not run.
    run: Option<Run>,
    runs: u64,
    /// Another one when all is forgotten.
    life: u64,
    /// After how many times that the others have gone on without this node that was.
    times_lost: u64,
    /// Of the others, as far as they were heard of.
    lives: BTreeMap<NodeId, u64>,
    parts: Parts,
    /// Where what is for a node is written.
    wires: BTreeMap<NodeId, (u64, Outgoing)>,
    /// All connections to nodes, by their numbers.
    connections: BTreeMap<u64, (NodeId, Outgoing)>,
    /// Nodes that are being called.
    called: BTreeSet<NodeId>,
    programs: BTreeMap<ProgramId, Outgoing>,
    /// The process behind each program.
    pids: BTreeMap<ProgramId, u32>,
    /// Lockspaces that are kept without a program, and by whom instead.
    kept: BTreeMap<String, ProgramId>,
    /// Of all connections.
    latest: u64,
    events: VecDeque<String>,
}

/// From a start to a stop.
struct Run {
    number: u64,
    listeners: Vec<Arc<TcpListener>>,
    programs: Stopper,
}

impl Locks {
    /// One that does not run yet.
    pub fn new(
        me: NodeId,
        addresses: BTreeMap<NodeId, Vec<IpAddr>>,
        leave: impl Fn() -> (u64, u64) + Send + Sync + 'static,
    ) -> Arc<Self> {
        let state = State {
            manager: Manager::new(me),
            run: None,
            runs: 0,
            life: life(),
            times_lost: 0,
            lives: BTreeMap::new(),
            parts: Parts::new(),
            wires: BTreeMap::new(),
            connections: BTreeMap::new(),
            called: BTreeSet::new(),
            programs: BTreeMap::new(),
            pids: BTreeMap::new(),
            kept: BTreeMap::new(),
            latest: 0,
            events: VecDeque::new(),
        };
        let (state, changed) = (Mutex::new(state), Condvar::new());
        Arc::new(Self { me, addresses, leave: Box::new(leave), state, changed })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Until when programs may rely on what they have locked: no more when the others have gone on without this node, whoever may write again.
    fn permitted_until(&self, state: &State) -> u64 {
        let (until, times_lost) = (self.leave)();
        if times_lost == state.times_lost { until } else { 0 }
    }

    fn may_lock(&self, state: &State) -> bool {
        self.permitted_until(state) > now().0
    }

    /// Tells whoever writes to what others share how long he may.
    fn permit(&self, state: &State) {
        let permit =
            frame::encode("news", &News::Permit(self.permitted_until(state))).expect("it is a number");
        let programs = state.manager.guarded().filter_map(|program| state.programs.get(&program));
        programs.for_each(|program| program.send(&permit));
    }

    /// Has the engine do something, and does what follows.
    fn act(self: &Arc<Self>, state: &mut State, act: impl FnOnce(&mut Manager, &mut Vec<Output>)) {
        if !self.may_lock(state) {
            state.manager.pause();
        }
        let mut out = Vec::new();
        act(&mut state.manager, &mut out);
        let mut packets: BTreeMap<NodeId, Vec<u8>> = BTreeMap::new();
        let mut news: BTreeMap<ProgramId, Vec<u8>> = BTreeMap::new();
        for output in out {
            match output {
                Output::Packet(to, packet) => packets.entry(to).or_default().extend(packet.encode()),
                Output::End(program) => {
                    let _ = state.programs.get(&program).map(Outgoing::end);
                }
                Output::News(to, said) => {
                    let said = frame::encode("news", &said).expect("it is small, and all of it can be said");
                    news.entry(to).or_default().extend(said);
                }
            }
        }
        for (to, bytes) in packets {
            match state.wires.get(&to) {
                Some((_, wire)) => wire.send(&bytes),
                // What may not be lost is said again on the first connection.
                None => self.call(state, to),
            }
        }
        for (to, bytes) in news {
            // He may have gone meanwhile.
            let _ = state.programs.get(&to).map(|program| program.send(&bytes));
        }
    }

    /// Tells whoever waits for it that parts are otherwise.
    fn look(&self, state: &mut State) {
        let parts = state.manager.parts();
        if parts != state.parts {
            state.parts = parts;
            report::publish(&state.manager);
            self.changed.notify_all();
        }
    }

    /// What this node says of its lockspaces, and its life.
    pub fn parts(&self) -> (u64, Parts) {
        let state = self.state();
        (state.life, state.parts.clone())
    }

    /// Waits until it says something else than `before`, or for so long.
    pub fn parts_otherwise(&self, before: &Parts, patience: Duration) -> Parts {
        let is_same = |state: &mut State| state.parts == *before;
        let waited = self.changed.wait_timeout_while(self.state(), patience, is_same);
        waited.unwrap_or_else(PoisonError::into_inner).0.parts.clone()
    }

    /// Does what has been decided for all nodes that it names; all others are off, or have nothing to say any more. It is done when this
    /// returns.
    pub fn change(self: &Arc<Self>, told: Told) {
        let mut state = self.state();
        let life = state.life;
        let (strangers, changes) = told.heed(self.me, life, &mut state.lives);
        strangers.into_iter().for_each(|node| state.forget(node));
        for (name, change) in changes {
            state.note(match &change {
                Change::Stop => format!("{name} stops: its members change"),
                Change::Start { members, .. } => format!("{name} goes on with members {members:?}"),
                Change::Drop => format!("{name} is left"),
            });
            self.act(&mut state, |manager, out| manager.change(&name, change, out));
        }
        self.look(&mut state);
    }

    /// The others have gone on without this node: nobody here has a lock any more.
    pub fn abandon(&self) {
        let mut state = self.state();
        (_, state.times_lost) = (self.leave)();
        let programs = state.manager.abandon();
        if !programs.is_empty() {
            state.note(format!(
                "the others go on without this node: all locks of {} programs are void",
                programs.len()
            ));
        }
        state.life = life();
        state.kept.clear();
        state.wires.clear();
        state.connections.values().for_each(|(_, wire)| wire.end());
        state.programs.values().for_each(Outgoing::end);
        self.look(&mut state);
    }

    /// The lockspaces that something on this node relies on.
    pub fn used_lockspaces(&self) -> Vec<String> {
        self.state().parts.iter().filter(|(_, part)| part.is_wanted).map(|(name, _)| name.clone()).collect()
    }

    /// The processes that are connected to the lock manager.
    pub fn program_pids(&self) -> Vec<u32> {
        self.state().pids.values().copied().collect()
    }

    /// Answers a tool.
    pub fn answer(self: &Arc<Self>, request: Request) -> Reply {
        let done = |done: Result<(), String>| done.map_or_else(Reply::Refused, |()| Reply::Done);
        match request {
            Request::Start => done(self.start().map_err(|why| why.to_string())),
            Request::Stop => done(self.stop()),
            Request::Join(name) => done(self.keep(name)),
            Request::Leave(name) => done(self.let_go(&name)),
            Request::Status => {
                let state = self.state();
                Reply::Status(state.run.as_ref().map(|_| state.manager.status()))
            }
            Request::Events => Reply::Events(self.state().events.iter().cloned().collect()),
            Request::Resources(name) => match self.state().manager.resources(&name) {
                Some(resources) => Reply::Resources(resources),
                None => Reply::Refused(no_lockspace(&name)),
            },
            Request::Ranges(name) => match self.state().manager.ranges(&name) {
                Some(ranges) => Reply::Ranges(ranges),
                None => Reply::Refused(no_lockspace(&name)),
            },
        }
    }

    fn start(self: &Arc<Self>) -> io::Result<()> {
        let mut state = self.state();
        if state.run.is_some() {
            return Ok(());
        }
        let with_place =
            |place: String| move |why: io::Error| io::Error::new(why.kind(), format!("{place}: {why}"));
        let own = self.addresses.get(&self.me).into_iter().flatten();
        let listeners = own.map(|address| {
            TcpListener::bind((*address, PORT))
                .map(Arc::new)
                .map_err(with_place(format!("port {PORT} of {address}")))
        });
        let listeners = listeners.collect::<io::Result<Vec<_>>>()?;
        let programs = Server::bind(&cluster_conf::programs_socket()).map_err(io::Error::other)?;
        state.runs += 1;
        let number = state.runs;
        state.run = Some(Run { number, listeners: listeners.clone(), programs: programs.stopper() });
        state.note("the lock manager runs".to_owned());
        drop(state);
        for listener in listeners {
            let locks = Arc::clone(self);
            std::thread::spawn(move || locks.listen(&listener));
        }
        let locks = Arc::clone(self);
        std::thread::spawn(move || programs.talk(|peer, stream| locks.serve(peer.pid, stream)));
        let locks = Arc::clone(self);
        std::thread::spawn(move || locks.tend(number));

        Ok(())
    }

    fn stop(self: &Arc<Self>) -> Result<(), String> {
        if !self.may_lock(&self.state()) {
            // The others may go on without this node, so nobody can rely on what he has here.
            self.abandon();
        }
        let began = Instant::now();
        let mut state = self.state();
        loop {
            let used: Vec<&str> =
                state.parts.iter().filter(|(_, part)| part.is_wanted).map(|(name, _)| &**name).collect();
            // The locks of a program that has gone are still being released at their masters.
            let patience = if state.programs.is_empty() && state.kept.is_empty() {
                LEAVE_TIMEOUT
            } else {
                DISCONNECT_TIMEOUT
            };
            let waited = began.elapsed();
            if !used.is_empty() && waited >= patience {
                return Err(format!("still in use: {}", used.join(", ")));
            }
            if used.is_empty() && (state.manager.is_over() || waited >= LEAVE_TIMEOUT) {
                break;
            }
            let waited = self.changed.wait_timeout(state, ASK_INTERVAL);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let Some(run) = state.run.take() else { return Ok(()) };
        run.programs.stop();
        // Whoever waits for a call hears that there will be none.
        run.listeners.iter().for_each(|listener| {
            let _ = rustix::net::shutdown(listener, rustix::net::Shutdown::Both);
        });
        state.connections.values().for_each(|(_, wire)| wire.end());
        state.programs.values().for_each(Outgoing::end);
        let _ = std::fs::remove_file(cluster_conf::programs_socket());
        state.note("the lock manager has ended".to_owned());
        Ok(())
    }

    /// Keeps a lockspace without a program.
    fn keep(self: &Arc<Self>, name: String) -> Result<(), String> {
        let mut state = self.state();
        if state.run.is_none() {
            return Err("the lock manager does not run on this node".to_owned());
        }
        if state.kept.contains_key(&name) {
            return Err(format!("`{name}` is kept already"));
        }
        let number = state.new_number();
        state.kept.insert(name.clone(), number);
        self.act(&mut state, |manager, out| manager.order(number, Order::Join(name), out));
        self.look(&mut state);
        Ok(())
    }

    fn let_go(self: &Arc<Self>, name: &str) -> Result<(), String> {
        let mut state = self.state();
        let number = state.kept.remove(name).ok_or_else(|| no_lockspace(name))?;
        self.act(&mut state, |manager, out| manager.end(number, out));
        self.look(&mut state);
        Ok(())
    }

    /// Hears a program to its end.
    fn serve(self: &Arc<Self>, pid: u32, stream: UnixStream) {
        let Ok(own) = stream.try_clone() else { return };
        let outgoing = Outgoing::new(Arc::new(OwnedFd::from(own)));
        let mut state = self.state();
        let number = state.new_number();
        state.programs.insert(number, outgoing.clone());
        state.pids.insert(number, pid);
        drop(state);
        let mut incoming = BufReader::new(stream);
        while let Ok(bytes) = frame::receive(&mut incoming, "order", None) {
            outgoing.wait_for_room();
            let mut state = self.state();
            match frame::decode("order", &bytes) {
                Ok(order) => {
                    let (joins, is_guarded) = (matches!(order, Order::Join(_)), order == Order::Guard);
                    self.act(&mut state, |manager, out| manager.order(number, order, out));
                    if joins {
                        self.look(&mut state);
                    }
                    if is_guarded {
                        self.permit(&state);
                    }
                }
                Err(why) => {
                    let refused = frame::encode("news", &News::Refused(why.to_string()));
                    outgoing.send(&refused.expect("it is small"));
                    break;
                }
            }
        }
        let mut state = self.state();
        state.programs.remove(&number);
        state.pids.remove(&number);
        self.act(&mut state, |manager, out| manager.end(number, out));
        self.look(&mut state);
    }

    /// Does what is due every now and then.
    fn tend(self: &Arc<Self>, run: u64) {
        let mut forgotten = Instant::now();
        loop {
            std::thread::sleep(ASK_INTERVAL);
            let mut state = self.state();
            if state.run.as_ref().is_none_or(|current| current.number != run) {
                return;
            }
            self.permit(&state);
            let is_due = forgotten.elapsed() >= FORGET_INTERVAL;
            if is_due {
                forgotten = Instant::now();
            }
            self.act(&mut state, |manager, out| {
                manager.ask_again(out);
                if is_due {
                    manager.forget_unused(out);
                }
            });
            let unheard =
                state.manager.unheard().filter(|node| !state.wires.contains_key(node)).collect::<Vec<_>>();
            unheard.into_iter().for_each(|node| self.call(&mut state, node));
            report::publish(&state.manager);
            self.look(&mut state);
        }
    }
}

impl State {
    /// What a node has said before is nothing to the one that comes back.
    fn forget(&mut self, node: NodeId) {
        self.manager.forget(node);
        self.wires.remove(&node);
        self.connections.values().filter(|(other, _)| *other == node).for_each(|(_, wire)| wire.end());
    }

    fn note(&mut self, event: String) {
        tracing::info!("{event}");
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(format!("{} {event}", now().0 / 1_000_000_000));
    }

    fn new_number(&mut self) -> u64 {
        self.latest += 1;
        self.latest
    }
}

fn no_lockspace(name: &str) -> String {
    format!("there is no lockspace `{name}` on this node")
}
