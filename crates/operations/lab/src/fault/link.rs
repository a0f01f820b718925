//! `lockstep lab fault link-down` and `link-up`.

use super::NicSelection;
use crate::error::Result;
use crate::events::{self, EventKind};
use crate::fabric;
use crate::incarnation::Incarnation;
use crate::layout::Lab;
use crate::state::Records;

/// Sets the carrier of the interfaces `SERVER[:NETWORK]`. The state persists across reboots.
pub fn set(lab: &Lab, wanted: &str, up: bool) -> Result<()> {
    let (kind, word) = if up { (EventKind::Heal, "link-up") } else { (EventKind::Fault, "link-down") };
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let nics = NicSelection::resolve(&records, &format!("fault {word}"), wanted)?;
    let running = Incarnation::running(lab, nics.server.id)?.is_some();
    for &index in &nics.indices {
        if running {
            fabric::set_carrier(lab, nics.server.id, index, up)?;
        }
        if let Some(record) = records.server_mut(nics.server.id) {
            record.nics[index].unplugged = !up;
        }
    }
    records.save(lab, &lock)?;
    events::append(lab, kind, &[word, &nics.argument()])
}
