//! Makes a new mount wait for servers that are still starting, as after a power failure of the whole pool.

use std::path::Path;
use std::time::{Duration, Instant};

use gluster_client::FileSystem;
use gluster_connections::connections::BrickConnections;
use gluster_connections::error::DaemonError;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use signal_hook::consts::SIGUSR1;
use signal_hook::iterator::Signals;
use supervisor::mount::{WAITING_PREFIX, notify_helper};
use supervisor::systemd;

use crate::options::MountRequest;

/// The default `connect-timeout` of a mount that is made at boot. With a last attempt it stays below the 90 s after
/// which systemd kills the helper, whose message would then be lost.
const BOOT_TIMEOUT: Duration = Duration::from_secs(75);

/// How long a volume that could be mounted waits for its other subvolumes.
const SUBVOLUME_TIMEOUT: Duration = Duration::from_secs(20);

const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) const FOR_VOLFILE: &str = "for a volfile server";
pub(super) const FOR_BRICKS: &str = "for a quorum of bricks";

/// The time that a mount may still spend waiting.
pub(super) struct StartupWait<'a> {
    begun: Instant,
    limit: Duration,
    signals: &'a mut Signals,
    announced: Option<&'static str>,
}

impl<'a> StartupWait<'a> {
    /// A successor never waits, because applications are blocked until it serves.
    pub fn new(request: &MountRequest, is_successor: bool, signals: &'a mut Signals) -> Self {
        let limit = match request.connect_timeout {
            _ if is_successor => Duration::ZERO,
            Some(limit) => limit,
            None if is_made_at_boot(request) => BOOT_TIMEOUT,
            None => Duration::ZERO,
        };
        Self { begun: Instant::now(), limit, signals, announced: None }
    }

    fn is_over(&self) -> bool {
        self.begun.elapsed() >= self.limit
    }

    /// Pauses before another attempt. Once the time is over, fails with `cause`, the error of the last one.
    pub fn retry_after(&mut self, what: &'static str, cause: DaemonError) -> Result<(), DaemonError> {
        if self.limit.is_zero() {
            return Err(cause);
        }
        if self.is_over() {
            return Err(DaemonError::ConnectTimeout { limit: self.limit, cause: cause.into() });
        }
        self.pause(what, &cause.to_string())
    }

    /// Waits until every subvolume has its quorum, a brick refuses this client, or the time is over.
    pub fn await_subvolumes(
        &mut self,
        volume: &FileSystem,
        connections: &BrickConnections,
    ) -> Result<(), DaemonError> {
        let mut usable_since = None;
        while !self.is_over()
            && !volume.health().unavailable_subvolumes().is_empty()
            && !connections.is_refused()
        {
            if volume.health().has_available_subvolume()
                && usable_since.get_or_insert_with(Instant::now).elapsed() >= SUBVOLUME_TIMEOUT
            {
                break;
            }
            self.pause(FOR_BRICKS, &connections.describe_disconnected())?;
        }
        Ok(())
    }

    fn pause(&mut self, what: &'static str, why: &str) -> Result<(), DaemonError> {
        if self.announced.replace(what) != Some(what) {
            let left_s = self.limit.saturating_sub(self.begun.elapsed()).as_secs_f64().ceil();
            let message = format!("up to {left_s} s {what} ({why})");
            tracing::info!("waiting {message}");
            notify_helper(&format!("{WAITING_PREFIX}{message}"));
        }
        std::thread::sleep(RETRY_PAUSE);
        // A volume must not appear after its mount command has been interrupted.
        if has_helper_exited() || self.signals.pending().any(|signal| signal != SIGUSR1) {
            return Err(DaemonError::Interrupted);
        }
        Ok(())
    }
}

/// Whether the pipe to the mount helper has lost its reader.
fn has_helper_exited() -> bool {
    let output = std::io::stdout();
    let mut pipe = [PollFd::new(&output, PollFlags::empty())];
    poll(&mut pipe, Some(&Timespec::default())).is_ok() && pipe[0].revents().contains(PollFlags::ERR)
}

/// Whether the system makes this mount by itself, so that no administrator is there to repeat it.
fn is_made_at_boot(request: &MountRequest) -> bool {
    let fstab = || String::from_utf8_lossy(&std::fs::read("/etc/fstab").unwrap_or_default()).into_owned();
    request.needs_network || systemd::runs_in_mount_unit() || is_listed(&fstab(), &request.directory)
}

fn is_listed(fstab: &str, directory: &Path) -> bool {
    fstab.lines().any(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [source, point, "glusterfs", ..] => {
            !source.starts_with('#') && Path::new(&point.replace("\\040", " ")) == directory
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_glusterfs_line_for_the_mount_point_counts() {
        let fstab =
            "#a:/v /old glusterfs defaults\n/dev/a /disk ext4 defaults\na:/v\t/my\\040volume/ glusterfs";
        let listed = ["/old", "/disk", "/my volume", "/my"].map(|path| is_listed(fstab, Path::new(path)));
        assert_eq!(listed, [false, false, true, false]);
    }
}
