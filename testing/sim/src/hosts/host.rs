//! What one run of a daemon sees of its machine, and its sockets. Once it is killed, its destructors have no effect.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use cluster_node::host::{Datagrams, Listener, Network, Socket, Source};
use threads::simulation::{Signal, now_ns};
use tls::NodeTls;

use super::layout::{address, locate};
use super::rack::Rack;
use super::wires::{Backlog, Mailbox};
use crate::shared::Shared;

const PRIVILEGED_PORT: u16 = 1000;
const EPHEMERAL_PORT: u16 = 40_000;

#[derive(Clone)]
pub struct SimulatedHost {
    pub(super) rack: Arc<Rack>,
    pub(super) at: usize,
    /// Counts the daemons that have run on the machine.
    pub(super) run: u64,
    arrived: Arc<Signal>,
    sockets: Arc<Shared<Vec<Weak<UdpSocket>>>>,
    /// A fence device counts as started only for the daemon that has started it.
    pub(super) started_devices: Arc<Shared<Vec<String>>>,
}

struct UdpSocket {
    host: SimulatedHost,
    address: SocketAddr,
    mailbox: Arc<Mailbox>,
}

struct TcpListener(SocketAddr, Arc<Backlog>);

impl SimulatedHost {
    pub(super) fn new(rack: Arc<Rack>, at: usize, run: u64) -> Self {
        Self {
            rack,
            at,
            run,
            arrived: Arc::default(),
            sockets: Arc::default(),
            started_devices: Arc::default(),
        }
    }

    pub(super) fn is_alive(&self) -> bool {
        self.rack.machine(self.at, |machine| machine.run == self.run)
    }

    fn local(&self, wanted: SocketAddr) -> io::Result<SocketAddr> {
        match wanted.ip() {
            IpAddr::V6(_) => Err(ErrorKind::Unsupported.into()),
            ip if ip.is_unspecified() => Ok((address(self.at, 0), wanted.port()).into()),
            ip if locate(ip).0 == self.at => Ok(wanted),
            _ => Err(ErrorKind::AddrNotAvailable.into()),
        }
    }
}

impl Network for SimulatedHost {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn Datagrams>> {
        let address = self.local(address)?;
        let mailbox =
            self.rack.wires.with(|wires| wires.bind(address, &self.arrived)).ok_or(ErrorKind::AddrInUse)?;
        let socket = Arc::new(UdpSocket { host: self.clone(), address, mailbox });
        self.sockets.with(|sockets| sockets.push(Arc::downgrade(&socket)));
        Ok(socket)
    }

    fn await_datagram(&self, sockets: &[Arc<dyn Datagrams>], timeout: Duration) -> io::Result<()> {
        let is_awaited = |own: &&Weak<UdpSocket>| {
            sockets.iter().any(|it| std::ptr::addr_eq(Arc::as_ptr(it), own.as_ptr()))
        };
        let began = threads::Instant::now();
        loop {
            let next = self.sockets.with(|own| {
                let awaited = own.iter().filter(is_awaited).filter_map(Weak::upgrade);
                awaited
                    .filter_map(|socket| socket.mailbox.with(|queue| queue.front().map(|(at, ..)| *at)))
                    .min()
            });
            let until_next =
                next.map_or(Duration::MAX, |at| Duration::from_nanos(at.saturating_sub(now_ns())));
            let left = timeout.saturating_sub(began.elapsed()).min(until_next);
            if left.is_zero() {
                return Ok(());
            }
            self.arrived.wait_timeout(left);
        }
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn Listener>> {
        let address = self.local(address)?;
        let backlog = self.rack.wires.with(|wires| wires.listen(address)).ok_or(ErrorKind::AddrInUse)?;
        Ok(Arc::new(TcpListener(address, backlog)))
    }

    fn connect(&self, source: Source, target: SocketAddr, timeout: Duration) -> io::Result<Arc<dyn Socket>> {
        let (peer, link) = locate(target.ip());
        let port = if source == Source::PrivilegedPort { PRIVILEGED_PORT } else { EPHEMERAL_PORT };
        let addresses = [(address(self.at, link), port).into(), target];
        let handshake =
            self.rack.wires.with(|wires| wires.handshake_ns(addresses)).filter(|_| self.rack.is_on(peer));
        threads::sleep(handshake.map_or(timeout, Duration::from_nanos));
        handshake.ok_or(ErrorKind::TimedOut)?;
        Ok(Arc::new(
            self.rack.wires.with(|wires| wires.connect(addresses)).ok_or(ErrorKind::ConnectionRefused)?,
        ))
    }

    fn pair(&self) -> io::Result<[Arc<dyn Socket>; 2]> {
        Ok(self.rack.pair(self.at))
    }

    fn tls(&self) -> &'static NodeTls {
        static WITHOUT_CERTIFICATE: LazyLock<NodeTls> = LazyLock::new(|| NodeTls::new("/nonexistent/tls"));
        &WITHOUT_CERTIFICATE
    }
}

impl Datagrams for UdpSocket {
    fn send_to(&self, datagram: &[u8], target: SocketAddr) {
        if self.host.is_alive() {
            self.host.rack.wires.with(|wires| wires.send_datagram(self.address, target, datagram));
        }
    }

    fn receive_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        let next = self
            .mailbox
            .with(|queue| queue.front().is_some_and(|(at, ..)| *at <= now_ns()).then(|| queue.pop_front()));
        let (_, bytes, from) = next.flatten().ok_or(ErrorKind::WouldBlock)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok((bytes.len(), from))
    }

    fn descriptor(&self) -> io::Result<BorrowedFd<'_>> {
        Err(ErrorKind::Unsupported.into())
    }
}

impl Listener for TcpListener {
    fn address(&self) -> SocketAddr {
        self.0
    }

    fn accept(&self) -> Option<(Arc<dyn Socket>, IpAddr)> {
        let poll = || {
            self.1
                .waiting
                .with(|waiting| waiting.as_mut().map_or(Some(None), |ends| ends.pop_front().map(Some)))
        };
        let end = self.1.changed.wait_for(poll)?;
        let caller = end.peer_address().ok()?.ip();
        Some((Arc::new(end), caller))
    }

    fn stop(&self) {
        drop(self.1.waiting.with(Option::take));
        self.1.changed.notify_all();
    }
}
