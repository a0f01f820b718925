//! The grace period in which a disconnected mount can reclaim its locks and unlinked open files (docs/gluster-mount.md).

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gluster_brick::{Brick, Client};

use super::BrickService;

/// How long a brick keeps a disconnected mount's locks and unlinked open files. It is long enough for a
/// restarted mount daemon that first waits 10 s for a dead server.
const GRACE: Duration = Duration::from_secs(15);

/// The limit on disconnected clients whose locks and unlinked open files are kept at the same time for them
/// to reclaim. Each needs a thread. Further clients get no such grace period.
const PERIODS_MAX: usize = 256;
static PERIODS: AtomicUsize = AtomicUsize::new(0);

impl BrickService {
    /// Keeps a disconnected client's locks and unlinked open files for a grace period, so that it can reclaim
    /// them after reconnecting. Call this before `Brick::release_client`.
    pub(super) fn begin_grace(&self, brick: &Arc<Brick>, client: &Client) {
        if PERIODS.load(Relaxed) >= PERIODS_MAX {
            return;
        }
        let Some(placeholder) = brick.keep_for_reclaim(client).map(Arc::new) else { return };
        let (brick, server) = (Arc::downgrade(brick), self.server.get().cloned());
        PERIODS.fetch_add(1, Relaxed);
        let end = move || {
            if let Some((brick, server)) = brick.upgrade().zip(server.as_ref().and_then(Weak::upgrade)) {
                server.service.send_unblocked(brick.release_client(&placeholder));
            }
            PERIODS.fetch_sub(1, Relaxed);
        };
        let end_now = end.clone();
        let wait = move || {
            std::thread::sleep(GRACE);
            end();
        };
        if std::thread::Builder::new().name("grace".to_owned()).spawn(wait).is_err() {
            end_now();
        }
    }
}
