//! The loop of the built-in membership: receives heartbeats, keeps the protocol's timers, and announces a clean leave.

use std::io;
use std::time::Duration;

use cluster_engine::Event;
use cluster_format::Heartbeat;

use super::Node;
use crate::clock::now;
use crate::links::{DATAGRAM_BYTES_MAX, is_transient};
use crate::shutdown::Shutdown;

/// How many times a clean leave is announced. If all are lost, the other nodes treat this one as lost.
const LEAVE_HEARTBEATS: u32 = 3;
const LEAVE_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(20);

impl Node {
    pub(super) fn exchange_heartbeats(&self, shutdown: &Shutdown) -> io::Result<()> {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        while !shutdown.is_set() {
            let deadline =
                self.state().backend.builtin().expect("Corosync sends its own heartbeats").deadline();
            let events =
                self.receive_events(&mut buffer, deadline.since(now()).max(Duration::from_millis(1)))?;
            let mut state = self.state();
            if events.is_empty() {
                self.handle_locked(&mut state, Event::Timeout);
            }
            for event in events {
                let event = match event {
                    Event::Heartbeat(heartbeat) => {
                        self.screen(&mut state, heartbeat).map_or(Event::Timeout, Event::Heartbeat)
                    }
                    other => other,
                };
                self.handle_locked(&mut state, event);
            }
        }
        if self.is_silent() { Ok(()) } else { self.announce_leave(&mut buffer) }
    }

    /// Waits up to `timeout`, and takes one datagram from each link. Junk ends the wait too, so it cannot delay the timers.
    fn receive_events(&self, buffer: &mut [u8], timeout: Duration) -> io::Result<Vec<Event>> {
        let (sockets, mut events) = (self.state().links.sockets(), Vec::new());
        self.host.await_datagram(&sockets, timeout)?;
        for socket in sockets {
            match socket.receive_from(buffer) {
                Ok((length, from)) => {
                    events.extend(self.state().links.receive(&*socket, &buffer[..length], from))
                }
                Err(why) if is_transient(&why) => {}
                Err(why) => return Err(why),
            }
        }
        Ok(events)
    }

    /// Goes on for up to a token while a node may still count on this one's watchdog.
    fn announce_leave(&self, buffer: &mut [u8]) -> io::Result<()> {
        let (me, until) = (self.me(), now() + self.token());
        let knows_of_leave = |heartbeat: &Heartbeat| {
            heartbeat.is_leaving || heartbeat.entries.iter().any(|entry| entry.member == me && entry.is_gone)
        };
        self.state().begin_farewell();
        for count in 0.. {
            if count >= LEAVE_HEARTBEATS && (now() >= until || !self.state().fencing.is_relied_on()) {
                break;
            }
            self.handle(Event::Leave);
            let next = now() + LEAVE_HEARTBEAT_INTERVAL;
            while now() < next {
                for event in self.receive_events(buffer, next.since(now()))? {
                    if let Event::Heartbeat(heartbeat) = event
                        && knows_of_leave(&heartbeat)
                    {
                        self.state().fencing.note_farewell(heartbeat.from.node);
                    }
                }
            }
        }
        Ok(())
    }
}
