//! `mount -o remount`, in the helper and in the daemon. To become read-only, the kernel first excludes
//! writers; the daemon then marks the journal clean and stops writing.

use std::io;
use std::time::Duration;

use control::{Client, ControlError};
use fuse::MountFlags;
use gfs2_fs::admin::{self, Reply};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use supervisor::Supervisor;

use crate::admin::socket_of_device;
use crate::handler::Handler;
use crate::options::{MountRequest, RemountError};

/// The key under which the mount's supervisor process keeps the options set by a remount, so that they
/// survive a restart of the worker process that serves the file system.
pub const REMOUNTED_OPTIONS: &str = "changed options";

/// The timeout for connecting only. The remount itself may take longer, because it flushes the journal.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum ControlRequest {
    Remount {
        /// The comma-separated options, as given to `-o`.
        remount: String,
    },
    /// Asks whether the options of a further mount of the device equal those in effect. A refusal holds a warning.
    SecondMount {
        /// The comma-separated options, as given to `-o`.
        second_mount: String,
    },
    /// A request that the file system itself executes.
    FileSystem(admin::Request),
}

/// Why `mount -o remount` of a GFS2 file system failed, either in `mount.gfs2` or in the FUSE daemon.
#[derive(Debug, thiserror::Error)]
pub enum RemountFailure {
    #[error(transparent)]
    Kernel(io::Error),
    #[error(transparent)]
    Control(#[from] ControlError),
    /// The mount daemon refused the remount. Holds the daemon's error message.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Options(#[from] RemountError),
    #[error(transparent)]
    FileSystem(#[from] gfs2_fs::Error),
    /// The remount took effect, but the supervisor process could not store the new options, so a restart of
    /// the worker process would lose them.
    #[error(transparent)]
    Supervisor(io::Error),
}

/// Applies a remount in the kernel and in the mount daemon. For a read-only remount the kernel is changed
/// first; otherwise the daemon is.
pub fn remount(request: &MountRequest) -> Result<(), RemountFailure> {
    let kernel = || fuse::remount(&request.directory, request.flags).map_err(RemountFailure::Kernel);
    let daemon = || {
        let socket = socket_of_device(&request.device)?;
        let mut client = Client::connect(&socket, CONNECT_TIMEOUT)?;
        match client.call(&ControlRequest::Remount { remount: request.option_string.clone() }) {
            Ok(Reply::Refused(why)) => Err(RemountFailure::Refused(why)),
            Ok(_) => Ok(()),
            Err(why) => Err(why.into()),
        }
    };
    if request.flags.contains(MountFlags::RDONLY) {
        kernel().and_then(|()| daemon())
    } else {
        daemon().and_then(|()| kernel())
    }
}

/// Executes the requests, such as a remount, that arrive on the control socket of a GFS2 mount's daemon, and
/// keeps the mount's options up to date.
pub struct Controller<'a> {
    pub request: &'a Mutex<MountRequest>,
    /// The connection to the mount's supervisor process, which keeps the options set by a remount so that
    /// they survive a restart of this worker process.
    pub supervisor: Mutex<Option<Supervisor>>,
}

impl Controller<'_> {
    /// Executes a control request. Failures are returned as `Reply::Refused`.
    pub fn execute(&self, handler: &Handler, command: ControlRequest) -> Reply {
        match command {
            ControlRequest::FileSystem(request) => handler.fs.administer(request),
            ControlRequest::SecondMount { second_mount } => match self.request.lock() {
                first if first.satisfies(&second_mount) => Reply::Done,
                first => Reply::Refused(format!(
                    "it is already mounted, and the options of that mount apply instead of `{second_mount}`: {}",
                    first.remountable_options()
                )),
            },
            ControlRequest::Remount { remount } => self
                .apply_remount(handler, &remount)
                .map_or_else(|why| Reply::Refused(why.to_string()), |()| Reply::Done),
        }
    }

    fn apply_remount(&self, handler: &Handler, options: &str) -> Result<(), RemountFailure> {
        let mut request = self.request.lock();
        let wanted = request.remounted(options)?;
        let is_read_only = wanted.options.read_only;
        if is_read_only {
            // The kernel has verified that no unlinked inode is open.
            handler.fs.deleter().delete_all();
        }
        handler.fs.quiescer().set_read_only(is_read_only)?;
        handler.fs.quotas().set_mode(wanted.options.quota)?;
        handler.fs.journal().set_discards(wanted.options.discard);
        handler.set_flags(wanted.flags);
        let mut supervisor = self.supervisor.lock();
        let stored = supervisor.as_mut().map(|supervisor| {
            supervisor.store(REMOUNTED_OPTIONS, wanted.remountable_options().as_bytes(), &[])
        });
        *request = wanted;
        stored.unwrap_or(Ok(())).map_err(RemountFailure::Supervisor)
    }
}
