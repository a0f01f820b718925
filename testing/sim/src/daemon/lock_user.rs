//! Stands for a shared file system: on each node, a client of the lock manager takes the same exclusive lock again and again.

use std::collections::BTreeMap;
use std::io::BufReader;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::{ClientEvent, ClientRequest, Flags, LVB_BYTES, LockResult, Mode};
use cluster_model::exit_code;
use cluster_node::host::{Socket, SocketIo};
use control::frame;
use threads::Instant;
use threads::simulation::{now_ns, spawn};

use crate::hosts::Rack;
use crate::shared::Shared;
use crate::world::MS;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long the lock is held, and how long it is then left to others.
const TURN_NS: u64 = 300 * MS;

#[derive(Default)]
pub struct LockUsers(Shared<BTreeMap<usize, Arc<User>>>);

struct User {
    socket: Arc<dyn Socket>,
    state: Shared<State>,
}

#[derive(Clone, Copy, Default)]
struct State {
    has_joined: bool,
    has_ended: bool,
    holds_lock: bool,
    lease_until_ns: u64,
    granted_at_ns: u64,
}

impl User {
    fn state(&self) -> State {
        self.state.with(|state| *state)
    }

    fn send(&self, request: &ClientRequest) -> Option<()> {
        frame::send(&mut SocketIo(Arc::clone(&self.socket)), "request", None, request).ok()
    }

    fn relies_on_lock(&self) -> bool {
        let State { holds_lock, has_ended, lease_until_ns, .. } = self.state();
        holds_lock && !has_ended && lease_until_ns > now_ns()
    }
}

impl LockUsers {
    fn get(&self, at: usize) -> Option<Arc<User>> {
        self.0.with(|users| users.get(&at).cloned())
    }

    pub fn forget(&self, at: usize) {
        drop(self.0.with(|users| users.remove(&at)));
    }

    pub fn was_granted_since(&self, at: usize, since_ns: u64) -> bool {
        self.get(at).is_some_and(|user| !user.state().has_ended && user.state().granted_at_ns > since_ns)
    }

    pub fn stop(&self, at: usize) {
        if let Some(user) = self.0.with(|users| users.remove(&at)) {
            user.state.with(|state| state.has_ended = true);
            user.socket.shutdown();
        }
    }

    pub fn run_agent(self: &Arc<Self>, rack: &Arc<Rack>, at: usize, action: &str, timeout: Duration) -> i32 {
        match action {
            "start" => self.start(rack, at, timeout),
            "stop" => {
                self.stop(at);
                return exit_code::SUCCESS;
            }
            _ => {}
        }
        match self.get(at).map(|user| user.state()) {
            Some(State { has_joined: true, has_ended: false, .. }) => exit_code::SUCCESS,
            None if action != "start" => exit_code::NOT_RUNNING,
            _ => exit_code::GENERIC,
        }
    }

    fn start(self: &Arc<Self>, rack: &Arc<Rack>, at: usize, timeout: Duration) {
        let Some(socket) = rack.connect_to_lock_manager(at) else { return };
        let user = Arc::new(User { socket, state: Shared::default() });
        self.0.with(|users| users.insert(at, Arc::clone(&user)));
        let users = Arc::clone(self);
        let rack = Arc::clone(rack);
        let own = Arc::clone(&user);
        spawn("lock user", move || {
            users.work(&rack, at, &own);
            own.state.with(|state| state.has_ended = true);
            own.socket.shutdown();
        });
        let began = Instant::now();
        while !user.state().has_joined && !user.state().has_ended && began.elapsed() < timeout {
            threads::sleep(POLL_INTERVAL);
        }
    }

    /// Returns when the connection ends. The renewals of the write lease serve as a timer.
    fn work(&self, rack: &Rack, at: usize, user: &User) -> Option<()> {
        let mut events = BufReader::new(SocketIo(Arc::clone(&user.socket)));
        let mut lock = 0;
        let mut due_ns = None;
        user.send(&ClientRequest::Join("shared".to_owned()))?;
        loop {
            match frame::decode("event", &frame::receive(&mut events, "event", None).ok()?).ok()? {
                ClientEvent::Joined { .. } => {
                    user.state.with(|state| state.has_joined = true);
                    user.send(&ClientRequest::RequireRecovery)?;
                    due_ns = Some(0);
                }
                ClientEvent::WriteLease(until) => {
                    let until = rack.machine(at, |machine| machine.world_time_of(until));
                    user.state.with(|state| state.lease_until_ns = until);
                }
                ClientEvent::Completion { result, .. } => {
                    if result == LockResult::Granted {
                        user.state.with(|state| (state.holds_lock, state.granted_at_ns) = (true, now_ns()));
                    }
                    due_ns = Some(now_ns() + TURN_NS);
                }
                ClientEvent::Refused(_) => return None,
                _ => {}
            }
            self.check(rack);
            if due_ns.take_if(|due| *due <= now_ns()).is_none() {
                continue;
            }
            let flags = Flags::default();
            if user.state.with(|state| std::mem::take(&mut state.holds_lock)) {
                user.send(&ClientRequest::Unlock { lock, flags, lvb: [0; LVB_BYTES] })?;
            } else {
                lock += 1;
                user.send(&ClientRequest::Lock {
                    lock,
                    name: b"file".to_vec(),
                    mode: Mode::Ex,
                    flags,
                    wants_bast: false,
                })?;
            }
        }
    }

    fn check(&self, rack: &Rack) {
        let holders: Vec<usize> = self.0.with(|users| {
            users.iter().filter(|(_, user)| user.relies_on_lock()).map(|(at, _)| *at).collect()
        });
        if holders.len() > 1 {
            rack.fail(format!(
                "the nodes {holders:?} hold the same exclusive lock, each under a write lease"
            ));
        }
    }
}
