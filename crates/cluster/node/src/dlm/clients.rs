//! The connections of local DLM clients.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::dlm::{ClientEvent, ClientRequest};
use cluster_engine::dlm::ClientId;
use control::frame;

use super::send_queue::SendQueue;
use super::{DlmService, State};
use crate::host::Socket;

/// How soon the thread of an idle client notices that it is to stop.
const READ_TIMEOUT: Duration = Duration::from_millis(200);

/// A client's socket. Its read timeout counts only between requests.
struct Requests {
    stream: Arc<dyn Socket>,
    may_time_out: bool,
}

fn is_timeout(why: &io::Error) -> bool {
    matches!(why.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

impl Read for Requests {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.stream.receive(buffer) {
                Err(why) if is_timeout(&why) && !self.may_time_out => {}
                result => return result,
            }
        }
    }
}

impl DlmService {
    /// Handles a client's requests until it disconnects, then releases its locks.
    pub(super) fn serve_client(self: &Arc<Self>, pid: u32, stream: Arc<dyn Socket>) {
        let mut state = self.state();
        let number = state.allocate_id();
        let Ok(queue) = state.add_client(number, pid, &stream) else { return };
        drop(state);
        self.follow_client(number, queue, stream);
    }

    /// Waits for the next request. For an upgrade, the thread stops here if it has read nothing ahead.
    fn next_request(&self, incoming: &mut BufReader<Requests>) -> Option<Vec<u8>> {
        while incoming.buffer().is_empty() {
            self.park_if_asked();
            incoming.get_mut().may_time_out = true;
            if !incoming.fill_buf().is_err_and(|why| is_timeout(&why)) {
                break;
            }
        }
        incoming.get_mut().may_time_out = false;
        frame::receive(incoming, "request", None).ok()
    }

    pub(super) fn follow_client(
        self: &Arc<Self>,
        mut number: ClientId,
        queue: SendQueue,
        stream: Arc<dyn Socket>,
    ) {
        let mut incoming = BufReader::new(Requests { stream, may_time_out: false });
        while let Some(bytes) = self.next_request(&mut incoming) {
            queue.wait_for_space();
            let request = self.accept_request(&bytes);
            // A batch of locks or unlocks gets one write of replies, and one to each other node.
            let more: Vec<ClientRequest> = match request {
                Ok(ClientRequest::Lock { .. } | ClientRequest::Unlock { .. }) => {
                    std::iter::from_fn(|| take_buffered_lock(&mut incoming)).collect()
                }
                _ => Vec::new(),
            };
            let mut state = self.state();
            if !state.is_connection_of(number, &queue) {
                return;
            }
            match request {
                Ok(request) => {
                    if let ClientRequest::Resume(token) = request
                        && let Some(resumed) =
                            state.manager.resumable_client(token).filter(|resumed| *resumed != number)
                    {
                        self.drive(&mut state, |manager, out| manager.disconnect_client(number, out));
                        state.move_client(number, resumed);
                        number = resumed;
                    }
                    let joins = matches!(request, ClientRequest::Join(_));
                    let needs_recovery =
                        matches!(request, ClientRequest::RequireRecovery | ClientRequest::Resume(_));
                    self.drive(&mut state, |manager, out| {
                        std::iter::once(request)
                            .chain(more)
                            .for_each(|request| manager.handle_request(number, request, out));
                    });
                    if joins {
                        self.publish_reports(&mut state);
                    }
                    if needs_recovery {
                        self.send_write_lease(&state);
                    }
                }
                Err(why) => {
                    let refused = frame::encode("event", &ClientEvent::Refused(why));
                    queue.send(&refused.expect("a refusal is small"));
                    break;
                }
            }
        }
        let mut state = self.state();
        if !state.is_connection_of(number, &queue) {
            return;
        }
        state.clients.remove(&number);
        state.pids.remove(&number);
        self.drive(&mut state, |manager, out| manager.disconnect_client(number, out));
        self.publish_reports(&mut state);
    }

    /// Decodes a request, or says why the client is refused.
    fn accept_request(&self, bytes: &[u8]) -> Result<ClientRequest, String> {
        let request = frame::decode("request", bytes).map_err(|why| why.to_string())?;
        if let ClientRequest::Join(name) = &request {
            self.check_protocols(name).map_err(|why| why.to_string())?;
        }
        Ok(request)
    }
}

/// Takes the next request if it has been read completely, and asks for a new lock or releases one.
fn take_buffered_lock(incoming: &mut BufReader<Requests>) -> Option<ClientRequest> {
    let mut rest = incoming.buffer();
    let request = frame::decode("request", &frame::receive(&mut rest, "request", None).ok()?).ok()?;
    let length = incoming.buffer().len() - rest.len();
    matches!(request, ClientRequest::Lock { .. } | ClientRequest::Unlock { .. }).then(|| {
        incoming.consume(length);
        request
    })
}

impl State {
    pub(super) fn add_client(
        &mut self,
        client: ClientId,
        pid: u32,
        stream: &Arc<dyn Socket>,
    ) -> io::Result<SendQueue> {
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        let queue = SendQueue::new(Arc::clone(stream));
        self.clients.insert(client, queue.clone());
        self.pids.insert(client, pid);
        Ok(queue)
    }

    /// False once another connection has resumed the client.
    fn is_connection_of(&self, client: ClientId, queue: &SendQueue) -> bool {
        self.clients.get(&client).is_some_and(|current| current.is_same(queue))
    }

    /// Gives the connection of the client `from` to the client `to`, and closes that client's previous one.
    fn move_client(&mut self, from: ClientId, to: ClientId) {
        if let Some(previous) = self.clients.remove(&from).and_then(|queue| self.clients.insert(to, queue)) {
            previous.shutdown();
        }
        if let Some(pid) = self.pids.remove(&from) {
            self.pids.insert(to, pid);
        }
    }
}
