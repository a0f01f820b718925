//! The grace period in which a disconnected mount can reclaim its locks and open files (docs/dev/gluster-mount.md).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use gluster_brick::{Brick, Client};
use gluster_format::lease::RECALL_TIMEOUT;
use gluster_format::write_delegation::GRACE_MIN;
use gluster_format::{Gfid, ping_timeout};
use gluster_rpc::Connection;

use super::{BrickService, Session};

/// How long a restarted mount waits for the brick to finish the calls of its dead predecessor.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on disconnected clients whose locks are kept at the same time for them
/// to reclaim. Each needs a thread. Further clients get no such grace period.
const PERIODS_MAX: usize = 256;
static PERIODS: AtomicUsize = AtomicUsize::new(0);

/// A mount's `network.ping-timeout` in seconds, or 0 if it is unknown.
#[derive(Default)]
pub(super) struct PingTimeout(AtomicU64);

impl PingTimeout {
    /// How long the mount's locks outlast its connection. In total they last for the ping timeout, and at least as long
    /// as on upstream's bricks.
    fn grace(&self, has_timed_out: bool) -> Duration {
        let timeout = ping_timeout::retention(self.0.load(Relaxed));
        GRACE_MIN.max(if has_timed_out { ping_timeout::DEFAULT.saturating_sub(timeout) } else { timeout })
    }
}

/// Applies a mount's `network.ping-timeout` to its connection and its leases.
pub(super) fn set_ping_timeout(connection: &Connection<Session>, brick: &Brick, seconds: u64) {
    let session = connection.session();
    let timeout = ping_timeout::retention(seconds);
    session.ping_timeout.0.store(seconds, Relaxed);
    brick.set_ping_timeout(&session.client, timeout);
    // Leases end with the connection, and must outlast the client's trust in them. A Unix socket cannot be silent.
    let _ = connection.set_timeout(RECALL_TIMEOUT.max(timeout + ping_timeout::RESUME_MARGIN));
}

impl BrickService {
    /// Hands the `wanted` write delegations of a mount to its new connection, and returns those that still existed.
    pub(super) fn reclaim_writes(
        &self,
        brick: &Brick,
        client: &Client,
        mount: u64,
        wanted: &[Gfid],
    ) -> Vec<Gfid> {
        let begun = Instant::now();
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
        let (reclaimed, unblocked) = brick.attach_mount(client, mount, wanted);
        self.send_unblocked(unblocked);
        reclaimed
    }

    /// Keeps a disconnected client's locks and open files for a grace period, so that it can reclaim
    /// them after reconnecting. Call this before `Brick::release_client`.
    pub(super) fn begin_grace(&self, brick: &Arc<Brick>, connection: &Connection<Session>) {
        let Session { client, ping_timeout, .. } = connection.session();
        let grace = ping_timeout.grace(connection.has_timed_out());
        brick.reserve_open_files(client, grace);
        if PERIODS.load(Relaxed) >= PERIODS_MAX {
            return;
        }
        let Some(placeholder) = brick.keep_for_reclaim(client).map(Arc::new) else { return };
        let brick = Arc::downgrade(brick);
        let server = self.server.get().cloned();
        PERIODS.fetch_add(1, Relaxed);
        let end = move || {
            if let Some((brick, server)) = brick.upgrade().zip(server.as_ref().and_then(Weak::upgrade)) {
                server.service.send_unblocked(brick.release_client(&placeholder));
            }
            PERIODS.fetch_sub(1, Relaxed);
        };
        let end_now = end.clone();
        let wait = move || {
            std::thread::sleep(grace);
            end();
        };
        if std::thread::Builder::new().name("grace".to_owned()).spawn(wait).is_err() {
            end_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_last_for_the_ping_timeout_and_as_long_as_on_upstreams_bricks() {
        for (seconds, has_timed_out, grace) in [
            (42, false, 42),
            (42, true, 15),
            (100, false, 100),
            (3, false, 15),
            (3, true, 39),
            (0, false, 42),
        ] {
            assert_eq!(PingTimeout(seconds.into()).grace(has_timed_out).as_secs(), grace, "{seconds}");
        }
    }
}
