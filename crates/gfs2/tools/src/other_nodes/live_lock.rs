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
    /// No member holds the lock. These absent nodes were not fenced, and may still have the file system mounted.
    Free { unfenced: Vec<String> },
    /// A node holds the lock, or has the lockspace while that cannot grant locks.
    Held,
    /// The lock manager has refused the lockspace for this reason, such as a member that it cannot work with.
    Refused(String),
    /// No lock manager of the file system's cluster runs here, or it cannot grant locks now.
    Unknown,
}

/// Examines the live lock of the file system with the lock table `CLUSTER:NAME`.
pub fn probe(table: &str) -> LiveLock {
    let Some((cluster, name)) = table.split_once(':') else { return LiveLock::Unknown };
    if quorate_cluster().is_none_or(|own| own.name != cluster) {
        return LiveLock::Unknown;
    }
    let Some(mut stream) = connect_to_lock_manager() else { return LiveLock::Unknown };
    let joined = call(&mut stream, &ClientRequest::Join(name.to_owned()), |event| match event {
        ClientEvent::Joined { .. } => Some(Ok(())),
        ClientEvent::Refused(why) => Some(Err(why)),
        _ => None,
    });
    match joined {
        Some(Ok(())) => {}
        Some(Err(why)) => return LiveLock::Refused(why),
        None if has_other_members(name) == Some(true) => return LiveLock::Held,
        None => return LiveLock::Unknown,
    }
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    let request = ClientRequest::Lock {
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
    // The lock may have become free because its holder was lost meanwhile.
    quorate_cluster().map_or(LiveLock::Unknown, |own| LiveLock::Free { unfenced: own.unfenced })
}

pub fn has_lock_manager() -> bool {
    connect_to_lock_manager().is_some()
}

fn connect(socket: PathBuf) -> Option<Client> {
    let mut daemon = Client::connect(&socket, ANSWER_TIMEOUT).ok()?;
    daemon.set_answer_timeout(Some(ANSWER_TIMEOUT)).ok().map(|()| daemon)
}

/// Whether the lockspace that this node is joining has been started with another node.
fn has_other_members(name: &str) -> Option<bool> {
    match connect(cluster_conf::dlm_admin_socket())?.call(&admin::Request::Status).ok()? {
        admin::Reply::Status(lockspaces) => {
            let status = lockspaces?.into_iter().find(|status| status.name == name)?;
            Some(status.report.is_started && status.report.members.len() > 1)
        }
        _ => None,
    }
}

struct Cluster {
    name: String,
    /// The absent nodes that have neither left cleanly nor been fenced.
    unfenced: Vec<String>,
}

impl From<membership::Status> for Cluster {
    fn from(status: membership::Status) -> Self {
        let unfenced = status.nodes.into_iter().filter(|node| !node.is_member && !is_gone(node.times));
        Self { name: status.cluster, unfenced: unfenced.map(|node| node.name).collect() }
    }
}

impl From<admin::ControldStatus> for Cluster {
    fn from(status: admin::ControldStatus) -> Self {
        let unfenced =
            status.nodes.iter().filter(|node| node.fencing.is_unseen || node.fencing.needed_for.is_some());
        Self { unfenced: unfenced.map(|node| format!("nodeid {}", node.id)).collect(), name: status.cluster }
    }
}

/// Whether an absent node's latest departure was clean, or was followed by its fencing.
fn is_gone(times: membership::NodeTimes) -> bool {
    times.gone_s > times.lost_s || times.fenced_s > times.joined_s
}

/// This node's cluster if it has quorum, from the cluster daemon or else from `dlm_controld`.
fn quorate_cluster() -> Option<Cluster> {
    if let Some(mut daemon) = connect(cluster_conf::socket()) {
        return match daemon.call(&membership::Request::Status).ok()? {
            membership::Reply::Status(status) => status.write_lease_ms.is_some().then(|| status.into()),
            _ => None,
        };
    }
    match connect(cluster_conf::dlm_admin_socket())?.call(&admin::Request::Controld).ok()? {
        admin::Reply::Controld(Some(status)) if status.is_quorate => Some(status.into()),
        _ => None,
    }
}

fn connect_to_lock_manager() -> Option<UnixStream> {
    let stream = Client::connect(&cluster_conf::dlm_client_socket(), ANSWER_TIMEOUT).ok()?.into_stream();
    stream.set_read_timeout(Some(ANSWER_TIMEOUT)).ok()?;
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
    let deadline = Instant::now() + ANSWER_TIMEOUT;
    while Instant::now() < deadline {
        let bytes = frame::receive(stream, "DLM event", Some(ANSWER_TIMEOUT)).ok()?;
        let event = frame::decode("DLM event", &bytes).ok()?;
        let is_last = matches!(event, ClientEvent::Refused(_));
        let found = answer(event);
        if found.is_some() || is_last {
            return found;
        }
    }
    None
}
