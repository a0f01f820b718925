//! Which slot on SBD's disks each node reads. A slot outlives its reader, so a message that was written to it proves
//! nothing by itself.
//!
//! *Invariant:* a device does not fence a node that is known not to read its messages. The coordinator passes each
//! member's slot on to all members before it issues a task.

use std::collections::BTreeMap;

use cluster_format::NodeId;
use observe::{Subject, condition};

use crate::node::{Node, State};

/// By node, the name of the slot that its latest incarnation reads, or `None` if it reads none. Nodes that have not been
/// seen, run on Corosync, or run release 0.3.0 or earlier have no entry.
pub type SbdSlots = BTreeMap<NodeId, Option<String>>;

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
    /// Each device whose messages a node is known not to read, with the reason.
    pub(super) fn unread_devices(&self, node: NodeId) -> BTreeMap<String, String> {
        let Some(slot) = self.fencing.slots.get(&node) else { return BTreeMap::new() };
        let name = self.name_of(node);
        let unread = self.fencing.devices.sbd_ports(&name).filter_map(|(id, port)| {
            let why = match slot {
                Some(slot) if slot.eq_ignore_ascii_case(port) => return None,
                Some(slot) => format!("it writes to the slot `{port}`, but sbd reads `{slot}`; see `sbd -n`"),
                None => "no sbd with SBD_DEVICE reads its messages there".to_owned(),
            };
            Some((id.to_owned(), format!("{id} cannot fence {name}: {why}")))
        });
        unread.collect()
    }

    /// Raises each node that may run resources and does not read a device's messages.
    pub(in crate::node) fn check_slots(&self, subject: &mut Subject) {
        for (id, name) in self.names() {
            if self.absences.incarnation(id).is_none_or(|absent| self.absences.may_be_active(absent)) {
                for why in self.unread_devices(id).into_values() {
                    subject.raise_for(&condition::CLUSTER_SBD_UNWATCHED, name, why);
                }
            }
        }
    }
}
