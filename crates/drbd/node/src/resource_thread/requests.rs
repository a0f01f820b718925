//! Passes application requests from the frontends to the engine, and sends the replies.

use drbd_engine::event::{Event, IoRequest, IoRequestId};
use front::{Op, Request};

use super::{RequestOrigin, ResourceThread};

impl ResourceThread {
    pub(super) fn poll_frontend(&mut self, number: u32) {
        let ports = &mut self.driver.ports;
        let Some(served) = ports.frontends.get_mut(&number).filter(|_| self.draining.is_empty()) else {
            return;
        };
        let volume = served.volume();
        let requests = match served.poll(&mut ports.reactor) {
            Ok(requests) => requests,
            Err(error) => {
                tracing::error!(%error, "a device's frontend failed and is no longer served");
                ports.frontends.remove(&number);
                return;
            }
        };
        ports.clock.input_received();
        for request in requests {
            let buffer_bytes = request.buffer_bytes();
            let Request { id, op, payload } = request;
            let ports = &mut self.driver.ports;
            ports.request_counter += 1;
            let request = IoRequestId(ports.request_counter);
            ports.requests.insert(request, RequestOrigin { frontend: number, id, buffer_bytes });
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
        let ports = &mut self.driver.ports;
        for served in ports.frontends.values_mut() {
            served.end_turn(&mut ports.reactor, ports.clock.now());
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
        ports
            .frontends
            .extract_if(.., |_, served| served.is_removable())
            .for_each(|(_, served)| served.finish_removal());
    }
}
