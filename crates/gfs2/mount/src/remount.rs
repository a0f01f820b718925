//! `mount -o remount`: what is mounted gets other options. To become read-only, the kernel keeps writers out; the daemon leaves a disk on which nothing
//! is to be replayed, and writes no more.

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

/// Under what the holder keeps options that were given later.
pub const CHANGED: &str = "changed options";

/// For the greeting; the daemon may have much to write.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// What the daemon takes over its control socket.
#[derive(Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Order {
    /// Other options from now on, as mount(8) has them.
    Remount {
        /// After `-o`.
        remount: String,
    },
    /// The file system's own part.
    FileSystem(admin::Request),
}

/// What `mount.gfs2` does where the file system is mounted already.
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

/// The daemon's side.
pub struct Remounts<'a> {
    /// As it is mounted now.
    pub request: &'a Mutex<Request>,
    /// Tells a successor.
    pub holder: Mutex<Option<Holder>>,
}

impl Remounts<'_> {
    /// Carries out an order.
    pub fn answer(&self, handler: &Handler, order: Order) -> Reply {
        match order {
            Order::FileSystem(admin::Request::Upgrade) if self.request().over_io_uring => {
                Reply::Refused("mounted with io_uring, it ends with its daemon: unmount it first".to_owned())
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
            // The kernel has seen to it that nobody has any of them open.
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
