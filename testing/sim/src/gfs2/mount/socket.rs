//! A mount's end of its connection to the lock manager.

use std::sync::Arc;

use cluster_engine::dlm::{ClientEvent, ClientRequest};
use gfs2_fs::DlmConnection;
use rustix::io::Errno;
use threads::simulation::now_ns;

use crate::gfs2::link::Lifeline;
use crate::gfs2::site::{Notice, Site};

pub struct Socket {
    site: Arc<Site>,
    lifeline: Lifeline,
}

impl Socket {
    pub fn new(site: Arc<Site>, lifeline: Lifeline) -> Self {
        Self { site, lifeline }
    }
}

impl DlmConnection for Socket {
    fn send(&self, request: &ClientRequest) -> Result<(), Errno> {
        if !self.lifeline.is_alive() || !self.lifeline.link.send(request) {
            return Err(Errno::SHUTDOWN);
        }
        self.site.progress.with(|progress| progress.last_request_ns = now_ns());
        self.site.notify(Notice::Sent(Arc::clone(&self.lifeline.link), request.clone()));
        Ok(())
    }

    fn receive(&self) -> Option<ClientEvent> {
        self.lifeline.is_alive().then(|| self.lifeline.link.receive())?
    }

    fn close(&self) {
        if self.lifeline.is_alive() {
            self.lifeline.link.close();
        }
    }
}
