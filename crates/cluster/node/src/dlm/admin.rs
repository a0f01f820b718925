//! Administration of the lock manager: start, stop, `dlm_tool join` and `leave`, and status queries.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::ClientRequest;
use cluster_api::dlm::admin::{LockspaceStatus, PlockStatus, Reply, Request};
use cluster_format::NodeId;
use control::ControlError;
use threads::Instant;

use super::controld::{ClusterInfo, ClusterInfoError, GroupState, UnfenceError, unfence};
use super::protocol::ProtocolError;
use super::reachability::Reachability;
use super::{DlmService, RETRY_INTERVAL, Running, State};

/// Why an administrative request was refused.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error("cannot listen on port {port} of {address}: {source}")]
    Listen { address: IpAddr, port: u16, source: io::Error },
    #[error(transparent)]
    ClusterInfo(#[from] ClusterInfoError),
    #[error(transparent)]
    Unfence(#[from] UnfenceError),
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the cluster daemon fences the nodes: use `lockstep cluster confirm-off`")]
    NotOnCorosync,
    #[error("node {0} does not need fencing")]
    NoFencingNeeded(NodeId),
    #[error(transparent)]
    ClientSocket(#[from] ControlError),
    #[error("cannot stop the lock manager; lockspaces still in use: {}", .0.join(", "))]
    InUse(Vec<String>),
    #[error("the lock manager does not run on this node: `ocf:pacemaker:controld` starts it")]
    NotRunning,
    #[error("lockspace `{0}` was already joined with `dlm_tool join`")]
    AlreadyJoined(String),
    #[error("there is no lockspace `{0}` on this node")]
    NoLockspace(String),
}

/// How long a stop waits for locks to be released and for the peers to acknowledge the FIN.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a stop waits for an exiting client: umount(2) returns before the mount's daemon has disconnected.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);

impl DlmService {
    /// Handles a request from `dlm_tool` or the `controld` agent.
    pub fn handle_request(self: &Arc<Self>, request: Request) -> Reply {
        let done = |done: Result<(), AdminError>| done.map_or_else(refusal, |()| Reply::Done);
        match request {
            Request::Start => done(self.start()),
            Request::Stop => done(self.stop()),
            Request::Join(name) => done(self.pin_lockspace(name)),
            Request::Leave(name) => done(self.unpin_lockspace(&name)),
            Request::FenceAck(node) => done(self.acknowledge_fencing(node)),
            Request::Status => Reply::Status(self.state().status()),
            Request::Controld => Reply::Controld(self.state().groups.as_ref().map(GroupState::status)),
            Request::Events => Reply::Events(self.state().events.iter().cloned().collect()),
            Request::Resources(name) => match self.state().manager.resources(&name) {
                Some(resources) => Reply::Resources(resources),
                None => refusal(AdminError::NoLockspace(name)),
            },
            Request::Plocks(name) => match self.state().plocks(&name) {
                Some(ranges) => Reply::Plocks(ranges),
                None => refusal(AdminError::NoLockspace(name)),
            },
        }
    }

    pub(super) fn start(self: &Arc<Self>) -> Result<(), AdminError> {
        if self.is_running() {
            return Ok(());
        }
        let info = self.settings().map(ClusterInfo::read).transpose()?;
        self.settings().iter().try_for_each(|settings| unfence(&settings.fencing, self.me))?;
        let groups: Option<GroupState> = info.as_ref().map(GroupState::new).transpose()?;
        let mut state = self.state();
        if state.run.is_some() {
            return Ok(());
        }
        state.addresses.extend(info.iter().map(|info| (self.me, vec![info.address])));
        let own = state.addresses.get(&self.me).into_iter().flatten();
        let port = self.port();
        let listeners = own.clone().map(|address| {
            self.host.listen((*address, port).into()).map_err(|source| AdminError::Listen {
                address: *address,
                port,
                source,
            })
        });
        let mut listeners = listeners.collect::<Result<Vec<_>, _>>()?;
        listeners.extend(own.filter_map(|address| self.bind_tls_port(*address)));
        let dlm = Arc::clone(self);
        let stop_clients =
            self.host.serve_lock_clients(Box::new(move |pid, socket| dlm.serve_client(pid, socket)))?;
        state.runs += 1;
        let number = state.runs;
        state.groups = groups;
        state.was_abandoned = false;
        info.iter().for_each(|info| state.reachability = Reachability::new(info.token, info.consensus));
        let corosync_thread = self.settings().cloned().zip(info).map(|(settings, info)| {
            let dlm = Arc::clone(self);
            threads::spawn_joinable("corosync", move || dlm.follow_corosync(number, &settings, info.token))
        });
        state.run = Some(Running { number, listeners: listeners.clone(), stop_clients, corosync_thread });
        state.log_event("the lock manager has started".to_owned());
        drop(state);
        for listener in listeners {
            let dlm = Arc::clone(self);
            threads::spawn(move || dlm.listen(&*listener));
        }
        let dlm = Arc::clone(self);
        threads::spawn(move || dlm.run_timers(number));
        let dlm = Arc::clone(self);
        threads::spawn(move || dlm.upgrade_connections(number));

        Ok(())
    }

    fn stop(self: &Arc<Self>) -> Result<(), AdminError> {
        if !self.may_lock(&self.state()) {
            // Without a write lease the node may be evicted at any time, so its locks are already unreliable.
            self.abandon();
        }
        let began = Instant::now();
        let mut state = self.state();
        state.groups.iter_mut().for_each(|groups| groups.set_shutting_down(true));
        loop {
            let used: Vec<&str> = state
                .reports
                .iter()
                .filter(|(_, report)| report.is_wanted)
                .map(|(name, _)| &**name)
                .collect();
            // The locks of a disconnected client are still being released at their masters.
            let timeout = if state.clients.is_empty() && state.pinned.is_empty() {
                LEAVE_TIMEOUT
            } else {
                DISCONNECT_TIMEOUT
            };
            let waited = began.elapsed();
            if !used.is_empty() && waited >= timeout {
                let used: Vec<String> = used.into_iter().map(str::to_owned).collect();
                state.groups.iter_mut().for_each(|groups| groups.set_shutting_down(false));
                return Err(AdminError::InUse(used));
            }
            if used.is_empty() && (state.manager.is_idle() || waited >= LEAVE_TIMEOUT) {
                break;
            }
            state = self.changed.wait_timeout(state, RETRY_INTERVAL).0;
        }
        let corosync_thread = state.end_run();
        drop(state);
        if let Some(thread) = corosync_thread {
            thread.join();
        }
        Ok(())
    }

    /// Handles `dlm_tool join`: joins the lockspace on behalf of a placeholder client, so that this node
    /// stays a member even if no program uses it.
    fn pin_lockspace(self: &Arc<Self>, name: String) -> Result<(), AdminError> {
        self.check_protocols(&name)?;
        let mut state = self.state();
        if state.run.is_none() {
            return Err(AdminError::NotRunning);
        }
        if state.pinned.contains_key(&name) {
            return Err(AdminError::AlreadyJoined(name));
        }
        let number = state.allocate_id();
        state.pinned.insert(name.clone(), number);
        self.drive(&mut state, |manager, out| manager.handle_request(number, ClientRequest::Join(name), out));
        self.publish_reports(&mut state);
        Ok(())
    }

    fn acknowledge_fencing(self: &Arc<Self>, node: NodeId) -> Result<(), AdminError> {
        let mut state = self.state();
        match self.drive_groups(&mut state, |controld, step| controld.acknowledge_fencing(node, step)) {
            Some(true) => Ok(()),
            Some(false) => Err(AdminError::NoFencingNeeded(node)),
            None if self.is_on_corosync() => Err(AdminError::NotRunning),
            None => Err(AdminError::NotOnCorosync),
        }
    }

    fn unpin_lockspace(self: &Arc<Self>, name: &str) -> Result<(), AdminError> {
        let mut state = self.state();
        let number = state.pinned.remove(name).ok_or_else(|| AdminError::NoLockspace(name.to_owned()))?;
        self.drive(&mut state, |manager, out| manager.disconnect_client(number, out));
        self.publish_reports(&mut state);
        Ok(())
    }
}

impl State {
    fn status(&self) -> Option<Vec<LockspaceStatus>> {
        let mut all: Vec<LockspaceStatus> = self.run.as_ref().map(|_| self.manager.status())?;
        if let Some(groups) = &self.groups {
            all.iter_mut().for_each(|status| groups.controld().complete_status(status));
        }
        Some(all)
    }

    fn plocks(&self, name: &str) -> Option<Vec<PlockStatus>> {
        self.groups
            .as_ref()
            .and_then(|groups| groups.controld().plocks(name))
            .or_else(|| self.manager.plocks(name))
    }
}

fn refusal(why: AdminError) -> Reply {
    Reply::Refused(why.to_string())
}
