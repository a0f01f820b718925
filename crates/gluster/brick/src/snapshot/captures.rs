//! The brick's one capture, and the calls with which changes announce themselves to it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use gluster_format::fop::{Effect, Request};
use parking_lot::{Mutex, RwLock};
use rustix::io::Errno;
use uuid::Uuid;

use super::capture::Capture;
use super::image::Image;
use super::{SnapshotError, walk};
use crate::disk::Fd;
use crate::store::Store;

#[derive(Debug)]
pub struct Captures {
    store: Arc<Store>,
    /// Spares requests the lock while no snapshot is taken.
    is_active: AtomicBool,
    /// A request holds this shared while it adds to the image.
    current: RwLock<Option<Arc<Capture>>>,
    /// The id of the latest capture, and its outcome once it has ended.
    latest: Mutex<(Uuid, Option<Result<(), SnapshotError>>)>,
}

impl Captures {
    pub fn new(store: &Arc<Store>) -> Self {
        Self {
            store: Arc::clone(store),
            is_active: false.into(),
            current: RwLock::default(),
            latest: Mutex::default(),
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_active.load(SeqCst)
    }

    /// No change may be running. [`Self::copy`] must follow.
    pub fn begin(&self, id: Uuid, target: Fd) -> Result<(), SnapshotError> {
        let mut current = self.current.write();
        if current.is_some() {
            return Err(SnapshotError::Busy);
        }
        *current = Some(Arc::new(Capture::new(id, Image::new(target, &self.store.tree().root.fd)?)));
        *self.latest.lock() = (id, None);
        self.is_active.store(true, SeqCst);
        Ok(())
    }

    /// Completes the copy. [`Self::outcome`] then has the result.
    pub fn copy(&self, pace: &mut dyn FnMut() -> ControlFlow<()>) {
        let Some(capture) = self.current.read().clone() else { return };
        let walked = walk::copy_names(&capture, &self.store.tree().root.fd, pace);
        let mut current = self.current.write();
        *current = None;
        self.is_active.store(false, SeqCst);
        drop(current);
        let finish = |()| Ok(capture.image.finish(capture.take_touched_inodes().into_iter())?);
        let outcome = walked.and(capture.check()).and_then(finish);
        let mut latest = self.latest.lock();
        if latest.0 == capture.id {
            latest.1 = Some(outcome);
        }
    }

    /// `None` while the copy is being made.
    pub fn outcome(&self, id: Uuid) -> Option<Result<(), SnapshotError>> {
        let latest = self.latest.lock();
        if latest.0 == id { latest.1.clone() } else { Some(Err(SnapshotError::Cancelled)) }
    }

    pub fn cancel(&self, id: Uuid) {
        self.announce(|capture| if capture.id == id { Err(SnapshotError::Cancelled) } else { Ok(()) });
    }

    /// A failure ends the snapshot, and never the request.
    fn announce(&self, change: impl FnOnce(&Capture) -> Result<(), SnapshotError>) {
        if self.is_active()
            && let Some(capture) = self.current.read().as_ref().filter(|capture| capture.check().is_ok())
            && let Err(error) = change(capture)
        {
            capture.fail(error);
        }
    }

    pub fn before_request(&self, request: &Request<'_>) {
        self.announce(|capture| {
            let Some(reach) = request.footprint().filter(|it| it.effect == Effect::Changes) else {
                return Ok(());
            };
            // A name comes first, because it also reaches a file that has lost its handle.
            for (parent, name) in reach.names() {
                match self.store.parent(&parent, name) {
                    Ok(directory) => capture.before_name_change(&directory.fd, name)?,
                    // The request fails in the same way.
                    Err(Errno::STALE | Errno::INVAL | Errno::PERM | Errno::NOTDIR) => {}
                    Err(errno) => return Err(errno.into()),
                }
            }
            reach.inodes().try_for_each(|gfid| capture.before_inode_change(&self.store, &gfid))
        });
    }

    /// For a name that the request does not mention.
    pub fn before_name_change(&self, directory: &Fd, name: &[u8]) {
        self.announce(|capture| capture.before_name_change(directory, name));
    }
}
