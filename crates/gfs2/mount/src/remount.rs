//! `mount -o remount`, in the helper and in the daemon. To become read-only, the kernel first excludes
//! writers; the daemon then marks the journal clean and stops writing.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use control::Client;
use front::holder::Holder;
use fuse::MountFlags;
use gfs2_fs::admin::{self, Reply};
use serde::{Deserialize, Serialize};

use crate::admin::path;
use crate::handler::Handler;
use crate::options::Request;

/// The name under which the supervisor stores remounted options for the next worker.
pub const CHANGED: &str = "changed options";

/// The timeout for connecting only. The remount itself may take longer, because it flushes the journal.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A request on the daemon's control socket.
#[derive(Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Order {
    /// Changes the options of the mount.
    Remount {
        /// The comma-separated options, as given to `-o`.
        remount: String,
    },
    /// A request that the file system itself executes.
    FileSystem(admin::Request),
}

/// Applies a remount in the kernel and in the daemon. The kernel goes first for read-only, and last
/// otherwise.
pub fn remount(request: &Request) -> Result<(), String> {
    let kernel = || fuse::remount(&request.directory, request.flags).map_err(|why| why.to_string());
    let daemon = || {
        let socket = path(&request.device).map_err(|why| why.to_string())?;
        let mut client = Client::connect(&socket, CONNECT_TIMEOUT).map_err(|why| why.to_string())?;
        match client.call(&Order::Remount { remount: request.words.clone() }) {
            Ok(Reply::Refused(why)) => Err(why),
            Ok(_) => Ok(()),
            Err(why) => Err(why.to_string()),
        }
    };
    if request.flags.contains(MountFlags::RDONLY) {
        kernel().and_then(|()| daemon())
    } else {
        daemon().and_then(|()| kernel())
    }
}

/// Executes control requests in the daemon, and keeps the mount's options up to date.
pub struct Remounts<'a> {
    /// The mount's current options.
    pub request: &'a Mutex<Request>,
    /// The connection to the supervisor, which stores changed options for the next worker.
    pub holder: Mutex<Option<Holder>>,
}

impl Remounts<'_> {
    /// Executes a control request. Failures are returned as `Reply::Refused`.
    pub fn answer(&self, handler: &Handler, order: Order) -> Reply {
        match order {
            Order::FileSystem(admin::Request::Upgrade) if self.request().over_io_uring => {
                Reply::Refused("an io_uring mount cannot be upgraded in place; unmount it first".to_owned())
            }
            Order::FileSystem(request) => handler.fs.administer(request),
            Order::Remount { remount } => {
                self.change(handler, &remount).map_or_else(Reply::Refused, |()| Reply::Done)
            }
        }
    }

    fn request(&self) -> MutexGuard<'_, Request> {
        self.request.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, handler: &Handler, options: &str) -> Result<(), String> {
        let mut request = self.request();
        let wanted = request.remounted(options).map_err(|why| why.to_string())?;
        let is_read_only = wanted.options.read_only;
        if is_read_only {
            // The kernel has verified that no unlinked inode is open.
            handler.nameless.free_all(&handler.fs);
        }
        handler.fs.set_read_only(is_read_only).map_err(|why| why.to_string())?;
        handler.fs.set_quota_mode(wanted.options.quota).map_err(|why| why.to_string())?;
        handler.fs.set_discards(wanted.options.discard);
        handler.room.set_limits(wanted.options.quota.is_enforced());
        handler.set_flags(wanted.flags);
        let mut holder = self.holder.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = holder.as_mut().map(|holder| holder.store(CHANGED, wanted.changeable().as_bytes(), &[]));
        *request = wanted;
        kept.unwrap_or(Ok(())).map_err(|why| why.to_string())
    }
}
