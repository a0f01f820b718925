//! Passes application requests from the frontends to the engine, and sends the replies.

use drbd_engine::event::{Event, IoRequest, IoRequestId};
use front::{Op, Request};

use super::{ResourceThread, ServedFrontend};

impl ResourceThread {
    pub(super) fn poll_frontend(&mut self, number: u32) {
        let mut requests = Vec::new();
        let Some(served) = self.driver.ports.frontends.get_mut(&number) else { return };
        if served.removal_reply.is_some() || !self.draining.is_empty() {
            return;
        }
        let volume = served.volume;
        if let Err(error) = served.front.poll(&mut requests) {
            tracing::error!(%error, "a device's frontend failed and is no longer served");
            self.driver.ports.frontends.remove(&number);
            return;
        }
        served.in_flight += requests.len() as u32;
        for Request { id, op, payload } in requests {
            let ports = &mut self.driver.ports;
            ports.request_counter += 1;
            let request = IoRequestId(ports.request_counter);
            ports.requests.insert(request, (number, id));
            let op = match op {
                Op::Read(range) => IoRequest::Read(range),
                Op::Write { range, fua } => IoRequest::Write { range, fua },
                Op::Flush => IoRequest::Flush,
                Op::Discard(range) => IoRequest::Discard(range),
                Op::WriteZeroes { range, may_unmap } => IoRequest::WriteZeroes { range, may_unmap },
            };
            let payload = payload.map(|buffer| self.driver.store_payload(buffer));
            self.driver.handle(Event::Submit { volume, request, op, payload });
        }
    }

    /// Sends the replies to the application requests that completed in this iteration of the event loop, in
    /// one batch for each frontend (the server that exposes a DRBD device to applications).
    pub(super) fn send_replies(&mut self) {
        for served in self.driver.ports.frontends.values_mut() {
            served.front.send_replies();
        }
    }

    /// Replies to the `Drain` and `RemoveFrontend` commands that were waiting for application I/O in flight
    /// to complete, if it now has.
    pub(super) fn release_idle_frontends(&mut self) {
        let ports = &mut self.driver.ports;
        if ports.requests.is_empty() {
            // Draining lasts until the process exits. The waiting thread reads only the first reply.
            for reply in &self.draining {
                let _ = reply.send(());
            }
        }
        let idle: Vec<u32> = ports
            .frontends
            .iter()
            .filter(|(_, served)| served.removal_reply.is_some() && served.in_flight == 0)
            .map(|(&number, _)| number)
            .collect();
        for number in idle {
            if let Some(ServedFrontend { front, removal_reply: Some(reply), .. }) =
                ports.frontends.remove(&number)
            {
                let _ = reply.send(Some(front));
            }
        }
    }
}
