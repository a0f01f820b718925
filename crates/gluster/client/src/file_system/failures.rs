//! Logs the operations that have failed for an application, which itself gets only an errno.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_sets::healer_client::HealerClient;

use super::FileSystem;
use crate::{Errno, Volume};

/// An operation that has returned an error.
#[derive(Clone, Debug)]
pub struct Failure {
    pub operation: &'static str,
    /// The operation's inode, or the directory of `name`.
    pub gfid: Gfid,
    pub name: Option<Vec<u8>>,
    pub errno: Errno,
}

impl FileSystem {
    /// Logs the failure with its path. That happens in a task, so that the application does not wait for a brick.
    pub fn log_failure(&self, failure: Failure) {
        let volume = Arc::clone(&self.volume);
        self.volume.transport().spawn(Box::pin(async move {
            let path = path_of(&volume, &failure).await;
            let Failure { operation, errno, .. } = failure;
            tracing::warn!(operation, path = %path.escape_ascii(), ?errno, "an application's request has failed");
        }));
    }
}

/// The client remembers the names of directories. A file's name has to come from a brick.
async fn path_of(volume: &Volume, failure: &Failure) -> Vec<u8> {
    let cached = volume.path(failure.gfid, failure.name.as_deref());
    if cached.starts_with(b"/") {
        return cached;
    }
    for brick in volume.bricks_with(failure.gfid) {
        let mut path = HealerClient::new(volume.transport(), brick).path(failure.gfid).await;
        if path.starts_with(b"/") {
            path.extend(failure.name.iter().flat_map(|name| [b"/", &name[..]].concat()));
            return path;
        }
    }
    cached
}
