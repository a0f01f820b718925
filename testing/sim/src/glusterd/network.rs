//! TCP between the daemons. A call waits while the network is cut, and can arrive long after its caller has given up.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gluster_node::host::Channel;
use gluster_node::{Caller, Manager, PeerCallError, PeerSession};
use threads::mpsc::{RecvTimeoutError, Sender, channel};
use threads::simulation::{Process, spawn_in};
use threads::{Instant, Mutex};
use tls::{ChannelBinding, NodeTls};

use super::machine::{Site, address};

/// The timeouts of the daemon's real sockets.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long TCP retransmits.
const RETRANSMISSION_TIME: Duration = Duration::from_secs(120);

const EPHEMERAL_PORT: u16 = 40_000;

type Parts = Vec<Vec<u8>>;

/// Takes the time of one packet. Returns false if it does not get through within `timeout`.
fn transmit(site: &Site, from: usize, to: usize, timeout: Duration) -> bool {
    let began = Instant::now();
    threads::sleep(Duration::from_nanos(site.latency_ns + threads::random() % site.latency_ns));
    while site.machine(from, |it| it.is_mute) || site.machine(to, |it| it.is_deaf || it.is_off) {
        let Some(left) = timeout.checked_sub(began.elapsed()).filter(|left| !left.is_zero()) else {
            return false;
        };
        site.network_changed.wait_timeout(left);
    }
    true
}

/// A connection to one run of a daemon.
#[derive(Clone)]
pub struct Connection {
    site: Arc<Site>,
    from: usize,
    to: usize,
    port: u16,
    process: Process,
    manager: Weak<Manager>,
    session: Arc<Mutex<PeerSession>>,
}

impl Connection {
    /// The kernel accepts it even while the daemon is paused.
    pub fn open(site: &Arc<Site>, from: usize, to: usize, port: u16, timeout: Duration) -> io::Result<Self> {
        if !transmit(site, from, to, timeout) || !transmit(site, to, from, timeout) {
            return Err(ErrorKind::TimedOut.into());
        }
        let daemon =
            site.machine(to, |machine| machine.process.zip(machine.manager.as_ref().map(Arc::downgrade)));
        let (process, manager) = daemon.ok_or(ErrorKind::ConnectionRefused)?;
        let port = if port == 0 { EPHEMERAL_PORT } else { port };
        Ok(Self { site: Arc::clone(site), from, to, port, process, manager, session: Arc::default() })
    }

    /// Delivers a call, and its reply. Dropping `reply` closes the connection.
    fn carry(self, procedure: u32, parts: Parts, reply: &Sender<Parts>) {
        if !transmit(&self.site, self.from, self.to, RETRANSMISSION_TIME) {
            return;
        }
        let (sender, served) = channel();
        let is_same_run = self.site.machine(self.to, |machine| machine.process == Some(self.process));
        match self.manager.upgrade().filter(|_| is_same_run) {
            Some(manager) => {
                let caller = self.clone();
                spawn_in(self.process, "peer call", move || {
                    let service = manager.peer_service();
                    if let Ok(Some(results)) =
                        service.serve(&mut caller.session.lock(), &caller, procedure, &parts)
                    {
                        let _ = sender.send(results);
                    }
                });
            }
            None => drop(sender),
        }
        let results = served.recv();
        // A server without power does not even close its connections.
        self.site.network_changed.wait_until(|| !self.site.machine(self.to, |machine| machine.is_off));
        if transmit(&self.site, self.to, self.from, RETRANSMISSION_TIME)
            && let Ok(results) = results
        {
            let _ = reply.send(results);
        }
    }
}

impl Channel for Connection {
    fn is_encrypted(&self) -> bool {
        false
    }

    fn binding(&self) -> io::Result<Option<ChannelBinding>> {
        Ok(None)
    }

    fn is_outdated(&self, _: &NodeTls) -> bool {
        false
    }

    fn exchange(&mut self, procedure: u32, parts: &[&[u8]]) -> io::Result<Parts> {
        let (reply, answer) = channel();
        let connection = self.clone();
        let parts = parts.iter().map(|part| part.to_vec()).collect();
        spawn_in(self.site.wires, "call", move || connection.carry(procedure, parts, &reply));
        answer.recv_timeout(REPLY_TIMEOUT).map_err(|error| match error {
            RecvTimeoutError::Timeout => ErrorKind::WouldBlock.into(),
            RecvTimeoutError::Disconnected => ErrorKind::UnexpectedEof.into(),
        })
    }
}

impl Caller for Connection {
    fn address(&self) -> Option<SocketAddr> {
        Some((address(self.from), self.port).into())
    }

    fn binding(&self) -> Result<Option<ChannelBinding>, PeerCallError> {
        Ok(None)
    }

    fn is_unprivileged_user(&self) -> bool {
        false
    }

    fn identify(&self) {}
}
