//! The listener, the connection attempt and the sockets to the peer.

use std::io;
use std::net::Ipv4Addr;

use drbd_engine::event::{Event, SocketId};
use logging::LogLimit;
use socket2::Socket;
use tls::{Mode, NodeTls};

use super::{ConnectAttempt, ResourceThread, SystemPorts, key};
use crate::peer_socket::{self, PeerSocket};
use crate::reactor::Interest;

/// Maximum bytes read from one socket per loop iteration, so that the disk works while more is received.
const READ_BYTES_PER_TURN: usize = 256 << 10;

/// Maximum connections accepted per loop iteration, so that a flood of them does not delay replication.
const ACCEPTS_PER_TURN: usize = 16;

static REFUSALS: LogLimit = LogLimit::new();

impl ResourceThread {
    /// Writes queued data to the replication sockets. Returns true if this caused an event for the DRBD state
    /// machine, such as a broken socket, because handling the event may have queued more data.
    pub(super) fn flush_sockets(&mut self) -> bool {
        let mut broken = Vec::new();
        let mut blocked_changes = Vec::new();
        let corks = self.driver.engine.corks();
        let ports = &mut self.driver.ports;
        for (&id, socket) in &mut ports.sockets {
            if socket.is_empty() || socket.full {
                continue;
            }
            match socket.flush(corks) {
                Ok(_) => {
                    blocked_changes.extend(socket.take_blocked_change().map(|waits| (SocketId(id), waits)))
                }
                Err(_) => broken.push(id),
            }
        }
        ports.sockets.retain(|_, socket| !(socket.draining && socket.is_empty()));
        let any = !broken.is_empty() || !blocked_changes.is_empty();
        for (socket, waits) in blocked_changes {
            self.driver.handle(Event::SendBlocked { socket, waits });
        }
        for id in broken {
            self.socket_closed(id);
        }
        any
    }

    fn socket_closed(&mut self, id: u64) {
        self.driver.ports.sockets.remove(&id);
        self.driver.ports.clock.input_received();
        self.driver.socket_closed(SocketId(id));
    }

    /// Opens the listener if it is wanted, and updates each socket's epoll interest to match the engine's
    /// state.
    pub(super) fn update_watches(&mut self) {
        let ports = &mut self.driver.ports;
        if let Some((local, _, sockets)) = ports.listening
            && ports.listener.is_none()
        {
            let listener = peer_socket::listen(local, sockets).and_then(|listener| {
                ports.reactor.watch(key::LISTENER, &listener, Interest::READ)?;
                Ok(listener)
            });
            match listener {
                Ok(listener) => ports.listener = Some(listener),
                Err(error) => tracing::warn!(%local, %error, "cannot listen for the peer; retrying"),
            }
        }
        let wants_data = self.driver.engine.wants_data();
        let mut broken = Vec::new();
        for (&id, socket) in &mut ports.sockets {
            let wanted = wants_data || self.driver.engine.is_meta_socket(SocketId(id));
            let interest = Interest { readable: wanted && !socket.draining, writable: socket.full };
            if interest == socket.watched {
                continue;
            }
            socket.watched = interest;
            if ports.reactor.rewatch(key::SOCKET | id, socket.descriptor(), interest).is_err() {
                broken.push(id);
            }
        }
        for id in broken {
            self.socket_closed(id);
        }
    }

    pub(super) fn accept(&mut self) {
        for _ in 0..ACCEPTS_PER_TURN {
            let ports = &mut self.driver.ports;
            let (Some(listener), Some((_, peer, _))) = (&ports.listener, ports.listening) else { return };
            let Ok((socket, from)) = listener.accept() else { return };
            let from = from.as_socket();
            if from.map(|a| a.ip()) != Some(peer.ip()) {
                if REFUSALS.admits(from, peer) {
                    tracing::warn!(?from, "refused a connection from an address that is not the peer's");
                }
                continue;
            }
            self.connected(socket, false);
        }
    }

    pub(super) fn finish_connect(&mut self) {
        let Some(ConnectAttempt { socket, .. }) = self.driver.ports.connecting.take() else { return };
        match socket.take_error() {
            Ok(None) if socket.peer_addr().is_ok() => self.connected(socket, true),
            _ => self.driver.handle(Event::DialFailed),
        }
    }

    fn connected(&mut self, socket: Socket, outgoing: bool) {
        if peer_socket::prepare(&socket).is_err() {
            if outgoing {
                self.driver.handle(Event::DialFailed);
            }
            return;
        }
        let ports = &mut self.driver.ports;
        ports.clock.input_received();
        ports.socket_counter += 1;
        let id = ports.socket_counter;
        // An outgoing socket is still registered from its connection attempt.
        let _ = ports.reactor.unwatch(&socket);
        if let Err(error) = ports.reactor.watch(key::SOCKET | id, &socket, Interest::READ) {
            tracing::error!(%error, "cannot watch the peer's socket; dropping the connection");
            if outgoing {
                self.driver.handle(Event::DialFailed);
            }
            return;
        }
        ports.sockets.insert(id, PeerSocket::new(socket.into()));
        self.driver.opened(SocketId(id), outgoing);
        if let Err(why) = self.start_tls(id, outgoing) {
            self.driver.ports.reporter.tls_failed(&why);
            self.socket_closed(id);
        }
    }

    /// Starts TLS on a new socket, if the engine has kept it and the resource or the node demands TLS.
    fn start_tls(&mut self, id: u64, outgoing: bool) -> Result<(), tls::Error> {
        let Some(socket) = self.driver.ports.sockets.get_mut(&id) else { return Ok(()) };
        let node = NodeTls::system();
        if self.driver.engine.wants_tls() || node.mode() == Mode::Required {
            let context = node.context().inspect_err(|_| {
                let _ = rustix::io::write(socket.descriptor(), &tls::Session::NOT_READY_ALERT);
            })?;
            // The server's name is not checked.
            socket.encrypt_with(if outgoing {
                context.connect(Ipv4Addr::UNSPECIFIED.into())?
            } else {
                context.accept()?
            });
        }
        Ok(())
    }

    /// The sockets with decrypted bytes that the engine is ready for.
    pub(super) fn sockets_with_unread(&self) -> impl Iterator<Item = u64> {
        let sockets = self.driver.ports.sockets.iter();
        sockets.filter(|(_, socket)| socket.has_unread() && socket.watched.readable).map(|(id, _)| *id)
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.driver.ports.sockets.values().all(|socket| socket.is_encrypted() || socket.draining)
    }

    pub(super) fn read_socket(&mut self, id: u64) {
        let mut left = READ_BYTES_PER_TURN;
        while left > 0 {
            let read = |ports: &mut SystemPorts, space: &mut [u8]| {
                let read = ports.sockets.get_mut(&id).ok_or(io::ErrorKind::NotConnected)?.read(space);
                ports.clock.input_received();
                read
            };
            match self.driver.receive(SocketId(id), read) {
                Ok(None) => return,
                Ok(Some((0, _))) => return self.socket_closed(id),
                Ok(Some((_, false))) => return,
                Ok(Some((bytes, true))) => left = left.saturating_sub(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    if let Some(why) = tls::Error::within(&error) {
                        self.driver.ports.reporter.tls_failed(why);
                    }
                    return self.socket_closed(id);
                }
            }
        }
    }
}
