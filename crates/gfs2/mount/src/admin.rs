//! The mount's control socket.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use control::{ControlError, Role, Server, Stopper};
use front::holder::make_way;
use gfs2_fs::admin::{Reply, Request, socket};
use rustix::fs::{major, minor};

use crate::remount::Order;

fn system(step: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ControlError {
    let path = path.to_owned();
    move |source| ControlError::System { step, path, source }
}

/// The socket of the mount of this device.
pub fn path(device: &Path) -> Result<PathBuf, ControlError> {
    let number = std::fs::metadata(device).map_err(system("look at", device))?.rdev();
    Ok(socket(&format!("{}:{}", major(number), minor(number))))
}

fn required_role(order: &Order) -> Role {
    match order {
        Order::Remount { .. } => Role::Admin,
        Order::FileSystem(request) => match request {
            Request::Quotas => Role::View,
            Request::Limit(..) | Request::Warn(..) | Request::Freeze | Request::Thaw => Role::Operate,
            Request::Used(..) | Request::Grow { .. } | Request::AddJournal { .. } | Request::Upgrade => {
                Role::Admin
            }
        },
    }
}

/// Takes requests about one mount.
pub struct Admin {
    server: Server,
    path: PathBuf,
}

impl Admin {
    /// For the mount of this device, on the socket that a predecessor has left. Who cannot be asked is still of use.
    pub fn open(device: &Path, left: Option<OwnedFd>) -> Option<Self> {
        Self::try_open(device, left)
            .inspect_err(|why| tracing::warn!(%why, "no quota, freeze or upgrade"))
            .ok()
    }

    fn try_open(device: &Path, left: Option<OwnedFd>) -> Result<Self, ControlError> {
        let path = path(device)?;
        let folder = path.parent().expect("it is in a folder of its own");
        control::create_socket_directory(folder).map_err(system("make", folder))?;
        Ok(Self { server: left.map_or_else(|| Server::bind(&path), Server::inherit)?, path })
    }

    /// The socket, for a successor.
    pub fn listener(&self) -> BorrowedFd<'_> {
        self.server.as_fd()
    }

    /// What ends `serve`.
    pub fn stopper(&self) -> Stopper {
        self.server.stopper()
    }

    /// Answers until it is stopped.
    pub fn serve(&self, answer: impl Fn(Order) -> Reply + Sync) {
        let served = self.server.serve_with_roles(required_role, |_, order: Order| {
            let is_upgrade = matches!(order, Order::FileSystem(Request::Upgrade));
            let reply = answer(order);
            observe::refresh();
            if is_upgrade && matches!(reply, Reply::Done) {
                make_way();
            }
            reply
        });
        if let Err(why) = served {
            tracing::warn!(%why, "no more quota, freeze or upgrade");
        }
    }
}

impl Drop for Admin {
    fn drop(&mut self) {
        // Nobody listens there; the next mount would replace it.
        let _ = std::fs::remove_file(&self.path);
    }
}
