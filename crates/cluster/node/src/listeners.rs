//! Keeps the daemon's TCP listeners, and the lock manager's addresses, in step with the node's links.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::admission;
use crate::dlm::DlmService;
use crate::node::Node;
use crate::resources::ResourceService;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
#[error("{address} (TCP): {source}")]
pub struct ListenError {
    address: SocketAddr,
    source: io::Error,
}

pub struct Listeners(BTreeMap<SocketAddr, Arc<TcpListener>>);

fn listen(address: SocketAddr) -> Result<(SocketAddr, Arc<TcpListener>), ListenError> {
    Ok((address, Arc::new(admission::listen(address).map_err(|source| ListenError { address, source })?)))
}

impl Listeners {
    /// # Errors
    /// If one of the node's addresses cannot be bound.
    pub fn open(node: &Node) -> Result<Self, ListenError> {
        node.addresses().into_iter().map(listen).collect::<Result<_, _>>().map(Self)
    }

    /// Accepts connections until the shutdown flag is set.
    pub fn serve(
        mut self,
        node: &Node,
        resources: &Arc<ResourceService>,
        dlm: &Arc<DlmService>,
        shutdown: &AtomicBool,
    ) {
        std::thread::scope(|scope| {
            let accept = |listener: &Arc<TcpListener>| {
                let listener = Arc::clone(listener);
                scope.spawn(move || resources.listen(&listener, shutdown));
            };
            self.0.values().for_each(accept);
            let mut known = None;
            while !shutdown.load(Relaxed) {
                let current = (node.all_addresses(), node.token());
                if known.replace(current.clone()).as_ref() != Some(&current) {
                    dlm.reconfigure(current.0, current.1);
                    self.follow(&node.addresses(), accept);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
            self.follow(&[], accept);
        });
    }

    fn follow(&mut self, own: &[SocketAddr], accept: impl Fn(&Arc<TcpListener>)) {
        self.0
            .extract_if(.., |address, _| !own.contains(address))
            .for_each(|(_, listener)| admission::stop(&listener));
        for address in own {
            if !self.0.contains_key(address) {
                match listen(*address) {
                    Ok((address, listener)) => accept(self.0.entry(address).or_insert(listener)),
                    Err(why) => {
                        tracing::error!(%why, "cannot listen on a new link; it carries only heartbeats until the next start")
                    }
                }
            }
        }
    }
}
