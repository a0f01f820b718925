//! Runs the engine's [`Controld`] on a thread that owns the connections to Corosync.

mod cluster_info;
mod fence_agents;
mod groups;
mod notices;

use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cluster_api::dlm::admin::ControldStatus;
use cluster_bindings::corosync::{self, Cfg, CorosyncError, Quorum, QuorumEvent};
use cluster_conf::DlmSettings;
use cluster_engine::dlm::controld::{Action, Controld, Event, Step, Time};
use cluster_format::NodeId;
use rustix::event::{EventfdFlags, eventfd};
use units::Instant;

use super::{DlmService, RETRY_INTERVAL, State};
use crate::clock::now;
pub use cluster_info::{ClusterInfo, ClusterInfoError};
use fence_agents::FenceAgents;
pub use fence_agents::{UnfenceError, unfence};
use groups::Groups;
pub(super) use notices::log;

/// The pause before a request that Corosync was too busy for is repeated.
const BUSY_INTERVAL: Duration = Duration::from_millis(2);

/// What the lock manager's threads share with the one that talks to Corosync.
pub(super) struct GroupState {
    controld: Controld,
    cluster_name: String,
    /// The engine's actions that the Corosync thread has not performed yet.
    actions: Vec<Action>,
    /// Safety rests on fencing, as with the kernel's DLM. The lease only stops the clients early on a node
    /// that is about to be fenced: it ends a token timeout after Corosync has last answered.
    lease_until: Instant,
    waker: Arc<OwnedFd>,
}

impl GroupState {
    pub(super) fn new(info: &ClusterInfo) -> std::io::Result<Self> {
        Ok(Self {
            controld: Controld::new(info.options.clone()),
            cluster_name: info.name.clone(),
            actions: Vec::new(),
            lease_until: Instant(0),
            waker: Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?),
        })
    }

    pub(super) fn controld(&self) -> &Controld {
        &self.controld
    }

    pub(super) fn set_shutting_down(&mut self, is_shutting_down: bool) {
        self.controld.set_shutting_down(is_shutting_down);
    }

    pub(super) fn status(&self) -> ControldStatus {
        self.controld.status(&self.cluster_name)
    }

    pub(super) fn lease_until(&self) -> Instant {
        self.lease_until
    }

    /// Makes the Corosync thread poll the engine.
    pub(super) fn wake(&self) {
        // The counter cannot overflow, and is not zero if the write would block.
        let _ = rustix::io::write(&*self.waker, &1_u64.to_ne_bytes());
    }
}

/// The connections and child processes of the Corosync thread.
struct Session {
    quorum: Quorum,
    cfg: Cfg,
    groups: Groups,
    agents: FenceAgents,
    /// The members of the cluster whose addresses have not been read since the latest quorum notification.
    unresolved: Vec<NodeId>,
    /// The nodes whose Corosync is still to be shut down.
    to_kill: Vec<NodeId>,
    last_ping: Instant,
}

impl DlmService {
    /// Applies `act` to the group protocol's state machine, and performs the lock manager's outputs. Returns
    /// `None` if the state machine does not run.
    pub(super) fn drive_groups<T>(
        self: &Arc<Self>,
        state: &mut State,
        act: impl FnOnce(&mut Controld, &mut Step<'_>) -> T,
    ) -> Option<T> {
        let groups: &mut GroupState = state.groups.as_mut()?;
        let wall_s = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs());
        let now = Time { monotonic: now(), wall_s };
        let mut outputs = Vec::new();
        let mut step =
            Step { now, manager: &mut state.manager, outputs: &mut outputs, actions: &mut groups.actions };
        let result = act(&mut groups.controld, &mut step);
        self.perform(state, outputs);
        Some(result)
    }

    /// Takes part in `dlm_controld`'s groups until run `number` of the lock manager ends. If Corosync fails
    /// first, discards all locks and stops the lock manager.
    pub(super) fn follow_corosync(self: &Arc<Self>, number: u64, settings: &DlmSettings, token: Duration) {
        let Err(why) = self.run_session(number, settings, token) else { return };
        tracing::error!(%why, "the lock manager has lost Corosync and stops; all locks are invalid. Start both, then mount GFS2 again");
        self.abandon();
    }

    fn run_session(
        self: &Arc<Self>,
        number: u64,
        settings: &DlmSettings,
        token: Duration,
    ) -> Result<(), CorosyncError> {
        let Some(waker) = self.state().groups.as_ref().map(|groups| Arc::clone(&groups.waker)) else {
            return Ok(());
        };
        let mut session = Session {
            quorum: patiently(Quorum::connect)?,
            cfg: patiently(Cfg::connect)?,
            groups: Groups::new(settings.plock_debug),
            agents: FenceAgents::new(settings.fencing.clone()),
            unresolved: Vec::new(),
            to_kill: Vec::new(),
            last_ping: Instant(0),
        };
        loop {
            let is_busy = !session.groups.flush()?;
            let mut sockets = vec![waker.as_fd(), session.quorum.socket(), session.cfg.socket()];
            sockets.extend(session.groups.sockets());
            corosync::wait(&sockets, if is_busy { BUSY_INTERVAL } else { RETRY_INTERVAL });
            let _ = rustix::io::read(&*waker, &mut [0; 8]);
            let answered_at = session.ping()?;
            let events = session.events()?;
            let addresses = session.resolve_addresses();
            let mut state = self.state();
            if !state.is_in_run(number) {
                drop(state);
                return session.groups.leave();
            }
            state.addresses.extend(addresses.into_iter().map(|(node, address)| (node, vec![address])));
            self.drive_groups(&mut state, |controld, step| {
                events.into_iter().for_each(|event| controld.handle(event, step));
                controld.poll(step);
            });
            let Some(groups) = &mut state.groups else { return Ok(()) };
            if let Some(answered_at) = answered_at
                && !groups.controld.is_cut_off()
            {
                groups.lease_until = answered_at + token;
            }
            for action in std::mem::take(&mut groups.actions) {
                session.perform(action, &mut state);
            }
            self.publish_reports(&mut state);
            drop(state);
            session.serve_cfg()?;
        }
    }
}

impl Session {
    /// Checks now and then that Corosync answers. Returns when it was asked, if it has.
    fn ping(&mut self) -> Result<Option<Instant>, CorosyncError> {
        let asked_at = now();
        if asked_at < self.last_ping + RETRY_INTERVAL {
            return Ok(None);
        }
        self.last_ping = asked_at;
        match self.quorum.ping() {
            Err(why) if why.is_temporary() => Ok(None),
            answer => answer.map(|()| Some(asked_at)),
        }
    }

    fn events(&mut self) -> Result<Vec<Event>, CorosyncError> {
        let mut events: Vec<Event> = Vec::new();
        for QuorumEvent { is_quorate, ring, members } in self.quorum.events()? {
            self.unresolved.clone_from(&members);
            events.push(Event::Quorum { is_quorate, ring, members });
        }
        self.groups.collect_events(&mut events)?;
        events.extend(
            self.agents.results().into_iter().map(|(node, status)| Event::FenceAgentExited { node, status }),
        );
        Ok(events)
    }

    /// Reads the addresses of the first link. A node that fails meanwhile has none until the next notification.
    fn resolve_addresses(&mut self) -> Vec<(NodeId, IpAddr)> {
        let mut resolved: Vec<(NodeId, IpAddr)> = Vec::new();
        self.unresolved.retain(|node| {
            let address = self.cfg.addresses(*node).ok().and_then(|all| all.first().copied());
            resolved.extend(address.map(|address| (*node, address)));
            address.is_none()
        });
        resolved
    }

    fn perform(&mut self, action: Action, state: &mut State) {
        match action {
            Action::Join(name) => self.groups.join(name),
            Action::Leave(name) => self.groups.leave_lockspace(name),
            Action::Close(name) => self.groups.close(name),
            Action::Multicast(group, message) => self.groups.multicast(&group, message),
            Action::Fence { node, failed_at_s } => {
                state.log_event(format!("fencing node {node}"));
                self.agents.start(node, failed_at_s);
            }
            Action::CancelFence(node) => self.agents.cancel(node),
            Action::Kill(node) => {
                state.log_event(format!("shutting down Corosync on node {node}, whose locks are invalid"));
                self.to_kill.push(node);
            }
            Action::Disconnect(node) => state.close_connections(node),
            Action::Notice(notice) => log(notice, state),
        }
    }

    fn serve_cfg(&mut self) -> Result<(), CorosyncError> {
        // Any other failure means that the node has gone already.
        self.to_kill.retain(|node| self.cfg.kill(*node).is_err_and(|why| why.is_temporary()));
        let agrees = !self.groups.has_lockspaces();
        if self.cfg.answer_shutdown_request(agrees)? && !agrees {
            tracing::info!("refused to let Corosync shut down while a lockspace is in use");
        }
        Ok(())
    }
}

/// Repeats a request for as long as Corosync is busy, but no more than ten seconds.
pub(super) fn patiently<T>(
    mut request: impl FnMut() -> Result<T, CorosyncError>,
) -> Result<T, CorosyncError> {
    let deadline = now() + Duration::from_secs(10);
    loop {
        match request() {
            Err(why) if why.is_temporary() && now() < deadline => std::thread::sleep(RETRY_INTERVAL),
            result => return result,
        }
    }
}
