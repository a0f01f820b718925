//! The lock manager's end of its connection to one server of a mount.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::time::Duration;

use cluster_node::host::Socket;
use control::frame;

use super::link::Lifeline;
use super::site::{Notice, Site};
use crate::shared::Shared;

pub struct LockSocket {
    site: Arc<Site>,
    lifeline: Lifeline,
    unread: Shared<VecDeque<u8>>,
}

impl LockSocket {
    pub fn new(site: Arc<Site>, lifeline: Lifeline) -> Self {
        Self { site, lifeline, unread: Shared::default() }
    }
}

impl Socket for LockSocket {
    fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.with(|unread| unread.is_empty()) {
            let requests = self.lifeline.take_requests();
            let frames =
                requests.iter().flat_map(|it| frame::encode("request", it).expect("a request is small"));
            self.unread.with(|unread| unread.extend(frames));
        }
        self.unread.with(|unread| unread.read(buffer))
    }

    /// The lock manager writes whole events.
    fn send(&self, bytes: &[u8], _: bool) -> io::Result<usize> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let event =
                frame::receive(&mut rest, "event", None).and_then(|json| frame::decode("event", &json));
            self.site.notify(Notice::Answered(self.lifeline.clone(), event.expect("the event is valid")));
        }
        Ok(bytes.len())
    }

    fn shutdown(&self) {
        self.site.notify(Notice::HungUp(self.lifeline.clone()));
    }

    /// The timeout matters only for an upgrade.
    fn set_read_timeout(&self, _: Option<Duration>) -> io::Result<()> {
        Ok(())
    }

    fn set_write_timeout(&self, _: Option<Duration>) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn set_resetting(&self, _: bool) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn peer_address(&self) -> io::Result<SocketAddr> {
        Err(ErrorKind::Unsupported.into())
    }

    fn descriptor(&self) -> io::Result<BorrowedFd<'_>> {
        Err(ErrorKind::Unsupported.into())
    }
}

impl Drop for LockSocket {
    fn drop(&mut self) {
        self.shutdown();
    }
}
