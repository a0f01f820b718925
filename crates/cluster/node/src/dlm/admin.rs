//! Administration of the lock manager: start, stop, `dlm_tool join` and `leave`, and status queries.

use std::io;
use std::net::{IpAddr, TcpListener};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use cluster_api::dlm::ClientRequest;
use cluster_api::dlm::admin::{Reply, Request};
use control::{ControlError, Server};

use super::send_queue::SendQueue;
use super::{DlmService, PORT, RETRY_INTERVAL, Running};

/// Why an administrative request was refused.
#[derive(Debug, thiserror::Error)]
enum AdminError {
    #[error("cannot listen on port {PORT} of {address}: {source}")]
    Listen { address: IpAddr, source: io::Error },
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
            Request::Status => {
                let state = self.state();
                Reply::Status(state.run.as_ref().map(|_| state.manager.status()))
            }
            Request::Events => Reply::Events(self.state().events.iter().cloned().collect()),
            Request::Resources(name) => match self.state().manager.resources(&name) {
                Some(resources) => Reply::Resources(resources),
                None => refusal(AdminError::NoLockspace(name)),
            },
            Request::Plocks(name) => match self.state().manager.plocks(&name) {
                Some(ranges) => Reply::Plocks(ranges),
                None => refusal(AdminError::NoLockspace(name)),
            },
        }
    }

    fn start(self: &Arc<Self>) -> Result<(), AdminError> {
        let mut state = self.state();
        if state.run.is_some() {
            return Ok(());
        }
        let own = self.addresses.get(&self.me).into_iter().flatten();
        let listeners = own.map(|address| {
            TcpListener::bind((*address, PORT))
                .map(Arc::new)
                .map_err(|source| AdminError::Listen { address: *address, source })
        });
        let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
        let clients = Server::bind(&cluster_conf::dlm_client_socket())?;
        state.runs += 1;
        let number = state.runs;
        state.run = Some(Running { number, listeners: listeners.clone(), clients: clients.stopper() });
        state.log_event("the lock manager has started".to_owned());
        drop(state);
        for listener in listeners {
            let dlm = Arc::clone(self);
            std::thread::spawn(move || dlm.listen(&listener));
        }
        let dlm = Arc::clone(self);
        std::thread::spawn(move || clients.serve_streams(|peer, stream| dlm.serve_client(peer.pid, stream)));
        let dlm = Arc::clone(self);
        std::thread::spawn(move || dlm.run_timers(number));

        Ok(())
    }

    fn stop(self: &Arc<Self>) -> Result<(), AdminError> {
        if !self.may_lock(&self.state()) {
            // Without a write lease the node may be evicted at any time, so its locks are already unreliable.
            self.abandon();
        }
        let began = Instant::now();
        let mut state = self.state();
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
                return Err(AdminError::InUse(used.into_iter().map(str::to_owned).collect()));
            }
            if used.is_empty() && (state.manager.is_idle() || waited >= LEAVE_TIMEOUT) {
                break;
            }
            let waited = self.changed.wait_timeout(state, RETRY_INTERVAL);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let Some(run) = state.run.take() else { return Ok(()) };
        run.clients.stop();
        // Shutting down a listener wakes the thread that is blocked in accept.
        run.listeners.iter().for_each(|listener| {
            let _ = rustix::net::shutdown(listener, rustix::net::Shutdown::Both);
        });
        state.connections.values().for_each(|(_, queue)| queue.shutdown());
        state.clients.values().for_each(SendQueue::shutdown);
        let _ = std::fs::remove_file(cluster_conf::dlm_client_socket());
        state.log_event("the lock manager has stopped".to_owned());
        Ok(())
    }

    /// Handles `dlm_tool join`: joins the lockspace on behalf of a placeholder client, so that this node
    /// stays a member even if no program uses it.
    fn pin_lockspace(self: &Arc<Self>, name: String) -> Result<(), AdminError> {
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

    fn unpin_lockspace(self: &Arc<Self>, name: &str) -> Result<(), AdminError> {
        let mut state = self.state();
        let number = state.pinned.remove(name).ok_or_else(|| AdminError::NoLockspace(name.to_owned()))?;
        self.drive(&mut state, |manager, out| manager.disconnect_client(number, out));
        self.publish_reports(&mut state);
        Ok(())
    }
}

fn refusal(why: AdminError) -> Reply {
    Reply::Refused(why.to_string())
}
