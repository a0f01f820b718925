//! [`Devices`]: the volumes of a resource.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use drbd_format::names::{ConnectionState as C, Role};

use crate::admin::fencing::STONITH;
use crate::connection::Connection;
use crate::connection::transfer_log::SentWrite;
use crate::device::Device;
use crate::request::final_flush::FinalFlush;
use crate::state::{Primaries, State};
use crate::time::Instant;

/// Returns the highest of `least` and `roles`, in the order Unknown, Secondary, Primary.
fn highest(least: Role, roles: impl Iterator<Item = Role>) -> Role {
    let rank = |role: &Role| [Role::Unknown, Role::Secondary, Role::Primary].iter().position(|r| r == role);
    roles.chain([least]).max_by_key(rank).unwrap_or(least)
}

/// The devices of a resource by volume number, and the facts that follow from all of them together.
///
/// Invariant: a volume number from a packet, a command or the driver is checked where it enters the engine, and a
/// volume is not removed while work refers to it. The jobs therefore index, and a missing device is a panic. Only the
/// transfer log and a running handler outlive their volume.
#[derive(Debug, Default)]
pub(crate) struct Devices {
    by_volume: BTreeMap<u16, Device>,
}

impl Index<u16> for Devices {
    type Output = Device;

    #[track_caller]
    fn index(&self, volume: u16) -> &Device {
        self.by_volume.get(&volume).expect("work refers only to volumes that exist")
    }
}

impl IndexMut<u16> for Devices {
    #[track_caller]
    fn index_mut(&mut self, volume: u16) -> &mut Device {
        self.by_volume.get_mut(&volume).expect("work refers only to volumes that exist")
    }
}

impl Devices {
    pub fn insert(&mut self, device: Device) {
        self.by_volume.insert(device.volume(), device);
    }

    pub fn remove(&mut self, volume: u16) {
        self.by_volume.remove(&volume);
    }

    pub fn is_empty(&self) -> bool {
        self.by_volume.is_empty()
    }

    pub fn contains(&self, volume: u16) -> bool {
        self.by_volume.contains_key(&volume)
    }

    pub fn get(&self, volume: u16) -> Option<&Device> {
        self.by_volume.get(&volume)
    }

    pub fn get_mut(&mut self, volume: u16) -> Option<&mut Device> {
        self.by_volume.get_mut(&volume)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Device> {
        self.by_volume.values()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Device> {
        self.by_volume.values_mut()
    }

    pub fn volumes(&self) -> Vec<u16> {
        self.by_volume.keys().copied().collect()
    }

    pub fn state(&self, volume: u16) -> Option<State> {
        self.get(volume).map(Device::state)
    }

    /// Returns Primary if any local volume is Primary, and otherwise Secondary (`conn_highest_role`).
    pub fn role(&self) -> Role {
        highest(Role::Secondary, self.iter().map(|device| device.state().role))
    }

    /// Returns the highest role among the peer's volumes (`conn_highest_peer`).
    pub fn peer_role(&self) -> Role {
        highest(Role::Unknown, self.iter().map(|device| device.state().peer))
    }

    /// Returns the resource-wide facts that a state check needs to detect two Primaries.
    pub fn primaries(&self, connection: &Connection) -> Primaries {
        Primaries { two_allowed: connection.two_primaries(), peer_role: self.peer_role() }
    }

    /// Whether the connection or any volume is still in the initial state exchange (`WFReportParams`).
    pub fn is_exchanging_state(&self, connection: &Connection) -> bool {
        connection.is_exchanging_state() || self.iter().any(|d| d.state().conn == C::WFReportParams)
    }

    /// Whether packets from the data socket must be queued, behind a resize that the peer caused or behind
    /// other queued packets.
    pub fn is_deferring_packets(&self, connection: &Connection) -> bool {
        connection.has_deferred() || self.iter().any(|d| d.resize.is_caused_by_peer())
    }

    /// Whether the next handshake must wait, because a disk may still lose writes of the previous connection.
    pub fn awaits_final_flush(&self) -> bool {
        self.iter().filter_map(|d| d.disk.as_ref()).any(|disk| disk.final_flush != FinalFlush::Done)
    }

    /// Whether any volume has `fencing resource-and-stonith`.
    pub fn uses_stonith(&self) -> bool {
        self.iter().any(|device| device.fencing() == STONITH)
    }

    /// Marks writes that the peer does not have as out of sync, and releases their activity log extents.
    pub fn mark_out_of_sync(&mut self, lost: Vec<SentWrite>, now: Instant) {
        for sent in lost {
            let Some(device) = self.get_mut(sent.volume) else { continue };
            device.set_out_of_sync(sent.range);
            device.release_extents(sent.extents, now);
        }
    }

    /// Releases the activity log extents of writes that the peer has on its disk.
    pub fn release_extents(&mut self, writes: &[SentWrite], now: Instant) {
        for sent in writes {
            if let Some(device) = self.get_mut(sent.volume) {
                device.release_extents(sent.extents, now);
            }
        }
    }
}
