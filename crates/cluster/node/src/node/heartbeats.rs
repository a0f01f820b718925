//! The loop of the built-in membership: receives heartbeats and keeps the protocol's timers.

use std::io;
use std::time::Duration;

use cluster_engine::Event;

use super::{Farewell, Node};
use crate::clock::now;
use crate::links::{DATAGRAM_BYTES_MAX, is_transient};
use crate::shutdown::Shutdown;

impl Node {
    pub(super) fn exchange_heartbeats(&self, shutdown: &Shutdown) -> io::Result<Option<Farewell>> {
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
                    Event::Heartbeat(heartbeat) => self.screen(&mut state, heartbeat),
                    other => other,
                };
                self.handle_locked(&mut state, event);
            }
        }
        (!self.is_silent()).then(|| self.announce_leave(&mut buffer)).transpose()
    }

    /// Waits up to `timeout`, and takes one datagram from each link. Junk ends the wait too, so it cannot delay the timers.
    pub(super) fn receive_events(&self, buffer: &mut [u8], timeout: Duration) -> io::Result<Vec<Event>> {
        let sockets = self.state().links.sockets();
        let mut events = Vec::new();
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
}
