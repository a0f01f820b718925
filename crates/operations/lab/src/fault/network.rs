//! Network partitions and cuts. Frames are dropped silently; interfaces keep their carrier.

use super::record::PartitionRule;
use crate::error::{Error, Result};
use crate::events::{self, EventKind};
use crate::fabric;
use crate::layout::Lab;
use crate::state::Records;

/// Drops all traffic between servers `a` and `b`, or with `one_way` only from `a` to `b`. The partition
/// persists across reboots.
pub fn partition(lab: &Lab, a: &str, b: &str, one_way: bool) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let a = records.server("fault partition", a)?.clone();
    let b = records.server("fault partition", b)?.clone();
    if a.id == b.id {
        return Err(Error::refused(format!(
            "fault partition: both arguments name {}; give two different servers",
            a.name
        )));
    }
    let forward = PartitionRule { from: a.id, to: b.id };
    let back = PartitionRule { from: b.id, to: a.id };
    let wanted = [Some(forward), (!one_way).then_some(back)];
    for rule in wanted.into_iter().flatten() {
        if !records.faults.partitions.contains(&rule) {
            records.faults.partitions.push(rule);
        }
    }
    fabric::apply_partitions(lab, &records)?;
    records.save(lab, &lock)?;
    let words = ["partition", &a.name, &b.name].into_iter().chain(one_way.then_some("--one-way"));
    events::append(lab, EventKind::Fault, &words.collect::<Vec<_>>())
}

/// Makes the test lab's network `wanted` drop all frames if `cut` is true, or carry them again if it is
/// false. The setting persists when servers reboot.
pub fn set_cut(lab: &Lab, wanted: &str, cut: bool) -> Result<()> {
    let (kind, word) = if cut { (EventKind::Fault, "cut") } else { (EventKind::Heal, "mend") };
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let network = records.network(&format!("fault {word}"), wanted)?.clone();
    records.faults.cuts.retain(|&other| other != network.id);
    if cut {
        records.faults.cuts.push(network.id);
    }
    fabric::apply_cuts(lab, &records)?;
    records.save(lab, &lock)?;
    events::append(lab, kind, &[word, &network.label])
}
