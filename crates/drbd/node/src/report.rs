//! Translates the state of DRBD volumes into the subjects that `lockstep status` shows.

use std::collections::BTreeSet;

use drbd_api::status::{DeviceStatus, ResourceStatus};
use drbd_format::meta::UUID_JUST_CREATED;
use drbd_format::names::{ConnectionState as C, DiskState as D, Role};
use observe::text::bytes;
use observe::{Kind, Progress, Subject, condition, metric};

/// Builds and publishes the status of one resource's volumes.
#[derive(Default)]
pub struct Reporter {
    /// Minors whose last handshake detected a split brain. DRBD's own state shows only `StandAlone`.
    pub split_brains: BTreeSet<u32>,
    /// Why TLS has last failed, since the resource was last connected or StandAlone.
    tls_failure: Option<String>,
}

/// Whether a volume has a split brain.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Split {
    No,
    /// The volume has continued alone, and another one's split brain has ended the handshake, possibly before this
    /// one was compared. `--discard-my-data` applies to both.
    Possible,
    Found,
}

impl Reporter {
    /// Records a TLS failure. Only the first of a series is logged.
    pub fn tls_failed(&mut self, why: &tls::Error) {
        if self.tls_failure.replace(why.to_string()).is_none() {
            tracing::error!(%why, "TLS with the DRBD peer failed; check `tls yes` and `lockstep tls status` on both nodes");
        }
    }

    /// Like [`Self::subjects`], with the state of the link's encryption.
    pub fn report(&mut self, resource: &ResourceStatus, is_encrypted: bool) -> Vec<Subject> {
        let mut subjects = self.subjects(resource);
        let Some(peer) = resource.addresses.map(|(_, peer)| peer.ip().to_string()) else { return subjects };
        for subject in &mut subjects {
            if resource.connection.is_connected() {
                tls::node::set_link(subject, &peer, is_encrypted);
            }
            self.tls_failure.iter().for_each(|why| subject.raise_for(&condition::TLS_FAILED, &peer, why));
        }
        subjects
    }

    /// Describes each volume of the resource as one entry (subject) of `lockstep status`.
    fn subjects(&mut self, resource: &ResourceStatus) -> Vec<Subject> {
        if resource.connection.is_connected() || resource.connection == C::StandAlone {
            self.tls_failure = None;
        }
        let devices = &resource.devices;
        // A split brain that an attach has found leaves the nodes connected, and one of them Diskless.
        let is_apart =
            |d: &DeviceStatus| !d.connection.is_connected() || d.disk.min(d.peer_disk) < D::Inconsistent;
        self.split_brains.retain(|minor| devices.iter().any(|d| d.minor == *minor && is_apart(d)));
        let split_of = |device: &DeviceStatus| {
            let has_own_generation = !device.connection.is_connected() && device.uuids[1] != 0;
            if self.split_brains.contains(&device.minor) {
                Split::Found
            } else if has_own_generation && !self.split_brains.is_empty() {
                Split::Possible
            } else {
                Split::No
            }
        };
        devices.iter().map(|device| describe(resource, device, split_of(device))).collect()
    }

    /// Publishes the current status, which emits an event for each change.
    pub fn publish(&mut self, resource: &ResourceStatus) {
        publish(&resource.name, self.subjects(resource));
    }
}

/// Publishes a resource's volumes to `lockstep status`, and withdraws the entries of volumes that the
/// resource no longer has.
pub fn publish(resource: &str, volumes: Vec<Subject>) {
    observe::withdraw(|old| {
        old.properties["resource"] == resource && volumes.iter().all(|new| new.name != old.name)
    });
    volumes.into_iter().for_each(observe::publish);
}

fn describe(resource: &ResourceStatus, device: &DeviceStatus, split: Split) -> Subject {
    let is_split = split != Split::No;
    let DeviceStatus { volume, minor, connection, role, peer_role, disk, peer_disk, .. } = *device;
    let state = format!("{connection}, {role}/{peer_role}, {disk}/{peer_disk}");
    let mut subject = Subject::new(Kind::Mirror, format!("{}/{volume}", resource.name), state);
    subject.set("resource", &resource.name);
    subject.set("device", format!("/dev/drbd{minor}"));
    subject.set("connection", connection);
    subject.set("role", role);
    subject.set("peer_role", peer_role);
    subject.set("disk", disk);
    subject.set("peer_disk", peer_disk);
    if let Some((own, peer)) = resource.addresses {
        subject.set("address", own);
        subject.set("peer_address", peer);
    }
    if is_split && connection.is_connected() {
        let reason = "both disks have changes of their own, so one was not attached; first disconnect the Diskless \
                      node and attach its disk";
        subject.raise(&condition::MIRROR_SPLIT_BRAIN, reason);
    } else if is_split {
        let changed = bytes(device.counters.out_of_sync_kib << 10);
        let reason = if split == Split::Found {
            format!("both nodes were Primary while disconnected; {changed} changed here")
        } else {
            format!(
                "another volume has a split brain; {changed} changed here, which discarding gives up if the peer \
                 was Primary too, even without a write"
            )
        };
        subject.raise(&condition::MIRROR_SPLIT_BRAIN, reason);
    } else {
        check_replication(&mut subject, resource, device);
    }
    check_differences(&mut subject, device);
    if !is_split || !connection.is_connected() {
        check_disks(&mut subject, device);
    }
    check_sectors(&mut subject, device);
    check_suspension(&mut subject, device);
    subject.progress = device.sync.map(|sync| Progress {
        activity: if connection.is_syncing() { "resync" } else { "verify" }.to_owned(),
        ratio: sync.total_kib.saturating_sub(sync.left_kib) as f64 / sync.total_kib.max(1) as f64,
        bytes_per_second: (!is_paused(device)).then_some(sync.speed_kib_per_s << 10),
        seconds_left: (sync.speed_kib_per_s > 0 && !is_paused(device)).then_some(sync.finish_s),
    });
    measure(&mut subject, device);
    subject
}

fn is_paused(device: &DeviceStatus) -> bool {
    matches!(device.connection, C::PausedSyncS | C::PausedSyncT | C::Ahead | C::Behind)
        || device.sync.is_some_and(|sync| sync.is_stalled)
}

/// Whether the device is connected, with no resync running or pending.
fn is_established(device: &DeviceStatus) -> bool {
    matches!(device.connection, C::Connected | C::VerifyS | C::VerifyT)
}

fn check_replication(subject: &mut Subject, resource: &ResourceStatus, device: &DeviceStatus) {
    let flags = device.flags;
    let out_of_sync_kib = device.counters.out_of_sync_kib;
    let peer = resource.addresses.map_or_else(|| "the peer".to_owned(), |(_, peer)| peer.to_string());
    let (code, reason) = match device.connection {
        C::StandAlone | C::Disconnecting => {
            (&condition::MIRROR_STANDALONE, "not trying to connect".to_owned())
        }
        state if !state.is_connected() => {
            (&condition::MIRROR_DISCONNECTED, format!("no connection to {peer}"))
        }
        _ if is_established(device) => {
            if out_of_sync_kib == 0 || device.disk.min(device.peer_disk) < D::UpToDate {
                return;
            }
            (&condition::MIRROR_OUT_OF_SYNC, "the copies differ".to_owned())
        }
        // `check_sectors` reports why such a resync does not end.
        _ if device.awaits_unreadable && !device.unreadable.is_empty() => return,
        state if is_paused(device) => {
            let reason = match state {
                C::Ahead | C::Behind => "the link is congested",
                _ if flags.resync_paused_by_user => "paused on this node",
                _ if flags.resync_after => "waiting for the resync of another resource",
                _ if flags.resync_paused_by_peer => "paused by the peer",
                _ => "stalled",
            };
            (&condition::MIRROR_SYNC_PAUSED, reason.to_owned())
        }
        C::StartingSyncS | C::WFBitMapS | C::SyncSource => {
            (&condition::MIRROR_SYNCING, format!("copying to {peer}"))
        }
        _ => (&condition::MIRROR_SYNCING, format!("copying from {peer}")),
    };
    subject.raise(code, format!("{reason}; {} out of sync", bytes(out_of_sync_kib << 10)));
}

fn check_disks(subject: &mut Subject, device: &DeviceStatus) {
    let DeviceStatus { disk, peer_disk, connection, role, .. } = *device;
    let reason = format!("this node's disk is {disk}, the peer's is {peer_disk}");
    // Every `drbdadm up` and `down` passes through this state, so it must not raise a critical alert.
    let is_unused = disk < D::Inconsistent && role != Role::Primary && !connection.is_connected();
    // Only a new mirror may be told to force a disk.
    let has_source = device.uuids[0] & !1 != UUID_JUST_CREATED || peer_disk < D::Inconsistent;
    if disk == D::Inconsistent && peer_disk < D::UpToDate && has_source {
        subject.raise(&condition::MIRROR_INCOMPLETE, reason);
    } else if disk.max(peer_disk) < D::UpToDate && !is_unused {
        subject.raise(&condition::MIRROR_NO_DATA, reason);
    } else if is_unused || is_established(device) && disk.min(peer_disk) < D::UpToDate {
        subject.raise(&condition::MIRROR_DISK_DEGRADED, reason);
        if device.has_differences {
            let action = "Before `drbdadm adjust`, save the blocks that differ from both backing devices: the resync \
                          overwrites those of the disk that is not UpToDate.";
            advise(subject, &condition::MIRROR_DISK_DEGRADED, action);
        }
    }
}

/// Replaces the general advice of a condition that has been raised.
fn advise(subject: &mut Subject, code: &condition::Code, action: &str) {
    for raised in subject.conditions.iter_mut().filter(|raised| raised.code == code.code) {
        action.clone_into(&mut raised.action);
    }
}

/// Keeps the findings of a verify visible while a disk or the connection is missing.
fn check_differences(subject: &mut Subject, device: &DeviceStatus) {
    let is_apart = is_established(device) && device.disk.min(device.peer_disk) < D::UpToDate;
    if device.has_differences && (is_apart || !device.connection.is_connected()) {
        let reason = "a verify has found blocks that differ, and either disk may have the only sound copy";
        subject.raise(&condition::MIRROR_OUT_OF_SYNC, reason);
        let action = "Before the nodes connect, save the blocks that differ from both backing devices: the node that \
                      was Primary last overwrites the other's.";
        advise(subject, &condition::MIRROR_STANDALONE, action);
        advise(subject, &condition::MIRROR_DISCONNECTED, action);
        let action = "Save the blocks from both disks, as \"The copies differ\" in failures-drbd.md describes. Change no \
                      roles until the nodes are connected and both have a disk.";
        advise(subject, &condition::MIRROR_OUT_OF_SYNC, action);
    }
}

fn check_sectors(subject: &mut Subject, device: &DeviceStatus) {
    const NAMED_MAX: usize = 8;
    if device.unreadable.is_empty() {
        return;
    }
    let named = device.unreadable.iter().take(NAMED_MAX);
    let mut sectors =
        named.map(|range| format!("{}-{}", range.start, range.end() - 1)).collect::<Vec<_>>().join(", ");
    if device.unreadable.len() > NAMED_MAX {
        sectors += &format!(" and {} more ranges", device.unreadable.len() - NAMED_MAX);
    }
    let reason = if device.disk == D::UpToDate {
        format!("sectors {sectors} cannot be read on this node")
    } else {
        format!(
            "the peer could not read sectors {sectors}; {} out of sync in all",
            bytes(device.counters.out_of_sync_kib << 10)
        )
    };
    subject.raise(&condition::MIRROR_UNREADABLE, reason);
    if device.connection.is_connected() {
        let whose = if device.disk == D::UpToDate { "the peer's" } else { "this node's" };
        let action = format!(
            "Keep both disks, and overwrite nothing yet: {whose} backing device may still have the data. Copy it \
             from there, as \"An unreadable sector\" in failures-drbd.md describes."
        );
        advise(subject, &condition::MIRROR_UNREADABLE, &action);
    }
}

fn check_suspension(subject: &mut Subject, device: &DeviceStatus) {
    let reason = match device.flags {
        flags if flags.suspended_user => "`drbdadm suspend-io` was run",
        flags if flags.suspended_no_data => "no up-to-date disk is within reach",
        flags if flags.suspended_fencing => "the peer is lost and not fenced yet",
        flags if flags.io_suspended => "the cluster does not permit this node to write",
        _ => return,
    };
    subject.raise(&condition::MIRROR_SUSPENDED, reason);
}

fn measure(subject: &mut Subject, device: &DeviceStatus) {
    let counters = &device.counters;
    subject.measure(&metric::MIRROR_CONNECTED, device.connection.is_connected());
    subject.measure(&metric::MIRROR_PRIMARY, device.role == Role::Primary);
    subject.measure(&metric::MIRROR_UP_TO_DATE, device.disk == D::UpToDate);
    subject.measure(&metric::MIRROR_SIZE_BYTES, device.size_sectors << 9);
    subject.measure(&metric::MIRROR_OUT_OF_SYNC_BYTES, counters.out_of_sync_kib << 10);
    subject.measure(&metric::MIRROR_READ_BYTES, counters.disk_read_kib << 10);
    subject.measure(&metric::MIRROR_WRITTEN_BYTES, counters.disk_written_kib << 10);
    subject.measure(&metric::MIRROR_SENT_BYTES, counters.sent_kib << 10);
    subject.measure(&metric::MIRROR_RECEIVED_BYTES, counters.received_kib << 10);
    subject.measure(&metric::MIRROR_ACTIVITY_LOG_WRITES, counters.al_writes);
    subject.measure(&metric::MIRROR_PENDING_REQUESTS, counters.pending);
}

#[cfg(test)]
mod tests {
    use observe::Condition;
    use units::SectorRange;

    use super::*;

    /// Returns a resource with an UpToDate volume for each connection state and state of the peer's disk.
    fn resource(states: &[(C, D)]) -> ResourceStatus {
        let mut engine = drbd_engine::Resource::new("r0", Box::new(|bytes: &mut [u8]| bytes.fill(1)));
        assert!((0..states.len() as u16).all(|volume| engine.add_volume(volume, volume.into())));
        let mut status = engine.status();
        for (device, &(connection, peer_disk)) in status.devices.iter_mut().zip(states) {
            device.connection = connection;
            device.disk = D::UpToDate;
            device.peer_disk = peer_disk;
        }
        status
    }

    fn raised<'s>(subject: &'s Subject, code: &condition::Code) -> Option<&'s Condition> {
        subject.conditions.iter().find(|raised| raised.code == code.code)
    }

    #[test]
    fn differences_stay_visible_without_the_peers_disk() {
        let mut status = resource(&[(C::Connected, D::Diskless), (C::StandAlone, D::DUnknown)]);
        status.devices.iter_mut().for_each(|device| device.has_differences = true);
        let subjects = Reporter::default().subjects(&status);
        assert!(subjects.iter().all(|subject| raised(subject, &condition::MIRROR_OUT_OF_SYNC).is_some()));
        assert!(raised(&subjects[0], &condition::MIRROR_DISK_DEGRADED).unwrap().action.starts_with("Before"));
        assert!(raised(&subjects[1], &condition::MIRROR_STANDALONE).unwrap().action.starts_with("Before"));
        assert!(
            raised(&subjects[1], &condition::MIRROR_OUT_OF_SYNC).unwrap().action.contains("Change no roles")
        );
    }

    #[test]
    fn the_advice_for_an_unreadable_sector_names_the_targets_disk() {
        let mut status = resource(&[(C::SyncSource, D::Inconsistent), (C::SyncTarget, D::UpToDate)]);
        status.devices[1].disk = D::Inconsistent;
        status.devices.iter_mut().for_each(|device| device.unreadable = vec![SectorRange::new(8, 8)]);
        let subjects = Reporter::default().subjects(&status);
        for (subject, whose) in subjects.iter().zip(["the peer's backing", "this node's backing"]) {
            assert!(raised(subject, &condition::MIRROR_UNREADABLE).unwrap().action.contains(whose));
        }
    }

    #[test]
    fn a_split_brain_is_shown_for_every_volume_that_discarding_may_cost() {
        let mut status = resource(&[(C::StandAlone, D::DUnknown); 3]);
        status.devices[1].uuids[1] = 0x10;
        let mut reporter = Reporter { split_brains: [0].into(), ..Reporter::default() };
        let is_split = |subject: &Subject| raised(subject, &condition::MIRROR_SPLIT_BRAIN).is_some();
        assert_eq!(reporter.subjects(&status).iter().map(is_split).collect::<Vec<_>>(), [true, true, false]);
    }
}
