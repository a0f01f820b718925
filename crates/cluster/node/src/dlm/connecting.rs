//! Opens and accepts the connections between lock managers, with or without TLS.
//!
//! TLS has a port of its own, because the kernel's DLM takes a handshake for a broken peer.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cluster_format::NodeId;
use logging::LogLimit;
use tls::{Mode, Session};

use super::{DlmService, State};
use crate::host::{Listener, Socket, Source};
use crate::peer_tls::{Connection, Side, is_refusal};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which the peers that are connected without TLS are offered it.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(2);

impl DlmService {
    fn tls_port(&self) -> u16 {
        self.port().wrapping_add(1)
    }

    /// A failure does not stop the lock manager, because a node without TLS does not need the port.
    pub(super) fn bind_tls_port(&self, address: IpAddr) -> Option<Arc<dyn Listener>> {
        let address: SocketAddr = (address, self.tls_port()).into();
        let warn =
            |error: &io::Error| tracing::warn!(%address, %error, "the DLM cannot listen for TLS connections");
        self.host.listen(address).inspect_err(warn).ok()
    }

    /// Takes up a changed list of nodes, links or `token` timeout. Open connections stay.
    pub fn reconfigure(self: &Arc<Self>, addresses: BTreeMap<NodeId, Vec<IpAddr>>, token: Duration) {
        if self.is_on_corosync() {
            return;
        }
        let own = addresses.get(&self.me).cloned().unwrap_or_default();
        let mut state = self.state();
        state.reachability.set_timeouts(token, Duration::ZERO);
        let before = std::mem::replace(&mut state.addresses, addresses).remove(&self.me).unwrap_or_default();
        let Some(run) = &mut state.run else { return };
        let is_gone = |listener: &mut Arc<dyn Listener>| !own.contains(&listener.address().ip());
        run.listeners.extract_if(.., is_gone).for_each(|listener| listener.stop());
        for address in own.iter().filter(|address| !before.contains(address)) {
            let warn =
                |error: &io::Error| tracing::warn!(%address, %error, "the DLM cannot listen on a new link");
            let plain = self.host.listen((*address, self.port()).into()).inspect_err(warn).ok();
            for listener in plain.into_iter().chain(self.bind_tls_port(*address)) {
                run.listeners.push(Arc::clone(&listener));
                let dlm = Arc::clone(self);
                threads::spawn(move || dlm.listen(&*listener));
            }
        }
    }

    /// Accepts connections from other nodes until the socket is shut down.
    pub(super) fn listen(self: &Arc<Self>, listener: &dyn Listener) {
        let is_tls_port = listener.address().port() == self.tls_port();
        let refusals = LogLimit::new();
        while let Some((socket, caller)) = listener.accept() {
            let is_caller =
                |(node, addresses): (&NodeId, &Vec<IpAddr>)| addresses.contains(&caller).then_some(*node);
            let found = self.state().addresses.iter().find_map(is_caller);
            let Some(node) = found.filter(|node| *node != self.me) else {
                if refusals.admits(None, caller) {
                    tracing::warn!(%caller, "rejected a DLM connection from a host that is not a cluster node; check the firewall for port 21064");
                }
                continue;
            };
            let dlm = Arc::clone(self);
            match (is_tls_port, self.tls.mode()) {
                (true, Mode::Off) => _ = socket.send(&Session::MISMATCH_ALERT, false),
                (false, Mode::Required) => self.tls.failed(caller, &tls::Error::PeerInClear),
                (true, _) => self.admission.spawn(socket, caller, move |socket, ticket| {
                    let secured = dlm.secure(socket, Side::Server);
                    drop(ticket);
                    let _ = secured.map(|connection| dlm.serve_connection(node, connection, None));
                }),
                (false, _) => self.admission.spawn(socket, caller, move |socket, ticket| {
                    dlm.serve_connection(node, Connection::in_clear(socket), Some(ticket));
                }),
            }
        }
    }

    fn secure(&self, socket: Arc<dyn Socket>, side: Side) -> io::Result<Connection> {
        socket.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        let connection = self.tls.handshake(socket, side)?;
        connection.socket.set_read_timeout(None).map(|()| connection)
    }

    /// Starts connecting to `node` in the background, unless an attempt is in progress.
    pub(super) fn connect(self: &Arc<Self>, state: &mut State, node: NodeId) {
        self.start_attempt(state, node, true);
    }

    fn start_attempt(self: &Arc<Self>, state: &mut State, node: NodeId, may_fall_back: bool) {
        if state.run.is_none() || !state.connecting.insert((node, may_fall_back)) {
            return;
        }
        let dlm = Arc::clone(self);
        let addresses = state.addresses.get(&node).cloned().unwrap_or_default();
        // The kernel accepts a connection only from the address that Corosync has for this node.
        let own = self.settings().and_then(|_| state.addresses.get(&self.me)?.first().copied());
        let source = own.map_or(Source::Any, Source::Address);
        threads::spawn(move || {
            let connection =
                addresses.into_iter().find_map(|address| dlm.dial(source, address, may_fall_back));
            dlm.state().connecting.remove(&(node, may_fall_back));
            connection.into_iter().for_each(|connection| dlm.serve_connection(node, connection, None));
        });
    }

    fn dial(&self, source: Source, peer: IpAddr, may_fall_back: bool) -> Option<Connection> {
        let mode = self.tls.mode();
        let port = self.tls_port();
        if mode != Mode::Off {
            match self
                .host
                .connect(source, (peer, port).into(), CONNECT_TIMEOUT)
                .and_then(|socket| self.secure(socket, Side::Client))
            {
                Ok(connection) => return Some(connection),
                Err(why) if is_refusal(&why) => return None,
                Err(why) if mode == Mode::Required => {
                    self.tls.failed(peer, &format_args!("port {port}: {why}"))
                }
                Err(_) => {}
            }
        }
        if mode == Mode::Required || !may_fall_back {
            return None;
        }
        self.host.connect(source, (peer, self.port()).into(), CONNECT_TIMEOUT).ok().map(Connection::in_clear)
    }

    /// Replaces connections in the clear while run number `run` lasts. Unless TLS is required, one is closed only
    /// after its replacement works: a kernel peer does not retransmit after an orderly close.
    pub(super) fn upgrade_connections(self: &Arc<Self>, run: u64) {
        while self.state().is_in_run(run) {
            let mode = self.tls.mode();
            let mut state = self.state();
            let in_clear = state.connections.values().filter(|(_, queue)| !queue.uses_tls());
            for node in in_clear.map(|(node, _)| *node).collect::<BTreeSet<NodeId>>() {
                if mode == Mode::Required {
                    state.close_connections_in_clear(node);
                } else if mode == Mode::Preferred {
                    self.start_attempt(&mut state, node, false);
                }
            }
            drop(state);
            threads::sleep(UPGRADE_INTERVAL);
        }
    }
}
