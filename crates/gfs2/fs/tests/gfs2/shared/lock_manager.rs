//! The real lock managers of several nodes in one process, with packets delivered at once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use cluster_api::dlm::{ClientEvent, ClientRequest};
use cluster_engine::dlm::{Manager, Output, changes};
use gfs2_fs::{DlmConnection, LockKind};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

pub const LOCKSPACE: &str = "fs";

/// Each node has one client.
const CLIENT: u64 = 1;

pub struct LockManager {
    has_kernel_peers: bool,
    state: Mutex<State>,
}

#[derive(Default)]
pub struct State {
    nodes: BTreeMap<u32, (Manager, Option<Sender<ClientEvent>>)>,
    /// Nodes that get no blocking callbacks, and so keep their glocks.
    pub deaf: BTreeSet<u32>,
    restarts: BTreeMap<u32, u32>,
    /// Nodes whose requests are held back.
    paused: BTreeMap<u32, Vec<ClientRequest>>,
    /// A node that fails as soon as another requests a journal lock or the mount lock.
    pub fails_during_recovery: Option<u32>,
}

impl LockManager {
    pub fn new(has_kernel_peers: bool) -> Arc<Self> {
        Arc::new(Self { has_kernel_peers, state: Mutex::default() })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub fn connect(self: &Arc<Self>, node: u32) -> Connection {
        let manager = Manager::new(node);
        assert!(self.state().nodes.insert(node, (manager, None)).is_none(), "node {node} exists");
        self.reconnect(node)
    }

    /// Removes nodes from the cluster, as after a power cut.
    pub fn fail_nodes(&self, gone: &[u32]) {
        self.state().fail_nodes(gone);
    }

    /// Cuts a node's client off without telling its lock manager, as when the client's process dies.
    pub fn detach(&self, node: u32) {
        let mut state = self.state();
        state.nodes.get_mut(&node).unwrap().1 = None;
        *state.restarts.entry(node).or_default() += 1;
    }

    pub fn reconnect(self: &Arc<Self>, node: u32) -> Connection {
        let mut state = self.state();
        let (events, receiver) = channel();
        state.nodes.get_mut(&node).unwrap().1 = Some(events);
        let restarts = state.restarts.get(&node).copied();
        Connection { manager: Arc::clone(self), node, restarts, events: Mutex::new(receiver) }
    }

    pub fn pause(&self, node: u32) {
        self.state().paused.insert(node, Vec::new());
    }

    pub fn resume(&self, node: u32) {
        let mut state = self.state();
        for request in state.paused.remove(&node).unwrap() {
            state.drive(node, |manager, out| manager.handle_request(CLIENT, request, out));
        }
    }
}

impl State {
    fn fail_nodes(&mut self, gone: &[u32]) {
        self.nodes.retain(|node, _| !gone.contains(node));
        for (manager, _) in self.nodes.values_mut() {
            gone.iter().for_each(|node| manager.remove_node(*node));
        }
        self.settle();
    }

    /// Applies `act` to one node's manager, and delivers everything that follows.
    fn drive(&mut self, node: u32, act: impl FnOnce(&mut Manager, &mut Vec<Output>)) {
        let Some((manager, _)) = self.nodes.get_mut(&node) else { return };
        let mut out = Vec::new();
        act(manager, &mut out);
        let mut queue: VecDeque<_> = out.into_iter().map(|output| (node, output)).collect();
        while let Some((from, output)) = queue.pop_front() {
            match output {
                Output::Packet(to, packet) => {
                    let Some((manager, _)) = self.nodes.get_mut(&to) else { continue };
                    let mut out = Vec::new();
                    manager.receive(from, packet, &mut out);
                    queue.extend(out.into_iter().map(|output| (to, output)));
                }
                Output::Event(_, ClientEvent::Blocking { .. }) if self.deaf.contains(&from) => {}
                Output::Event(_, event) => {
                    drop(self.nodes[&from].1.as_ref().map(|events| events.send(event)))
                }
                other => panic!("node {from}: {other:?}"),
            }
        }
    }

    /// Plays the coordinator until the lockspace runs with the nodes that want it.
    fn settle(&mut self) {
        loop {
            let reports = self
                .nodes
                .iter()
                .filter_map(|(node, (manager, _))| Some((*node, manager.reports().remove(LOCKSPACE)?)));
            let commands = changes(&reports.collect());
            if commands.is_empty() && !self.nodes.values().any(|(manager, _)| manager.is_recovering()) {
                return;
            }
            for (node, command) in commands {
                self.drive(node, |manager, out| manager.apply_change(LOCKSPACE, command, out));
            }
            for node in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.drive(node, Manager::retry);
            }
        }
    }
}

pub struct Connection {
    manager: Arc<LockManager>,
    node: u32,
    restarts: Option<u32>,
    events: Mutex<Receiver<ClientEvent>>,
}

impl DlmConnection for Connection {
    fn send(&self, request: &ClientRequest) -> Result<(), Errno> {
        let mut state = self.manager.state();
        if let ClientRequest::Lock { name, .. } = request
            && [LockKind::NonDisk, LockKind::Journal].map(|kind| b'0' + kind as u8).contains(&name[7])
            && let Some(gone) = state.fails_during_recovery.take()
        {
            state.fail_nodes(&[gone]);
        }
        let events = state.nodes.get(&self.node).and_then(|(_, events)| events.clone());
        let events = events
            .filter(|_| state.restarts.get(&self.node).copied() == self.restarts)
            .ok_or(Errno::SHUTDOWN)?;
        if let Some(held_back) = state.paused.get_mut(&self.node) {
            held_back.push(request.clone());
            return Ok(());
        }
        state.drive(self.node, |manager, out| manager.handle_request(CLIENT, request.clone(), out));
        if matches!(request, ClientRequest::Join(_)) {
            state.settle();
        }
        if matches!(request, ClientRequest::RequireRecovery | ClientRequest::Resume(_)) {
            let _ = events.send(ClientEvent::WriteLease(u64::MAX));
        }
        Ok(())
    }

    fn receive(&self) -> Option<ClientEvent> {
        let mut event = self.events.lock().recv().ok()?;
        // A manager with kernel peers would need Corosync's groups. A mount sees no other difference.
        if let ClientEvent::Joined { has_kernel_peers, .. } = &mut event {
            *has_kernel_peers = self.manager.has_kernel_peers;
        }
        Some(event)
    }

    fn close(&self) {
        let mut state = self.manager.state();
        if state.restarts.get(&self.node).copied() == self.restarts
            && state.nodes.get_mut(&self.node).is_some_and(|(_, events)| events.take().is_some())
        {
            state.drive(self.node, |manager, out| manager.disconnect_client(CLIENT, out));
            state.settle();
        }
    }
}
