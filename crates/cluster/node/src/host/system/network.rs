//! The kernel's sockets.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::sockopt::{self, Timeout};
use rustix::net::{self, AddressFamily, SendFlags, Shutdown, SocketFlags, SocketType};
use tls::NodeTls;

use super::System;
use crate::host::{Datagrams, Listener, Network, Socket, Source};

/// The TCP keepalive interval, and the time without a response after which the connection is closed.
const KEEPALIVE: Duration = Duration::from_secs(1);
const SILENCE_MS_MAX: u32 = 3000;

/// The pause after accept(2) has failed, which usually means that descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

pub struct SystemSocket(OwnedFd);

struct SystemListener(TcpListener, SocketAddr);

impl Network for System {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn Datagrams>> {
        let socket = UdpSocket::bind(address)?;
        // A datagram can be dropped for a bad checksum after poll(2) has reported it.
        socket.set_nonblocking(true)?;
        Ok(Arc::new(socket))
    }

    fn await_datagram(&self, sockets: &[Arc<dyn Datagrams>], timeout: Duration) -> io::Result<()> {
        let polled =
            sockets.iter().map(|socket| Ok(PollFd::from_borrowed_fd(socket.descriptor()?, PollFlags::IN)));
        let timeout = Timespec { tv_sec: timeout.as_secs() as i64, tv_nsec: timeout.subsec_nanos().into() };
        match poll(&mut polled.collect::<io::Result<Vec<_>>>()?, Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(why) => Err(why.into()),
        }
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Arc<dyn Listener>> {
        let listener = TcpListener::bind(address)?;
        // With a short queue, a burst of callers would make the kernel drop a node's attempt.
        net::listen(&listener, i32::MAX)?;
        let address = listener.local_addr()?;
        Ok(Arc::new(SystemListener(listener, address)))
    }

    fn connect(&self, source: Source, target: SocketAddr, timeout: Duration) -> io::Result<Arc<dyn Socket>> {
        SystemSocket::of_tcp(match source {
            Source::Any => TcpStream::connect_timeout(&target, timeout)?,
            Source::Address(source) => connect_from(source, target, timeout)?,
            Source::PrivilegedPort => capabilities::connect_from_privileged_port(target, timeout)?,
        })
    }

    fn pair(&self) -> io::Result<[Arc<dyn Socket>; 2]> {
        Ok(<[_; 2]>::from(UnixStream::pair()?).map(SystemSocket::shared))
    }

    fn tls(&self) -> &'static NodeTls {
        NodeTls::system()
    }
}

fn connect_from(source: IpAddr, target: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let family = if target.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    net::bind(&socket, &SocketAddr::new(source, 0))?;
    // The send timeout also limits connect(2).
    sockopt::set_socket_timeout(&socket, Timeout::Send, Some(timeout))?;
    net::connect(&socket, &target)?;
    sockopt::set_socket_timeout(&socket, Timeout::Send, None)?;
    Ok(socket.into())
}

impl Datagrams for UdpSocket {
    fn send_to(&self, datagram: &[u8], target: SocketAddr) {
        let _ = UdpSocket::send_to(self, datagram, target);
    }

    fn receive_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.recv_from(buffer)
    }

    fn descriptor(&self) -> io::Result<BorrowedFd<'_>> {
        Ok(self.as_fd())
    }
}

impl Listener for SystemListener {
    fn address(&self) -> SocketAddr {
        self.1
    }

    fn accept(&self) -> Option<(Arc<dyn Socket>, IpAddr)> {
        loop {
            match self.0.accept() {
                Ok((stream, caller)) => {
                    if let Ok(socket) = SystemSocket::of_tcp(stream) {
                        return Some((socket, caller.ip().to_canonical()));
                    }
                }
                Err(why) if why.kind() == io::ErrorKind::InvalidInput => return None,
                Err(_) => std::thread::sleep(ACCEPT_RETRY),
            }
        }
    }

    fn stop(&self) {
        let _ = net::shutdown(&self.0, Shutdown::Both);
    }
}

impl SystemSocket {
    pub fn shared(socket: impl Into<OwnedFd>) -> Arc<dyn Socket> {
        Arc::new(Self(socket.into()))
    }

    fn of_tcp(stream: TcpStream) -> io::Result<Arc<dyn Socket>> {
        stream.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(&stream, KEEPALIVE)?;
        sockopt::set_tcp_user_timeout(&stream, SILENCE_MS_MAX)?;
        Ok(Self::shared(stream))
    }
}

impl Socket for SystemSocket {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::io::read(&self.0, buffer)?)
    }

    fn send(&self, bytes: &[u8], may_block: bool) -> io::Result<usize> {
        let flags = if may_block { SendFlags::NOSIGNAL } else { SendFlags::NOSIGNAL | SendFlags::DONTWAIT };
        Ok(net::send(&self.0, bytes, flags)?)
    }

    fn shutdown(&self) {
        let _ = net::shutdown(&self.0, Shutdown::Both);
    }

    fn set_read_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        Ok(sockopt::set_socket_timeout(&self.0, Timeout::Recv, timeout)?)
    }

    fn set_write_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        Ok(sockopt::set_socket_timeout(&self.0, Timeout::Send, timeout)?)
    }

    fn set_resetting(&self, resets: bool) -> io::Result<()> {
        Ok(sockopt::set_socket_linger(&self.0, resets.then_some(Duration::ZERO))?)
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Ok(net::getpeername(&self.0)?.ok_or(Errno::NOTCONN)?.try_into()?)
    }

    fn descriptor(&self) -> io::Result<BorrowedFd<'_>> {
        Ok(self.0.as_fd())
    }
}
