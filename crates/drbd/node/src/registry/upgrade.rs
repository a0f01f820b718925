//! Prepares the worker to exit for an upgrade.

use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

use drbd_api::status::DeviceStatus;
use drbd_format::names::Role;
use parking_lot::MutexGuard;

use super::{Registry, ResourceConfig, ResourceEntry, code, refused};
use crate::resource_thread::{Outcome, ThreadCommand, ThreadHandle};
use crate::restart::{Obstacle, Policy};

/// How long a resource's requests get to finish. The next worker gets the others again, as after a crash.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// How long the worker tries to leave a peer in order. After that its exit is like a crash.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The pause after a refusal, which usually means that the peer is changing its state too.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Registry {
    /// Refuses if an upgrade would now cost applications more than a pause.
    pub(super) fn check_upgrade(&self) -> Outcome {
        for status in self.status() {
            let policy = self.find_resource(&status.name)?.config.lock().record.policy();
            // Its requests would not finish, and the next worker would not know of a `suspend-io`.
            let is_suspended =
                |device: &DeviceStatus| device.role == Role::Primary && device.flags.io_suspended;
            let suspended = status.devices.iter().any(is_suspended).then_some(Obstacle::Suspended);
            if let Some(obstacle) = policy.obstacle(&status).or(suspended) {
                return Err(refused(code::RESOURCE_IN_USE, format_args!("{} {obstacle}", status.name)));
            }
        }
        Ok(Vec::new())
    }

    /// Stops accepting application I/O, waits for requests in flight, and leaves the peers, so that a new worker can
    /// take over the frontends. The hand-over records keep the roles and connections that it must restore.
    pub(super) fn upgrade(&self) -> Outcome {
        let entries: Vec<ResourceEntry> = self.resources.lock().values().cloned().collect();
        // A command that has begun may need I/O, so it must end before any resource is drained.
        let mut locked: Vec<(&ResourceEntry, MutexGuard<'_, ResourceConfig>)> =
            entries.iter().map(|entry| (entry, entry.config.lock())).collect();
        // A stacked resource writes its metadata to the resource below it.
        locked.sort_by_key(|(_, config)| !config.record.is_stacked());
        for (entry, config) in &locked {
            entry.thread.drain(DRAIN_TIMEOUT);
            entry.recovery.begin(config.record.primaries.clone());
            leave_peer(&entry.thread, config.record.policy());
        }
        Ok(Vec::new())
    }
}

fn leave_peer(thread: &ThreadHandle, policy: Policy) {
    let deadline = Instant::now() + LEAVE_TIMEOUT;
    while let Some(command) =
        thread.request(ThreadCommand::Status).and_then(|status| policy.next_before_exit(&status))
        && let Some(left) = deadline.checked_duration_since(Instant::now())
    {
        let (reply, response) = channel::<Outcome>();
        thread.send(ThreadCommand::Admin { command, disk: None, reply });
        if !matches!(response.recv_timeout(left), Ok(Ok(_))) {
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
}
