//! A frontend wrapper that fails every request with an I/O error.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use block::Buffer;
use front::{Fault, Frontend, Request, RequestId};

/// Fails the requests of the wrapped frontend instead of passing them to the engine.
pub struct FailingFrontend<F> {
    front: F,
}

impl<F> FailingFrontend<F> {
    pub fn new(front: F) -> Self {
        Self { front }
    }
}

impl<F: Frontend> AsFd for FailingFrontend<F> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.front.as_fd()
    }
}

impl<F: Frontend> Frontend for FailingFrontend<F> {
    fn poll(&mut self, _: &mut Vec<Request>) -> io::Result<()> {
        let mut requests: Vec<Request> = Vec::new();
        self.front.poll(&mut requests)?;
        requests.into_iter().for_each(|request| self.complete(request.id, Err(Fault::Io)));
        Ok(())
    }

    fn complete(&mut self, id: RequestId, outcome: Result<Option<Buffer>, Fault>) {
        self.front.complete(id, outcome);
    }

    fn send_replies(&mut self) {
        self.front.send_replies();
    }

    fn resize(&mut self, size_bytes: u64) {
        self.front.resize(size_bytes);
    }
}
