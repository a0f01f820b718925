//! Keeps the daemon's TCP listeners, and the lock manager's addresses, in step with the node's links.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::dlm::DlmService;
use crate::host::Listener;
use crate::node::Node;
use crate::resources::ResourceService;
use crate::shutdown::Shutdown;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
#[error("{address} (TCP): {source}")]
pub struct ListenError {
    address: SocketAddr,
    source: io::Error,
}

/// The listeners with which the daemon starts.
pub struct Listeners(Vec<Arc<dyn Listener>>);

fn listen(node: &Node, address: SocketAddr) -> Result<Arc<dyn Listener>, ListenError> {
    node.host().listen(address).map_err(|source| ListenError { address, source })
}

impl Listeners {
    /// # Errors
    /// If one of the node's addresses cannot be bound.
    pub fn open(node: &Node) -> Result<Self, ListenError> {
        node.addresses().into_iter().map(|address| listen(node, address)).collect::<Result<_, _>>().map(Self)
    }

    /// Accepts connections until the shutdown flag is set.
    pub fn serve(
        &self,
        node: &Node,
        resources: &Arc<ResourceService>,
        dlm: &Arc<DlmService>,
        shutdown: &Shutdown,
    ) {
        let accept = |listener: Arc<dyn Listener>| {
            let own = Arc::clone(&listener);
            let resources = Arc::clone(resources);
            threads::spawn(move || resources.listen(&*own));
            listener
        };
        let mut open = Vec::from_iter(self.0.iter().cloned().map(accept));
        let mut known = None;
        while !shutdown.is_set() {
            let current = (node.all_addresses(), node.token());
            if known.replace(current.clone()).as_ref() != Some(&current) {
                dlm.reconfigure(current.0, current.1);
                let mut own = node.addresses();
                open.extract_if(.., |listener| !own.contains(&listener.address())).for_each(|it| it.stop());
                own.retain(|address| open.iter().all(|listener| listener.address() != *address));
                for address in own {
                    match listen(node, address) {
                        Ok(listener) => open.push(accept(listener)),
                        Err(why) => {
                            tracing::error!(%why, "cannot listen on a new link; it carries only heartbeats until the next start")
                        }
                    }
                }
            }
            threads::sleep(POLL_INTERVAL);
        }
        open.iter().for_each(|listener| listener.stop());
    }
}
