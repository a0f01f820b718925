//! The grace period in which a disconnected mount can reclaim its locks and unlinked open files (docs/gluster-mount.md).

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use gluster_brick::{Brick, Client, PendingReply};
use gluster_format::Gfid;
use gluster_format::write_delegation::GRACE;

use super::BrickService;

/// How long a restarted mount waits for the brick to finish the calls of its dead predecessor.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on disconnected clients whose locks and unlinked open files are kept at the same time for them
/// to reclaim. Each needs a thread. Further clients get no such grace period.
const PERIODS_MAX: usize = 256;
static PERIODS: AtomicUsize = AtomicUsize::new(0);

impl BrickService {
    /// Hands the `wanted` write delegations of a mount to its new connection, and returns those that still existed.
    pub(super) fn reclaim_writes(
        &self,
        brick: &Brick,
        client: &Client,
        mount: u64,
        wanted: &[Gfid],
    ) -> Vec<Gfid> {
        let begun: Instant = Instant::now();
        while !wanted.is_empty()
            && begun.elapsed() < PREDECESSOR_TIMEOUT
            && let Some(previous) = brick.writing_client(mount)
        {
            // After a partition, only the mount may know that the connection is dead.
            self.server
                .get()
                .and_then(Weak::upgrade)
                .and_then(|server| server.connection(previous.0))
                .inspect(|it| it.close());
            std::thread::sleep(Duration::from_millis(2));
        }
        let (reclaimed, unblocked): (Vec<Gfid>, Vec<PendingReply>) =
            brick.attach_mount(client, mount, wanted);
        self.send_unblocked(unblocked);
        reclaimed
    }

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
