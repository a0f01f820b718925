//! A frontend in the event loop, with its requests in flight.

use std::io;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use block::Buffer;
use front::{Fault, Frontend, Request, RequestId};

use crate::reactor::{Interest, Reactor};

/// Beyond this much data in flight, further requests wait in the kernel, where they need no buffer.
const IN_FLIGHT_BYTES_MAX: u64 = 16 << 20;

/// A paused frontend is still polled at this interval. statfs(2) of a FUSE file waits behind its writes, and must
/// not hang while I/O is suspended.
const PAUSE_MAX: Duration = Duration::from_millis(100);

type Boxed = Box<dyn Frontend + Send>;

/// What becomes of a frontend's requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ServiceMode {
    /// They go to the engine.
    Normal,
    /// Each fails with an I/O error.
    Failing,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Intake {
    Open,
    Paused { since: Instant },
    Closed,
}

/// Invariant: the reactor watches the frontend exactly while its intake is open.
pub(super) struct ServedFrontend {
    volume: u16,
    key: u64,
    front: Boxed,
    service: ServiceMode,
    intake: Intake,
    in_flight: usize,
    in_flight_bytes: u64,
    completed: u64,
    /// The integral of `in_flight` up to `counted_until`, which is the sum of the requests' latencies.
    request_time: Duration,
    counted_until: drbd_engine::Instant,
    /// `in_flight` at that time.
    counted: usize,
    removal_reply: Option<Sender<Option<Boxed>>>,
}

impl ServedFrontend {
    /// Has the reactor watch `front` under `key`.
    pub fn new(
        volume: u16,
        key: u64,
        front: Boxed,
        service: ServiceMode,
        reactor: &mut Reactor,
    ) -> io::Result<Self> {
        reactor.watch(key, front.as_fd(), Interest::READ)?;
        Ok(Self {
            volume,
            key,
            front,
            service,
            intake: Intake::Open,
            in_flight: 0,
            in_flight_bytes: 0,
            completed: 0,
            request_time: Duration::ZERO,
            counted_until: drbd_engine::Instant(0),
            counted: 0,
            removal_reply: None,
        })
    }

    pub fn volume(&self) -> u16 {
        self.volume
    }

    /// Passes all further requests to the engine.
    pub fn start_service(&mut self) {
        self.service = ServiceMode::Normal;
    }

    pub fn poll(&mut self, reactor: &mut Reactor) -> io::Result<Vec<Request>> {
        let mut requests: Vec<Request> = Vec::new();
        if self.intake == Intake::Open {
            self.front.poll(&mut requests)?;
            if self.service == ServiceMode::Failing {
                requests.drain(..).for_each(|request| self.front.complete(request.id, Err(Fault::Io)));
            }
            self.in_flight += requests.len();
            self.in_flight_bytes += requests.iter().map(Request::buffer_bytes).sum::<u64>();
            if self.in_flight_bytes >= IN_FLIGHT_BYTES_MAX && reactor.unwatch(self.front.as_fd()).is_ok() {
                self.intake = Intake::Paused { since: Instant::now() };
            }
        }
        Ok(requests)
    }

    /// Whether [`poll`](Self::poll) has requests that the reactor does not report.
    pub fn has_backlog(&self) -> bool {
        self.intake == Intake::Open && self.front.has_backlog()
    }

    pub fn complete(&mut self, id: RequestId, buffer_bytes: u64, outcome: Result<Option<Buffer>, Fault>) {
        self.completed += 1;
        self.in_flight -= 1;
        self.in_flight_bytes -= buffer_bytes;
        self.front.complete(id, outcome);
    }

    fn count_time(&mut self, now: drbd_engine::Instant) {
        self.request_time += now.since(self.counted_until) * self.counted as u32;
        self.counted_until = now;
        self.counted = self.in_flight;
    }

    /// Records the number and the total time of the requests to a volume's frontends.
    pub fn measure<'a>(frontends: impl Iterator<Item = &'a Self>, subject: &mut observe::Subject) {
        let (count, time) = frontends.fold((0, Duration::ZERO), |(count, time), served| {
            (count + served.completed, time + served.request_time)
        });
        subject.measure(&observe::metric::MIRROR_REQUESTS, count);
        subject.measure(&observe::metric::MIRROR_REQUEST_MICROSECONDS, time.as_micros() as u64);
    }

    /// Sends the replies, and ends a pause if that is due.
    pub fn end_turn(&mut self, reactor: &mut Reactor, now: drbd_engine::Instant) {
        self.front.send_replies();
        self.count_time(now);
        if self.pause_left().is_some_and(|left| left.is_zero() || self.in_flight_bytes < IN_FLIGHT_BYTES_MAX)
        {
            let watched = reactor.watch(self.key, self.front.as_fd(), Interest::READ);
            self.intake =
                if watched.is_ok() { Intake::Open } else { Intake::Paused { since: Instant::now() } };
        }
    }

    pub fn pause_left(&self) -> Option<Duration> {
        let Intake::Paused { since } = self.intake else { return None };
        Some(PAUSE_MAX.saturating_sub(since.elapsed()))
    }

    pub fn resize(&mut self, size_bytes: u64) {
        self.front.resize(size_bytes);
    }

    /// Takes no more requests.
    pub fn close(&mut self, reactor: &mut Reactor) {
        let _ = reactor.unwatch(self.front.as_fd());
        self.intake = Intake::Closed;
    }

    /// Takes no more requests. `reply` gets the frontend from [`finish_removal`](Self::finish_removal).
    pub fn begin_removal(&mut self, reactor: &mut Reactor, reply: Sender<Option<Boxed>>) {
        self.close(reactor);
        self.removal_reply = Some(reply);
    }

    pub fn is_removable(&self) -> bool {
        self.removal_reply.is_some() && self.in_flight == 0
    }

    pub fn finish_removal(self) {
        if let Some(reply) = self.removal_reply {
            let _ = reply.send(Some(self.front));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

    use rustix::event::{EventfdFlags, eventfd};
    use units::SectorRange;

    use super::*;

    /// Always has another read of 1 MiB.
    struct Endless(OwnedFd);

    impl AsFd for Endless {
        fn as_fd(&self) -> BorrowedFd<'_> {
            self.0.as_fd()
        }
    }

    impl Frontend for Endless {
        fn poll(&mut self, requests: &mut Vec<Request>) -> io::Result<()> {
            requests.push(Request {
                id: RequestId(0),
                op: front::Op::Read(SectorRange::new(0, 2048)),
                payload: None,
            });
            Ok(())
        }
        fn complete(&mut self, _: RequestId, _: Result<Option<Buffer>, Fault>) {}
        fn resize(&mut self, _: u64) {}
    }

    #[test]
    fn a_failing_frontend_passes_on_no_request_until_its_service_starts() {
        let reactor = &mut Reactor::new().unwrap();
        let front = Box::new(Endless(eventfd(1, EventfdFlags::CLOEXEC).unwrap()));
        let mut served = ServedFrontend::new(0, 0, front, ServiceMode::Failing, reactor).unwrap();
        assert!(served.poll(reactor).unwrap().is_empty());
        served.start_service();
        assert_eq!((served.poll(reactor).unwrap().len(), served.in_flight), (1, 1));
    }

    #[test]
    fn the_intake_pauses_at_the_limit_until_a_completion_or_the_timeout() {
        let reactor = &mut Reactor::new().unwrap();
        let front = Box::new(Endless(eventfd(1, EventfdFlags::CLOEXEC).unwrap()));
        let served = &mut ServedFrontend::new(0, 0, front, ServiceMode::Normal, reactor).unwrap();
        let mut taken = |served: &mut ServedFrontend| {
            served.end_turn(reactor, drbd_engine::Instant(0));
            (0..100).map(|_| served.poll(reactor).unwrap().len()).sum::<usize>()
        };
        assert_eq!(taken(served), 16);
        (0..3).for_each(|_| served.complete(RequestId(0), 1 << 20, Ok(None)));
        assert_eq!(taken(served), 3);
        std::thread::sleep(served.pause_left().unwrap());
        assert_eq!(taken(served), 1);
    }
}
