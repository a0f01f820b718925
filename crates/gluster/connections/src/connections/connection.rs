//! One connection to a brick, from SETVOLUME until it closes. It sends calls on a non-blocking socket, and runs the
//! connection's timers.

mod replies;

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_channel::oneshot;
use gluster_client::{CompoundPurpose, InFlightCall, Payload, RawReply, Session};
use gluster_format::lease::COMPOUND;
use gluster_format::ping_timeout;
use gluster_format::program::{DUMP, Dump, FOP};
use gluster_format::rpc::{Call, Caller};
use gluster_format::xdr::Xdr;
use gluster_rpc::{Outbox, Socket};
use parking_lot::{Condvar, Mutex};
use rustc_hash::FxHashMap;

use super::liveness::Liveness;
use super::reception::Reception;
use super::silence::{PING_AFTER, Silence, Verdict};
use super::{CurrentVolume, Leasing, Term};
use crate::copiers::Copiers;
use crate::reactor::{Reactor, Source, Start};
use replies::Upcalls;

/// A call's payload up to this size is copied to the brick connection's send queue, so that it can be sent
/// together with other calls.
const BATCHED_BYTES_MAX: usize = 16 << 10;

/// The clock for lease terms: monotonic, and running during suspend (`CLOCK_BOOTTIME`).
pub fn uptime() -> Duration {
    os::clock::boottime()
}

/// A client's established connection to a brick. The reactor and the copiers do its socket I/O, and a thread
/// dedicated to this brick sends its pings and lease renewals in [`Self::run_timers`].
pub struct Connection {
    socket: Socket,
    reception: Reception,
    reactor: Arc<Reactor>,
    copiers: Copiers,
    volume: CurrentVolume,
    leasing: Option<Arc<Leasing>>,
    /// The `ping-timeout` that was sent in SETVOLUME, if the brick accepts updates of it.
    first_ping_timeout_s: Option<u32>,
    term: Option<Arc<Term>>,
    connected_at: Duration,
    state: Mutex<State>,
    /// Wakes the thread that runs this connection's timers for lease renewals, deferred requests and pings.
    wakeup: Condvar,
}

#[derive(Default)]
struct State {
    session: Option<Session>,
    outbox: Outbox,
    /// The socket's send buffer is full, so the reactor watches it for writability.
    is_congested: bool,
    /// A copier is sending the calls that precede those in `outbox`.
    is_copying: bool,
    waiting: FxHashMap<u32, (oneshot::Sender<RawReply>, Option<InFlightCall>)>,
    xid: u32,
    /// The number of RPC calls to the brick that have carried a file request, including requests that were
    /// held back to travel with a later call.
    calls: u64,
    has_received: bool,
    /// Requests are being held back to travel with the next call to the brick. If no such call comes, the
    /// connection's timer thread sends them.
    is_lingering: bool,
    failure: Option<io::Error>,
    /// Replies that are still queued are dropped, because they cannot be decoded without the session.
    is_broken: bool,
    has_ended: bool,
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Connection {
    /// Wraps a socket that is connected to a brick, and registers it with the event loop `reactor`. Pass
    /// `leasing` only if the brick has agreed to grant caching leases.
    pub fn start(
        stream: tls::Stream,
        reactor: &Arc<Reactor>,
        volume: &CurrentVolume,
        leasing: Option<(Arc<Leasing>, Session)>,
        first_ping_timeout_s: Option<u32>,
        term: Option<Arc<Term>>,
    ) -> io::Result<Arc<Self>> {
        let (socket, inbox) = Socket::from_stream(stream)?;
        let (leasing, session): (Option<Arc<Leasing>>, Option<Session>) = leasing.unzip();
        let state = Mutex::new(State { session, ..State::default() });
        let connection = Arc::new(Self {
            socket,
            reception: Reception::new(inbox),
            reactor: Arc::clone(reactor),
            copiers: reactor.copiers(),
            volume: Arc::clone(volume),
            leasing,
            first_ping_timeout_s,
            term,
            connected_at: uptime(),
            state,
            wakeup: Condvar::new(),
        });
        reactor.watch(Arc::clone(&connection) as _)?;
        Ok(connection)
    }

    pub fn is_encrypted(&self) -> bool {
        self.socket.is_encrypted()
    }

    /// Whether Lockstep serves the brick. Only a mount learns that.
    pub fn is_to_lockstep(&self) -> bool {
        self.first_ping_timeout_s.is_some()
    }

    pub fn has_leases(&self) -> bool {
        self.leasing.is_some()
    }

    /// Calls `look` with the client's state of the caching leases on this brick connection. Returns `None` if
    /// leases were not negotiated or the connection has failed.
    pub fn with_session<T>(&self, look: impl FnOnce(&mut Session) -> T) -> Option<T> {
        self.state.lock().session.as_mut().map(look)
    }

    /// The number of RPC calls sent to the brick on this connection, excluding pings and calls that only
    /// renew leases.
    pub fn calls(&self) -> u64 {
        self.state.lock().calls
    }

    /// Sends an RPC call to the brick, unless the client can answer it locally under a lease. The returned
    /// receiver gets the reply, or is cancelled if the connection closes first.
    pub fn call(
        self: &Arc<Self>,
        caller: &Caller<'_>,
        purpose: CompoundPurpose<'_>,
        payload: Payload<'_>,
    ) -> oneshot::Receiver<RawReply> {
        let state = &mut *self.state.lock();
        if let (Some(session), CompoundPurpose::Request(request)) = (&mut state.session, purpose)
            && let Some(answer) = session.try_reply_locally(uptime(), caller, request)
        {
            if session.has_prelude() && !std::mem::replace(&mut state.is_lingering, true) {
                self.wakeup.notify_one();
            }
            let (sender, receiver) = oneshot::channel();
            let _ = sender.send(answer);
            return receiver;
        }
        self.send(state, caller, purpose, payload)
    }

    fn send(
        self: &Arc<Self>,
        state: &mut State,
        caller: &Caller<'_>,
        purpose: CompoundPurpose<'_>,
        payload: Payload<'_>,
    ) -> oneshot::Receiver<RawReply> {
        let (sender, receiver) = oneshot::channel();
        let xid = state.xid.wrapping_add(1).max(1);
        let header = |procedure, caller| Call { xid, procedure, caller: Some(caller) };
        let mut bytes = Vec::with_capacity(1024);
        let is_bare = matches!(purpose, CompoundPurpose::Renewal)
            && !state.session.as_ref().is_some_and(Session::has_prelude);
        let sent = match (&mut state.session, purpose) {
            (Some(session), purpose) => {
                header(COMPOUND, caller.clone()).write(&mut bytes);
                Some(session.send(uptime(), caller, purpose, &mut bytes))
            }
            (None, CompoundPurpose::Request(request)) if !state.has_ended => {
                // GlusterFS 11 ignores version 2 credentials, and with them the user and the lock owner. A zero
                // timestamp selects version 3, and changes no times.
                let caller = Caller { time: Some(caller.time.unwrap_or_default()), ..caller.clone() };
                header((FOP.0, FOP.1, request.procedure() as u32), caller).write(&mut bytes);
                request.write(&mut bytes);
                None
            }
            (None, _) => return receiver,
        };
        state.xid = xid;
        state.calls += u64::from(!is_bare);
        state.waiting.insert(xid, (sender, sent));
        self.write(state, &bytes, payload);
        receiver
    }

    /// Sends a call whose reply is not awaited.
    fn notify<'a>(self: &Arc<Self>, state: &mut State, procedure: (u32, u32, u32), arguments: &impl Xdr<'a>) {
        let mut bytes = Vec::new();
        Call { xid: 0, procedure, caller: None }.write(&mut bytes);
        arguments.write(&mut bytes);
        self.write(state, &bytes, Payload::default());
    }

    fn write(self: &Arc<Self>, state: &mut State, bytes: &[u8], payload: Payload<'_>) {
        let was_empty = state.outbox.is_empty();
        let length = payload.len();
        if length <= BATCHED_BYTES_MAX {
            state.outbox.queue(&[bytes, payload.bytes()]);
        } else if state.is_copying || !self.may_send() || self.copiers.take(length) {
            state.outbox.queue_shared(bytes, payload.share());
        } else if let Err(why) = state.outbox.send(&self.socket, &[bytes, payload.bytes()]) {
            return self.fail(state, why);
        }
        if was_empty && !state.outbox.is_empty() {
            self.reactor.flush_soon(Arc::clone(self) as _);
        }
    }

    fn may_send(&self) -> bool {
        self.term.as_ref().is_none_or(|term| term.covers(self.connected_at, uptime()))
    }

    fn flush_within_term(&self, outbox: &mut Outbox) -> io::Result<()> {
        if self.may_send() { outbox.flush(&self.socket) } else { Ok(()) }
    }

    fn drain(self: &Arc<Self>, state: &mut State) {
        if !state.is_copying && !state.outbox.is_empty() && self.copiers.take(state.outbox.len()) {
            state.is_copying = true;
            let this = Arc::clone(self);
            let outbox = std::mem::take(&mut state.outbox);
            self.copiers.run(move || this.copy(outbox));
        }
        if !state.is_copying
            && let Err(why) = self.flush_within_term(&mut state.outbox)
        {
            return self.fail(state, why);
        }
        self.watch_congestion(state);
    }

    fn watch_congestion(&self, state: &mut State) {
        if state.is_congested == (state.is_copying || state.outbox.is_empty() || !self.may_send()) {
            state.is_congested = !state.is_congested;
            self.reactor.watch_writable(self, state.is_congested);
        }
    }

    /// Sends as much as the socket takes, without the connection's lock. The reactor is woken for the rest.
    fn copy(&self, mut outbox: Outbox) {
        let (mut state, sent) = loop {
            let sent = self.flush_within_term(&mut outbox);
            let mut state = self.state.lock();
            let is_full = !outbox.is_empty();
            outbox.append(std::mem::take(&mut state.outbox));
            if sent.is_err() || is_full || outbox.is_empty() {
                break (state, sent);
            }
        };
        let state = &mut *state;
        state.outbox = outbox;
        state.is_copying = false;
        match sent {
            Ok(()) => self.watch_congestion(state),
            Err(why) => self.fail(state, why),
        }
    }

    /// Marks the connection as failed and drops its leases, which the brick may have revoked already. Waiting
    /// calls are cancelled later by [`Self::close`], after the disconnect has been recorded.
    fn fail(&self, state: &mut State, why: io::Error) {
        state.session = None;
        state.is_broken = true;
        state.failure.get_or_insert(why);
        self.socket.shutdown();
        self.reactor.unwatch(self);
        self.wakeup.notify_one();
    }

    /// Runs the periodic work of a brick connection until it fails, and returns the failure. It renews the
    /// client's caching leases, sends held-back requests that no later call has taken along, and pings the
    /// brick if it is silent, and after each `heartbeat`.
    pub fn run_timers(self: &Arc<Self>, liveness: &Liveness, heartbeat: Option<Duration>) -> io::Error {
        let mut state = self.state.lock();
        let [mut renewed_at, mut checked_at, mut beaten_at] = [Instant::now(); 3];
        let mut silence = Silence::default();
        let mut reported_timeout_s = self.first_ping_timeout_s;
        loop {
            let xid = state.xid;
            let was_lingering = state.is_lingering;
            let pause = if was_lingering { Session::LINGER } else { PING_AFTER };
            let is_calm = |state: &mut State| state.failure.is_none() && state.is_lingering == was_lingering;
            self.wakeup.wait_while_for(&mut state, is_calm, pause);
            let elapsed = std::mem::replace(&mut checked_at, Instant::now()).elapsed();
            if std::mem::take(&mut state.has_received) || state.waiting.is_empty() {
                silence = Silence::default();
            } else {
                match silence.extend(elapsed, liveness.ping_timeout(), || liveness.retransmissions()) {
                    Verdict::GiveUp => self.fail(
                        &mut state,
                        io::Error::new(io::ErrorKind::TimedOut, "the brick does not answer"),
                    ),
                    Verdict::Ping => self.ping(&mut state),
                    Verdict::Wait => {}
                }
            }
            if heartbeat.is_some_and(|interval| beaten_at.elapsed() >= interval) {
                self.ping(&mut state);
                beaten_at = Instant::now();
            }
            let timeout_s = liveness.ping_timeout_s();
            if reported_timeout_s.is_some_and(|reported| reported != timeout_s) {
                reported_timeout_s = Some(timeout_s);
                self.notify(&mut state, ping_timeout::UPDATE, &timeout_s);
            }
            if let Some(why) = state.failure.take() {
                return why;
            }

            let is_left = was_lingering && state.xid == xid;
            state.is_lingering &= !is_left;
            let is_due = renewed_at.elapsed() >= Session::RENEWAL_INTERVAL;
            if state
                .session
                .as_ref()
                .is_some_and(|session| is_left && session.has_prelude() || is_due && !session.is_idle())
            {
                drop(self.send(&mut state, &Caller::default(), CompoundPurpose::Renewal, Payload::default()));
                renewed_at = Instant::now();
            }
        }
    }

    /// A call that is still waiting to be sent serves the same purpose.
    fn ping(self: &Arc<Self>, state: &mut State) {
        if state.outbox.is_empty() {
            self.notify(state, (DUMP.0, DUMP.1, Dump::Ping as u32), &());
        }
    }

    /// Cancels all calls that await a reply from the brick, and invalidates what the kernel has cached under
    /// leases from it.
    pub fn close(&self) {
        let ended = std::mem::replace(&mut *self.state.lock(), State { has_ended: true, ..State::default() });
        drop(ended);
        self.leasing.iter().for_each(|leasing| leasing.invalidate_all());
    }
}

impl Source for Connection {
    fn receive(&self) {
        self.reception.receive(&self.socket);
    }

    fn ready(self: Arc<Self>, _start: Start<'_>) {
        let mut state = self.state.lock();
        if state.is_congested {
            self.drain(&mut state);
        }
        let mut upcalls = Upcalls::default();
        if let Err(why) = self.deliver(&mut state, &mut upcalls) {
            self.fail(&mut state, why);
        }
        drop(state);
        self.act_on(upcalls);
    }

    fn flush(self: Arc<Self>) {
        self.drain(&mut self.state.lock());
    }
}
