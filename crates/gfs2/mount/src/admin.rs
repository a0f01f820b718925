//! The mount's control socket, for quota, freeze, growth, remount and upgrade requests.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use control::{ControlError, Role, Server, Stopper};
use gfs2_fs::admin::{Reply, Request, socket_path};
use rustix::fs::{major, minor};
use supervisor::exit_for_upgrade;

use crate::remount::ControlRequest;

fn system(step: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ControlError {
    let path = path.to_owned();
    move |source| ControlError::System { step, path, source }
}

pub fn socket_of_device(device: &Path) -> Result<PathBuf, ControlError> {
    let number = std::fs::metadata(device).map_err(system("stat", device))?.rdev();
    Ok(socket_path(&format!("{}:{}", major(number), minor(number))))
}

fn required_role(command: &ControlRequest) -> Role {
    match command {
        ControlRequest::Remount { .. } | ControlRequest::SecondMount { .. } => Role::Admin,
        ControlRequest::FileSystem(request) => match request {
            Request::Quotas => Role::View,
            Request::Limit(..) | Request::Warn(..) | Request::Freeze | Request::Thaw => Role::Operate,
            Request::Used(..) | Request::Grow { .. } | Request::AddJournal { .. } | Request::Upgrade => {
                Role::Admin
            }
        },
    }
}

/// The server on one mount's control socket. Removes the socket when dropped.
pub struct ControlSocket {
    server: Server,
    socket_of_device: PathBuf,
}

impl ControlSocket {
    /// Binds the control socket for `device`, or adopts the one inherited from the previous worker. Logs a
    /// failure and returns `None`, because the mount works without it.
    pub fn open(device: &Path, inherited: Option<OwnedFd>) -> Option<Self> {
        Self::try_open(device, inherited)
            .inspect_err(|why| tracing::warn!(%why, "cannot open the control socket; quota, freeze and upgrade commands are unavailable"))
            .ok()
    }

    fn try_open(device: &Path, inherited: Option<OwnedFd>) -> Result<Self, ControlError> {
        let socket_path = socket_of_device(device)?;
        let directory = socket_path.parent().expect("the socket path has a parent directory");
        control::create_socket_directory(directory).map_err(system("create", directory))?;
        Ok(Self {
            server: inherited.map_or_else(|| Server::bind(&socket_path), Server::inherit)?,
            socket_of_device: socket_path,
        })
    }

    /// The listening control socket. It is handed over to the process that next serves this mount, so that it
    /// stays open across a restart.
    pub fn listener(&self) -> BorrowedFd<'_> {
        self.server.as_fd()
    }

    /// Returns a handle that makes `serve` return.
    pub fn stopper(&self) -> Stopper {
        self.server.stopper()
    }

    /// Answers each request on the mount's control socket by calling `answer`, until stopped. After a
    /// successful upgrade request, asks the supervisor process to replace the process that serves the mount.
    pub fn serve(&self, answer: impl Fn(ControlRequest) -> Reply + Sync) {
        let served = self.server.serve_with_roles(required_role, |_, command: ControlRequest| {
            let is_upgrade = matches!(command, ControlRequest::FileSystem(Request::Upgrade));
            let reply = answer(command);
            observe::refresh();
            if is_upgrade && matches!(reply, Reply::Done) {
                exit_for_upgrade();
            }
            reply
        });
        if let Err(why) = served {
            tracing::warn!(%why, "the control socket failed; quota, freeze and upgrade commands are unavailable");
        }
    }
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        // A leftover socket is harmless: the next mount replaces it.
        let _ = std::fs::remove_file(&self.socket_of_device);
    }
}
