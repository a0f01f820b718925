//! Which slot on SBD's disks each node reads. A slot outlives its reader, so a message that was written to it proves
//! nothing by itself.
//!
//! *Invariant:* a device does not fence a node that is known not to read its messages. The coordinator passes each
//! member's slot on to all members before it issues a task.

use std::collections::{BTreeMap, BTreeSet};

use cluster_agents::fence::Device;
use cluster_format::NodeId;
use cluster_sbd::protocol::Status;
use observe::{Subject, condition};
use serde::{Deserialize, Serialize};

use crate::node::{Node, State};

/// By node, the slot that its latest incarnation reads, or `None` if it reads none. Nodes that have not been
/// seen, run on Corosync, or run release 0.3.0 or earlier have no entry.
pub type SbdSlots = BTreeMap<NodeId, Option<SbdSlot>>;

#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct SbdSlot {
    name: String,
    /// The ids of the disks on which it is read, as far as they are known.
    disks: BTreeSet<String>,
}

impl SbdSlot {
    pub(super) fn of(status: &Status) -> Option<Self> {
        Some(Self { name: status.slot_name.clone()?, disks: status.disks.clone() })
    }

    /// Whether the two nodes are known to have no disk in common, whatever their devices are called.
    fn is_apart_from(&self, other: &Self) -> bool {
        !self.disks.is_empty() && !other.disks.is_empty() && self.disks.is_disjoint(&other.disks)
    }
}

impl Node {
    /// This node's slot, and those that it remembers of absent nodes.
    pub fn sbd_slots(&self) -> SbdSlots {
        let state = self.state();
        let mut slots = state.fencing.slots.clone();
        slots.retain(|node, _| *node == self.id || state.absences.incarnation(*node).is_some());
        slots
    }

    /// Takes over what the coordinator has gathered of the other nodes.
    pub fn adopt_sbd_slots(&self, gathered: SbdSlots) {
        let slots = &mut self.state().fencing.slots;
        slots.retain(|node, _| *node == self.id);
        slots.extend(gathered.into_iter().filter(|(node, _)| *node != self.id));
    }
}

impl State {
    /// Tells a device what the running watchers of this node and of its `target` read.
    pub(super) fn aim(&self, device: &Device, target: Option<NodeId>) -> Device {
        let slot = target.and_then(|node| self.fencing.slots.get(&node)?.as_ref());
        let in_use = self.fencing.sbd.as_ref().map_or(&[][..], |status| &status.devices);
        device.aimed_at_sbd_disks(slot.map(|slot| slot.disks.clone()).unwrap_or_default(), in_use)
    }

    /// Each device whose messages from `sender` a node is known not to read, with the reason.
    pub(super) fn unread_devices(&self, node: NodeId, sender: NodeId) -> BTreeMap<String, String> {
        let name = self.name_of(node);
        if self.absences.has_left(node) {
            let why = |id: &str| {
                format!("{id} cannot fence {name}: it has left the cluster cleanly, and its sbd stops then")
            };
            return self.fencing.devices.sbd_ports(&name).map(|(id, _)| (id.to_owned(), why(id))).collect();
        }
        let Some(slot) = self.fencing.slots.get(&node) else { return BTreeMap::new() };
        let senders = self.fencing.slots.get(&sender).and_then(Option::as_ref);
        let unread = self.fencing.devices.sbd_ports(&name).filter_map(|(id, port)| {
            let why = match slot {
                Some(slot) if senders.is_some_and(|senders| senders.is_apart_from(slot)) => format!(
                    "SBD_DEVICE names other disks there than on {}; compare the UUIDs of `sbd dump`",
                    self.name_of(sender)
                ),
                Some(slot) if slot.name.eq_ignore_ascii_case(port) => return None,
                Some(slot) => {
                    format!("it writes to the slot `{port}`, but sbd reads `{}`; see `sbd -n`", slot.name)
                }
                None => "no sbd with SBD_DEVICE reads its messages there".to_owned(),
            };
            Some((id.to_owned(), format!("{id} cannot fence {name}: {why}")))
        });
        unread.collect()
    }

    /// Raises each node that may run resources and does not read a device's messages.
    pub(in crate::node) fn check_slots(&self, subject: &mut Subject) {
        let own_name = self.name_of(self.id());
        let status = self.fencing.sbd.as_ref();
        for (id, written) in self.fencing.devices.sbd_disks(&own_name) {
            let read = status.map_or(&[][..], |status| &status.devices);
            if let Some(other) = cluster_sbd::other_devices(&written, read).first() {
                let why =
                    format!("{id} writes to {}, which sbd on {own_name} does not read", other.display());
                subject.raise_for(&condition::CLUSTER_SBD_UNWATCHED, &own_name, why);
            }
        }
        for (id, name) in self.names() {
            let may_be_active =
                self.absences.incarnation(id).is_none_or(|absent| self.absences.may_be_active(absent));
            if may_be_active && !self.absences.has_left(id) {
                for why in self.unread_devices(id, self.id()).into_values() {
                    subject.raise_for(&condition::CLUSTER_SBD_UNWATCHED, name, why);
                }
            }
        }
    }
}
