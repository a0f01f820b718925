//! The mount's connection to the cluster's lock manager (DLM).

mod claim;
mod join;

use std::io::{BufReader, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use cluster_api::dlm::{ClientEvent, ClientRequest};
use control::{Client, frame};
use gfs2_fs::DlmConnection;
use parking_lot::Mutex;
use rustix::io::Errno;

pub use claim::{LockTableInUse, claim};
pub use join::{JoinError, exclude_others, join};

/// Longer than an upgrade of the cluster daemon may take, during which its lock manager neither reads nor accepts.
const PATIENCE: Duration = Duration::from_secs(15);

const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// Exchanges JSON frames with the lock manager on its client socket.
pub struct DlmSocket {
    stream: UnixStream,
    /// Keeps the frames of several threads apart.
    sending: Mutex<()>,
    reader: Mutex<BufReader<UnixStream>>,
}

impl DlmSocket {
    /// Also returns a descriptor that keeps the connection open.
    fn new(client: Client) -> Result<(Self, OwnedFd), JoinError> {
        let stream = client.into_stream();
        stream.set_write_timeout(Some(PATIENCE)).map_err(|_| JoinError::NotRunning)?;
        let copy = || stream.try_clone().map_err(|_| JoinError::NotRunning);
        let reader = copy()?;
        let descriptor = copy()?;
        Ok((
            Self { reader: Mutex::new(BufReader::new(reader)), stream, sending: Mutex::new(()) },
            descriptor.into(),
        ))
    }
}

/// Connects to the lock manager, to take over the locks of a previous worker.
pub fn reconnect() -> Result<(DlmSocket, OwnedFd), JoinError> {
    let began = Instant::now();
    loop {
        match Client::connect(&cluster_conf::dlm_client_socket(), join::CONNECT_TIMEOUT) {
            Err(_) if began.elapsed() < PATIENCE => std::thread::sleep(RECONNECT_INTERVAL),
            connected => return DlmSocket::new(connected?),
        }
    }
}

impl DlmConnection for DlmSocket {
    fn send(&self, request: &ClientRequest) -> Result<(), Errno> {
        self.send_all(std::slice::from_ref(request))
    }

    fn send_all(&self, requests: &[ClientRequest]) -> Result<(), Errno> {
        let mut frames: Vec<u8> = Vec::new();
        for request in requests {
            frames.extend(frame::encode("request", request).map_err(|_| Errno::SHUTDOWN)?);
        }
        let _sending = self.sending.lock();
        (&self.stream).write_all(&frames).map_err(|_| Errno::SHUTDOWN)
    }

    fn receive(&self) -> Option<ClientEvent> {
        let mut reader = self.reader.lock();
        frame::decode("DLM event", &frame::receive(&mut *reader, "DLM event", None).ok()?).ok()
    }

    fn close(&self) {
        // This fails only if the connection has ended already.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}
