//! A mount's end of its connection to the lock manager.

use std::sync::Arc;

use cluster_engine::dlm::{ClientEvent, ClientRequest};
use gfs2_fs::DlmConnection;
use rustix::io::Errno;
use threads::simulation::now_ns;

use crate::gfs2::link::Link;
use crate::gfs2::site::{Notice, Site};

pub struct Socket {
    site: Arc<Site>,
    link: Arc<Link>,
}

impl Socket {
    pub fn new(site: Arc<Site>, link: Arc<Link>) -> Self {
        Self { site, link }
    }
}

impl DlmConnection for Socket {
    fn send(&self, request: &ClientRequest) -> Result<(), Errno> {
        if !self.link.send(request) {
            return Err(Errno::SHUTDOWN);
        }
        self.site.progress.with(|progress| progress.last_request_ns = now_ns());
        self.site.notify(Notice::Sent(Arc::clone(&self.link)));
        Ok(())
    }

    fn receive(&self) -> Option<ClientEvent> {
        self.link.receive()
    }

    fn close(&self) {
        if self.link.close() {
            self.site.notify(Notice::Closed(Arc::clone(&self.link)));
        }
    }
}
