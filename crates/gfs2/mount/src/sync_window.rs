//! Bounds what a power cut can take after sync(2) or syncfs(2), on kernels that do not pass them on to the daemon.
//!
//! There the daemon commits several times a second. It also bypasses the device's page cache, whose backlog could
//! make a commit take many seconds.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use block::FileDevice;
use gfs2_fs::FileSystem;

/// The first Linux that sends SYNCFS for a `fuseblk` mount.
const SYNCFS_KERNEL: (u32, u32) = (6, 18);

const COMMIT_INTERVAL: Duration = Duration::from_millis(250);

/// Whether sync(2) and syncfs(2) return without the daemon's knowledge.
pub fn is_needed() -> bool {
    !sends_syncfs(&rustix::system::uname().release().to_string_lossy())
}

fn sends_syncfs(release: &str) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|number| number.parse().ok());
    numbers.next().zip(numbers.next()).is_some_and(|version| version >= SYNCFS_KERNEL)
}

/// Whether a single-node mount can do without the page cache. Writes to two blocks of one sector would collide.
pub fn allows_direct_io(device: &FileDevice) -> bool {
    let topology = device.topology().ok().flatten();
    topology.is_some_and(|topology| gfs2_fs::check_sector_size(device, topology.logical_sector_bytes).is_ok())
}

/// Commits all changes at short intervals until `is_ended` disconnects. Unlike the other periodic tasks, it waits for no
/// glock.
pub fn commit_often(fs: &FileSystem, is_ended: &Receiver<()>) {
    let mut begun = Instant::now();
    while is_ended.recv_timeout(COMMIT_INTERVAL.saturating_sub(begun.elapsed()))
        == Err(RecvTimeoutError::Timeout)
    {
        begun = Instant::now();
        // A failure is a withdraw, which is logged where it occurs.
        let _ = fs.journal().flush_if_due(true);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_known_recent_kernel_is_trusted() {
        for release in ["6.18.0-rc1", "6.19", "7.3.8+deb13-amd64"] {
            assert!(super::sends_syncfs(release), "{release}");
        }
        for release in ["5.14.0-503.el9.x86_64", "6.2.0", "6.17.13", "7", ""] {
            assert!(!super::sends_syncfs(release), "{release}");
        }
    }
}
