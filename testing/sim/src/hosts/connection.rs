//! A TCP or Unix connection. Data arrives in order, late after a loss, and not at all while the path is blocked.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use cluster_node::host::Socket;
use threads::Instant;
use threads::simulation::{Signal, now_ns};

use crate::rng::Rng;
use crate::shared::Shared;
use crate::world::{MS, S};

/// A path that is blocked for this long breaks the connection, as the daemon's keepalives do.
const SILENCE_NS: u64 = 3 * S;

const RETRANSMISSION_NS: u64 = 200 * MS;

/// Arrays are indexed by side: the caller's, then the server's.
pub struct Connection {
    pub addresses: [SocketAddr; 2],
    state: Shared<State>,
    changed: [Signal; 2],
}

struct State {
    ends: [EndState; 2],
    latency: (u64, u64),
    loss_percent: u64,
    buffer_bytes: usize,
    blocked_since: Option<u64>,
    is_broken: bool,
    rng: Rng,
}

#[derive(Default)]
struct EndState {
    /// What is on its way to this end or unread, with the time of its arrival. An empty segment ends the stream.
    incoming: VecDeque<(u64, VecDeque<u8>)>,
    incoming_bytes: usize,
    is_shut_down: bool,
    /// Its machine has lost power, so it sends nothing more.
    is_dead: bool,
    read_timeout: Option<Duration>,
    write_timeout: Option<Duration>,
}

pub struct End {
    connection: Arc<Connection>,
    side: usize,
}

impl Connection {
    pub fn open(
        addresses: [SocketAddr; 2],
        latency: (u64, u64),
        buffer_bytes: usize,
        rng: Rng,
    ) -> (Arc<Self>, [End; 2]) {
        let ends = Default::default();
        let state = State {
            ends,
            latency,
            loss_percent: 0,
            buffer_bytes,
            blocked_since: None,
            is_broken: false,
            rng,
        };
        let connection = Arc::new(Self { addresses, state: Shared::new(state), changed: Default::default() });
        let ends = [0, 1].map(|side| End { connection: Arc::clone(&connection), side });
        (connection, ends)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        self.state.with(change);
        self.changed.iter().for_each(Signal::notify_all);
    }

    pub fn set_path(&self, is_blocked: bool, loss_percent: u64) {
        self.change(|state| {
            state.loss_percent = loss_percent;
            state.is_broken = state.is_broken();
            if is_blocked || state.ends.iter().any(|end| end.is_dead) {
                state.blocked_since.get_or_insert_with(now_ns);
            } else if let Some(since) = state.blocked_since.take() {
                let resumed = now_ns() + state.rng.below(RETRANSMISSION_NS);
                let held =
                    state.ends.iter_mut().flat_map(|end| &mut end.incoming).filter(|(at, _)| *at > since);
                held.for_each(|(at, _)| *at = resumed.max(*at));
            }
        });
    }

    /// Loses what has not arrived.
    pub fn sever(&self) {
        self.change(|state| {
            state.is_broken = true;
            state.ends.iter_mut().for_each(|end| end.incoming.retain(|(at, _)| *at <= now_ns()));
        });
    }

    pub fn power_off(&self, side: usize) {
        self.change(|state| {
            state.ends[side].is_dead = true;
            state.blocked_since.get_or_insert_with(now_ns);
        });
    }

    pub fn shut_down(&self, side: usize) {
        self.change(|state| {
            if !std::mem::replace(&mut state.ends[side].is_shut_down, true) {
                state.transmit(1 - side, &[]);
            }
        });
    }
}

impl State {
    fn is_broken(&self) -> bool {
        self.is_broken || self.blocked_since.is_some_and(|since| now_ns() >= since + SILENCE_NS)
    }

    fn transmit(&mut self, to: usize, bytes: &[u8]) {
        if self.is_broken() {
            return;
        }
        let mut delay = self.rng.within(self.latency.0, self.latency.1);
        let mut pause = RETRANSMISSION_NS;
        while delay < SILENCE_NS && self.rng.chance(self.loss_percent) {
            delay += pause;
            pause *= 2;
        }
        if delay >= SILENCE_NS {
            self.is_broken = true;
            return;
        }
        let end = &mut self.ends[to];
        let arrival = end.incoming.back().map_or(0, |(at, _)| *at).max(now_ns() + delay);
        end.incoming.push_back((arrival, bytes.to_vec().into()));
        end.incoming_bytes += bytes.len();
    }

    /// When the next segment for `side` arrives, unless it is held up.
    fn next_arrival(&self, side: usize) -> Option<u64> {
        let (at, _) = self.ends[side].incoming.front()?;
        self.blocked_since.is_none_or(|since| *at <= since).then_some(*at)
    }

    fn try_receive(&mut self, side: usize, buffer: &mut [u8]) -> Option<io::Result<usize>> {
        if self.next_arrival(side).is_none_or(|at| at > now_ns()) {
            let broken = self.is_broken().then(|| Err(ErrorKind::ConnectionReset.into()));
            return self.ends[side].is_shut_down.then_some(Ok(0)).or(broken);
        }
        let end = &mut self.ends[side];
        let (_, bytes) = end.incoming.front_mut()?;
        let length = io::Read::read(bytes, buffer).ok()?;
        end.incoming_bytes -= length;
        if length > 0 && bytes.is_empty() {
            end.incoming.pop_front();
        }
        Some(Ok(length))
    }

    fn try_send(&mut self, side: usize, bytes: &[u8]) -> Option<io::Result<usize>> {
        let peer = &self.ends[1 - side];
        if self.is_broken() || self.ends[side].is_shut_down {
            Some(Err(ErrorKind::BrokenPipe.into()))
        } else if peer.is_shut_down || bytes.is_empty() {
            Some(Ok(bytes.len()))
        } else {
            let length = bytes.len().min(self.buffer_bytes.saturating_sub(peer.incoming_bytes));
            (length > 0).then(|| {
                self.transmit(1 - side, &bytes[..length]);
                Ok(length)
            })
        }
    }
}

impl End {
    fn wait<T>(
        &self,
        timeout: Option<Duration>,
        mut attempt: impl FnMut(&mut State) -> Option<io::Result<T>>,
    ) -> io::Result<T> {
        let began = Instant::now();
        let connection = &self.connection;
        loop {
            if let Some(result) = connection.state.with(&mut attempt) {
                return result;
            }
            let left = timeout.map_or(Duration::MAX, |timeout| timeout.saturating_sub(began.elapsed()));
            if left.is_zero() {
                return Err(ErrorKind::WouldBlock.into());
            }
            let due = connection.state.with(|state| {
                let arrival = state.next_arrival(self.side).filter(|at| *at > now_ns());
                arrival.into_iter().chain(state.blocked_since.map(|since| since + SILENCE_NS)).min()
            });
            let until_due = due.map_or(left, |due| Duration::from_nanos(due.saturating_sub(now_ns())));
            connection.changed[self.side].wait_timeout(left.min(until_due));
        }
    }

    fn own<T>(&self, act: impl FnOnce(&mut EndState) -> T) -> T {
        self.connection.state.with(|state| act(&mut state.ends[self.side]))
    }

    fn wake_peer(&self) {
        self.connection.changed[1 - self.side].notify_all();
    }
}

impl Socket for End {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut was_full = false;
        let received = self.wait(self.own(|end| end.read_timeout), |state| {
            was_full = state.ends[self.side].incoming_bytes >= state.buffer_bytes;
            state.try_receive(self.side, buffer)
        });
        if was_full {
            self.wake_peer();
        }
        received
    }

    fn send(&self, bytes: &[u8], may_block: bool) -> io::Result<usize> {
        let timeout = if may_block { self.own(|end| end.write_timeout) } else { Some(Duration::ZERO) };
        let sent = self.wait(timeout, |state| state.try_send(self.side, bytes));
        self.wake_peer();
        if self.connection.state.with(|state| state.is_broken) {
            self.connection.changed[self.side].notify_all();
        }
        sent
    }

    fn shutdown(&self) {
        self.connection.shut_down(self.side);
    }

    fn set_read_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        self.own(|end| end.read_timeout = timeout);
        Ok(())
    }

    fn set_write_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        self.own(|end| end.write_timeout = timeout);
        Ok(())
    }

    /// Ports never run out.
    fn set_resetting(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Ok(self.connection.addresses[1 - self.side])
    }

    fn descriptor(&self) -> io::Result<BorrowedFd<'_>> {
        Err(ErrorKind::Unsupported.into())
    }
}

impl Drop for End {
    fn drop(&mut self) {
        self.shutdown();
    }
}
