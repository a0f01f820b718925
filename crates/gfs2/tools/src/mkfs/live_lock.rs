//! Asks this node's lock manager whether anybody holds a file system's live lock, as every mount in a cluster does.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use cluster_api::dlm::{ClientEvent, ClientRequest, Flags, LVB_BYTES, LockResult, Mode, admin};
use cluster_api::membership;
use control::{Client, frame};
use gfs2_fs::LockName;

/// How long to wait for each answer. A lockspace does not answer while it waits for quorum or fencing.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the lock may stay held by a mount that has just been unmounted.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// This client's id for the lock.
const LOCK: u64 = 1;

pub enum LiveLock {
    Free,
    Held,
    /// No lock manager of the file system's cluster runs here, or it cannot grant locks now.
    Unknown,
}

/// Examines the live lock of the file system with the lock table `CLUSTER:NAME`.
pub fn probe(table: &str) -> LiveLock {
    let Some(mut stream) = join(table) else { return LiveLock::Unknown };
    let deadline: Instant = Instant::now() + RELEASE_TIMEOUT;
    let request: ClientRequest = ClientRequest::Lock {
        lock: LOCK,
        name: LockName::LIVE.to_bytes(),
        mode: Mode::Ex,
        flags: Flags::NO_QUEUE,
        wants_bast: false,
    };
    loop {
        match complete(&mut stream, &request) {
            Some(LockResult::Granted) => break,
            Some(LockResult::Busy) if Instant::now() < deadline => std::thread::sleep(RETRY_INTERVAL),
            Some(LockResult::Busy) => return LiveLock::Held,
            _ => return LiveLock::Unknown,
        }
    }
    // Closing the socket would release the lock too, but possibly after the new file system's first mount has asked for it.
    complete(
        &mut stream,
        &ClientRequest::Unlock { lock: LOCK, flags: Flags::default(), lvb: [0; LVB_BYTES] },
    );
    LiveLock::Free
}

/// The name of this node's cluster if it has quorum, from the cluster daemon or else from `dlm_controld`.
fn quorate_cluster() -> Option<String> {
    let connect = |socket: PathBuf| {
        let mut daemon: Client = Client::connect(&socket, ANSWER_TIMEOUT).ok()?;
        daemon.set_answer_timeout(Some(ANSWER_TIMEOUT)).ok().map(|()| daemon)
    };
    if let Some(mut daemon) = connect(cluster_conf::socket()) {
        return match daemon.call(&membership::Request::Status).ok()? {
            membership::Reply::Status(status) => status.write_lease_ms.map(|_| status.cluster),
            _ => None,
        };
    }
    match connect(cluster_conf::dlm_admin_socket())?.call(&admin::Request::Controld).ok()? {
        admin::Reply::Controld(Some(status)) => status.is_quorate.then_some(status.cluster),
        _ => None,
    }
}

fn join(table: &str) -> Option<UnixStream> {
    let (cluster, name) = table.split_once(':')?;
    quorate_cluster().filter(|own| own == cluster)?;
    let mut stream: UnixStream =
        Client::connect(&cluster_conf::dlm_client_socket(), ANSWER_TIMEOUT).ok()?.into_stream();
    stream.set_read_timeout(Some(ANSWER_TIMEOUT)).ok()?;
    call(&mut stream, &ClientRequest::Join(name.to_owned()), |event| {
        matches!(event, ClientEvent::Joined { .. }).then_some(())
    })?;
    Some(stream)
}

fn complete(stream: &mut UnixStream, request: &ClientRequest) -> Option<LockResult> {
    call(stream, request, |event| match event {
        ClientEvent::Completion { result, .. } => Some(result),
        _ => None,
    })
}

/// Sends a request, and waits for the event that `answer` accepts.
fn call<T>(
    stream: &mut UnixStream,
    request: &ClientRequest,
    answer: impl Fn(ClientEvent) -> Option<T>,
) -> Option<T> {
    frame::send(stream, "DLM request", Some(ANSWER_TIMEOUT), request).ok()?;
    let deadline: Instant = Instant::now() + ANSWER_TIMEOUT;
    while Instant::now() < deadline {
        let bytes: Vec<u8> = frame::receive(stream, "DLM event", Some(ANSWER_TIMEOUT)).ok()?;
        match frame::decode("DLM event", &bytes).ok()? {
            ClientEvent::Refused(_) => break,
            event => {
                if let Some(found) = answer(event) {
                    return Some(found);
                }
            }
        }
    }
    None
}
