//! A client without a mount, which creates directories, limits, copies and removes them.

mod copying;
mod directory;
mod snapshots;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::blocking::Graph;
use crate::error::DaemonError;
use crate::management::{PORT, Server as Glusterd};
pub use directory::Directory;

/// How long a call waits for bricks that may have just come back. It spans several attempts to connect.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_POLL: Duration = Duration::from_millis(20);

/// Why a volume cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// Every server has answered that it has no such volume.
    #[error("the volume does not exist: `gluster volume list` shows the names")]
    Unknown,
    #[error("the servers refuse this client ({0})")]
    Refused(String),
    #[error("{0}")]
    Unsupported(String),
    #[error("{0}")]
    Unavailable(String),
}

/// The connections to one volume. Any number of threads may use them.
pub struct VolumeClient {
    volume: String,
    state: Mutex<State>,
}

struct State {
    /// The server that answered last comes first, so that a dead one delays only one call.
    servers: Vec<String>,
    /// The volfile, and the graph that was built from it.
    current: Option<(String, Arc<Graph>)>,
}

fn build(volume: &str, volfile: &str) -> Result<Arc<Graph>, VolumeError> {
    Graph::build(volume, volfile, None).map(Arc::new).map_err(|why| match why {
        DaemonError::Unsupported(_) => VolumeError::Unsupported(why.to_string()),
        _ => VolumeError::Unavailable(why.to_string()),
    })
}

fn whole_root(graph: Arc<Graph>) -> Result<Directory, VolumeError> {
    let health = graph.volume.health();
    let deadline = Instant::now() + RECONNECT_TIMEOUT;
    while !health.unavailable_subvolumes().is_empty() && Instant::now() < deadline {
        std::thread::sleep(RECONNECT_POLL);
    }
    let missing = health.unavailable_subvolumes().join(", ");
    if missing.is_empty() {
        let unreadable = |why| VolumeError::Unavailable(format!("cannot look up its root: {why}"));
        return Directory::root(graph).map_err(unreadable);
    }
    let bricks = graph.connections.describe_disconnected();
    Err(match graph.connections.is_refused() {
        true => VolumeError::Refused(bricks),
        false => VolumeError::Unavailable(format!("too few bricks of {missing} are reachable ({bricks})")),
    })
}

/// The root of the volume with this `volfile`, on connections of its own.
///
/// # Errors
/// As for [`VolumeClient::root`].
pub fn root_of(volume: &str, volfile: &str) -> Result<Directory, VolumeError> {
    whole_root(build(volume, volfile)?)
}

impl VolumeClient {
    pub fn new(servers: &[String], volume: &str) -> Self {
        Self { volume: volume.to_owned(), state: State { servers: servers.to_vec(), current: None }.into() }
    }

    /// The volume's root, as the current volfile describes it.
    ///
    /// # Errors
    /// Also unless every subvolume is available, because a name on a missing one would seem not to exist.
    pub fn root(&self) -> Result<Directory, VolumeError> {
        whole_root(self.graph()?)
    }

    fn graph(&self) -> Result<Arc<Graph>, VolumeError> {
        let text = self.fetch_volfile()?;
        let mut state = self.state.lock();
        if let Some((_, graph)) = state.current.as_ref().filter(|(known, _)| *known == text) {
            return Ok(Arc::clone(graph));
        }
        let graph = build(&self.volume, &text)?;
        state.current = Some((text, Arc::clone(&graph)));
        Ok(graph)
    }

    fn fetch_volfile(&self) -> Result<String, VolumeError> {
        let servers = self.state.lock().servers.clone();
        let mut failures: Vec<(String, io::Error)> = Vec::new();
        let mut denials = 0;
        for server in servers {
            match Glusterd::connect(&server, PORT, None).map(|mut it| it.volfile(&self.volume)) {
                Ok(Ok(text)) => {
                    self.state.lock().servers.sort_by_key(|other| *other != server);
                    return Ok(text);
                }
                Ok(Err(why)) if why.kind() == io::ErrorKind::NotFound => {
                    denials += 1;
                    failures.push((server, why));
                }
                Ok(Err(why)) | Err(why) => failures.push((server, why)),
            }
        }
        if denials == failures.len() {
            return Err(VolumeError::Unknown);
        }
        let is_refused = failures.iter().any(|(_, why)| why.kind() == io::ErrorKind::PermissionDenied);
        let all = DaemonError::NoVolfileServer(failures).to_string();
        Err(if is_refused { VolumeError::Refused(all) } else { VolumeError::Unavailable(all) })
    }
}
