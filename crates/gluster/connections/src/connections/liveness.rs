//! Failover from a dead server long before `ping-timeout`.
//!
//! A slow brick and a dead server look alike to RPC, but not to TCP: the kernel of a live server acknowledges segments
//! however busy the brick is. A connection whose segments go unacknowledged is closed early, provided that the other
//! replicas can serve. Otherwise closing it would only turn a pause into errors, so it gets the full `ping-timeout`.
//! (`TCP_USER_TIMEOUT` cannot make that exception.)

use std::io;
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use gluster_format::ping_timeout::{self, RESUME_MARGIN};
use gluster_format::volfile::Volume;
use parking_lot::Mutex;
use rustix::net::sockopt;

use super::BrickConnections;

/// The interval between keepalive probes on an idle connection. This is the kernel's minimum.
const KEEPALIVE: Duration = Duration::from_secs(1);

/// The kernel's limit on the number of keepalive probes (`MAX_TCP_KEEPCNT`).
const PROBES_MAX: u32 = 127;

/// Retransmissions or probes in a row after which a server is dead. Retransmissions back off from the round-trip time,
/// so distant servers get longer; on a LAN the third is sent after 1.4 s.
const DEAD_ATTEMPTS: u8 = 3;

/// A server is suspected to be dead when a retransmission or keepalive probe is unacknowledged and it has
/// been silent for this long. This is longer than the keepalive interval, and shorter than it takes to
/// declare a server dead. When the client's own network fails, all servers are therefore suspect before the
/// first is dead.
const SUSPECT_MS: u32 = 1250;

/// How often the brick connections are checked for dead servers. It is shorter than the time that a silent
/// server takes to go from suspect to dead.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The state of a brick's server, judged from TCP's retransmission counters.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum PeerState {
    Responsive,
    Suspect,
    Dead,
}

/// Detects a dead server on one brick's connection.
#[derive(Default)]
pub(super) struct Liveness {
    /// A duplicate of the brick connection's socket, through which its TCP statistics are read and it is shut
    /// down if the server is dead.
    socket: Mutex<Option<TcpStream>>,
    ping_timeout_s: AtomicU32,
    /// The other replicas were also unreachable while this server was silent, which suggests a network
    /// outage. When the network returns, connections recover one by one as their backoff expires, and closing
    /// the later ones would make live bricks miss writes.
    shares_outage: AtomicBool,
}

impl Liveness {
    /// Reads `ping-timeout` from a brick's `protocol/client` translator in the volfile, and applies it to the
    /// open connection to that brick as well as to later ones.
    pub fn configure(&self, brick: &Volume) -> io::Result<()> {
        let seconds = brick.get(ping_timeout::OPTION).and_then(|seconds| seconds.parse().ok());
        self.ping_timeout_s.store(seconds.unwrap_or(ping_timeout::DEFAULT.as_secs() as u32), Relaxed);
        self.socket.lock().as_ref().map_or(Ok(()), |socket| self.set_timeouts(socket))
    }

    pub fn ping_timeout_s(&self) -> u32 {
        self.ping_timeout_s.load(Relaxed)
    }

    /// The `ping-timeout`; `None` if it is 0, which means waiting for the brick without limit.
    pub fn ping_timeout(&self) -> Option<Duration> {
        Some(Duration::from_secs(self.ping_timeout_s.load(Relaxed).into())).filter(|time| !time.is_zero())
    }

    /// Starts watching a new brick connection for a dead server, and sets the socket's timeouts.
    pub fn attach(&self, stream: &TcpStream) -> io::Result<()> {
        self.set_timeouts(self.socket.lock().insert(stream.try_clone()?))
    }

    /// Closes the connection, which the reactor then notices.
    pub fn close(&self) {
        if let Some(socket) = self.socket.lock().take() {
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    fn set_timeouts(&self, socket: &TcpStream) -> io::Result<()> {
        let Some(timeout) = self.ping_timeout().map(|timeout| timeout + RESUME_MARGIN) else {
            // A retransmission interval that was limited earlier must not end the connection.
            sockopt::set_tcp_user_timeout(socket, i32::MAX.cast_unsigned())?;
            return Ok(sockopt::set_socket_keepalive(socket, false)?);
        };
        let interval = KEEPALIVE * (timeout.as_secs() as u32).div_ceil(PROBES_MAX);
        sockopt::set_tcp_keepidle(socket, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(socket, interval)?;
        sockopt::set_tcp_keepcnt(socket, timeout.as_secs().div_ceil(interval.as_secs()) as u32)?;
        if !gluster_rpc::limit_backoff(socket, timeout)? {
            sockopt::set_tcp_user_timeout(socket, 0)?;
        }
        Ok(sockopt::set_socket_keepalive(socket, true)?)
    }

    /// How often TCP has sent the oldest unacknowledged segment again.
    pub fn retransmissions(&self) -> u8 {
        self.socket.lock().as_ref().and_then(tcp_info).map_or(0, |info| info.tcpi_retransmits)
    }

    /// The server's state according to TCP; `None` without a connection.
    pub fn peer(&self) -> Option<PeerState> {
        let info = tcp_info(self.socket.lock().as_ref()?)?;
        let attempts = info.tcpi_retransmits.max(info.tcpi_probes);
        let silence_ms = info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv);
        Some(if attempts == 0 || silence_ms < SUSPECT_MS {
            PeerState::Responsive
        } else if attempts < DEAD_ATTEMPTS {
            PeerState::Suspect
        } else {
            PeerState::Dead
        })
    }
}

fn tcp_info(socket: &TcpStream) -> Option<libc::tcp_info> {
    let mut bytes = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: `tcp_info` consists of integers, so zero is valid; the kernel writes at most `bytes` of it.
    unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let to = (&raw mut info).cast();
        (libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, to, &raw mut bytes) == 0)
            .then_some(info)
    }
}

/// Starts the thread that closes connections to dead servers. The thread exits when `connections` has been
/// dropped.
pub(super) fn monitor(connections: Weak<BrickConnections>) -> io::Result<()> {
    let run = move || {
        while connections.upgrade().inspect(|connections| fail_over(connections)).is_some() {
            std::thread::sleep(CHECK_INTERVAL);
        }
    };
    std::thread::Builder::new().name("liveness".into()).spawn(run).map(drop)
}

fn fail_over(connections: &BrickConnections) {
    let Some(volume) = connections.volume.lock().upgrade() else { return };
    for (brick, link) in connections.all().iter().enumerate() {
        let liveness = &link.liveness;
        let Some(peer @ (PeerState::Suspect | PeerState::Dead)) = liveness.peer() else {
            liveness.shares_outage.store(false, Relaxed);
            continue;
        };
        if !volume.health().can_spare(brick) {
            liveness.shares_outage.store(true, Relaxed);
        } else if peer == PeerState::Dead
            && !liveness.shares_outage.load(Relaxed)
            && liveness.ping_timeout().is_some()
        {
            tracing::warn!(
                "the server of {} has stopped acknowledging TCP segments; failing over to the other replicas",
                link.translator.name
            );
            liveness.close();
        }
    }
}
