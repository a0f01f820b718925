//! The connections of local DLM clients.

use std::io::BufReader;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use cluster_api::dlm::{ClientEvent, ClientRequest};
use control::frame;

use super::DlmService;
use super::send_queue::SendQueue;

impl DlmService {
    /// Handles a client's requests until it disconnects, then releases its locks.
    pub(super) fn serve_client(self: &Arc<Self>, pid: u32, stream: UnixStream) {
        let Ok(own) = stream.try_clone() else { return };
        let queue = SendQueue::new(Arc::new(OwnedFd::from(own)));
        let mut state = self.state();
        let number = state.allocate_id();
        state.clients.insert(number, queue.clone());
        state.pids.insert(number, pid);
        drop(state);
        let mut incoming = BufReader::new(stream);
        while let Ok(bytes) = frame::receive(&mut incoming, "request", None) {
            queue.wait_for_space();
            let mut state = self.state();
            match frame::decode("request", &bytes) {
                Ok(request) => {
                    let (joins, needs_recovery) = (
                        matches!(request, ClientRequest::Join(_)),
                        request == ClientRequest::RequireRecovery,
                    );
                    self.drive(&mut state, |manager, out| manager.handle_request(number, request, out));
                    if joins {
                        self.publish_reports(&mut state);
                    }
                    if needs_recovery {
                        self.send_write_lease(&state);
                    }
                }
                Err(why) => {
                    let refused = frame::encode("event", &ClientEvent::Refused(why.to_string()));
                    queue.send(&refused.expect("a refusal is small"));
                    break;
                }
            }
        }
        let mut state = self.state();
        state.clients.remove(&number);
        state.pids.remove(&number);
        self.drive(&mut state, |manager, out| manager.disconnect_client(number, out));
        self.publish_reports(&mut state);
    }
}
