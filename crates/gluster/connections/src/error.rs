//! The errors that stop a mount or another program that runs the client.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gluster_client::Errno;

use crate::volfile::Findings;

/// What a mount with the option `exclusive` says before the name of the host that has its directory.
pub const EXCLUDED: &str = "the directory is mounted exclusively on";

/// Why a daemon cannot start, apply a new volfile or finish its work. Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub enum DaemonError {
    #[error("{0}")]
    Log(io::Error),
    #[error("cannot install signal handlers: {0}")]
    Signals(io::Error),
    #[error("cannot start threads: {0}")]
    Threads(io::Error),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    /// The mount's source is a volfile that cannot be read. The helper adds its path to the message.
    #[error("{0}")]
    SourceVolfile(io::Error),
    #[error("cannot fetch the volfile from {server}: {cause}")]
    FetchVolfile { server: String, cause: io::Error },
    /// None of a mount's volfile servers provided the volfile. Holds each server with its error.
    #[error("{}", list_failures(.0))]
    NoVolfileServer(Vec<(String, io::Error)>),
    #[error(transparent)]
    Unsupported(#[from] Findings),
    #[error("cannot exchange state with the supervisor: {0}")]
    Supervisor(io::Error),
    #[error("cannot resume the FUSE session: {0}")]
    Resume(io::Error),
    #[error("{0}")]
    Root(RootError),
    /// The mount's root cannot be looked up, and `bricks` describes the disconnected bricks.
    #[error("{cause} ({bricks})")]
    RootWithBricksDown { cause: RootError, bricks: String },
    /// A new mount has waited for as long as `connect-timeout` allows.
    #[error("gave up after {} s (connect-timeout): {cause}", limit.as_secs_f64())]
    ConnectTimeout { limit: Duration, cause: Box<Self> },
    #[error("interrupted while waiting for the volume")]
    Interrupted,
    /// Holds the host of the mount that has the directory.
    #[error("{EXCLUDED} {0}")]
    Excluded(String),
    #[error("cannot record this mount as the exclusive one, which needs every subvolume: {0}")]
    Exclusion(io::Error),
    #[error("mount(2): {0}")]
    Mount(io::Error),
    #[error("FUSE: {0}")]
    Fuse(io::Error),
    #[error("cannot rebalance the root directory: {}", os_error(.0))]
    Rebalance(Errno),
    #[error("the volfile has no brick {0}")]
    NoBrick(String),
    #[error("cannot exchange the query with glusterd: {0}")]
    Query(serde_json::Error),
    #[error("the crawl has panicked")]
    RebalancePanicked,
}

impl DaemonError {
    /// Whether a volfile server has answered that it has no such volume.
    pub fn is_unknown_volume(&self) -> bool {
        matches!(self, Self::NoVolfileServer(failures)
            if failures.iter().any(|(_, why)| why.kind() == io::ErrorKind::NotFound))
    }

    /// For `map_err`: attaches `path` to an I/O error.
    pub fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |cause| Self::File { path: path.to_owned(), cause }
    }
}

/// Why the directory that should become a mount's root cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RootError {
    #[error("cannot look up the volume's root on its bricks: {}", os_error(.0))]
    VolumeRoot(Errno),
    #[error("/{path}: {}", os_error(errno))]
    Subdirectory { path: String, errno: Errno },
    #[error("/{0} is not a directory")]
    NotADirectory(String),
}

fn os_error(errno: &Errno) -> io::Error {
    io::Error::from_raw_os_error(errno.0)
}

fn list_failures(failures: &[(String, io::Error)]) -> String {
    let each: Vec<String> = failures.iter().map(|(server, why)| format!("{server}: {why}")).collect();
    each.join("; ")
}
