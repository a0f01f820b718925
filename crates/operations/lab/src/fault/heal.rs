//! `lockstep lab fault heal`: removes faults.

use crate::cgroup;
use crate::clock;
use crate::error::Result;
use crate::events::{self, EventKind};
use crate::fabric;
use crate::incarnation::{Incarnation, Status};
use crate::layout::Lab;
use crate::link_emulation;
use crate::state::Records;
use crate::supervisor;
use crate::volume_fault;

/// Removes all partitions, or only those between the two named servers.
pub fn partitions(lab: &Lab, between: Option<(&str, &str)>) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    match between {
        Some((a, b)) => {
            let a = records.server("fault heal", a)?.id;
            let b = records.server("fault heal", b)?.id;
            records.faults.partitions.retain(|silence| !silence.is_between(a, b));
        }
        None => records.faults.partitions.clear(),
    }
    fabric::apply_partitions(lab, &records)?;
    records.save(lab, &lock)?;
    let words = ["heal"].into_iter().chain(between.into_iter().flat_map(|(a, b)| [a, b]));
    events::append(lab, EventKind::Heal, &words.collect::<Vec<_>>())
}

/// Heals every fault and boots the servers that a fault stopped. Returns the names of those servers.
///
/// # Errors
/// Returns the first failure after attempting the remaining steps.
pub fn all(lab: &Lab) -> Result<Vec<String>> {
    let (mut done, stopped) = {
        let lock = lab.lock()?;
        let mut records = Records::load(lab)?;
        records.faults.partitions.clear();
        records.faults.cuts.clear();
        records.faults.impaired_links.clear();
        records.faults.clocks.clear();
        let mut done = fabric::apply_partitions(lab, &records).and(fabric::apply_cuts(lab, &records));
        done = done.and(link_emulation::apply(lab, &records));
        for server in &mut records.servers {
            let incarnation = Incarnation::running(lab, server.id)?;
            let running = incarnation.is_some();
            if let Some(mut incarnation) = incarnation.filter(|incarnation| incarnation.paused) {
                incarnation.paused = false;
                done = done.and(cgroup::freeze(lab, server.id, false));
                done = done.and(incarnation.save(lab, server.id, &lock));
            }
            for (index, nic) in server.nics.iter_mut().enumerate().filter(|(_, nic)| nic.unplugged) {
                nic.unplugged = false;
                if running {
                    done = done.and(fabric::set_carrier(lab, server.id, index, true));
                }
            }
            done = done.and(clock::set(lab, server, 0));
        }
        records.save(lab, &lock)?;
        done = done.and(volume_fault::heal(lab, &lock, &mut records, None).map(drop));
        let stopped = records.faults.stopped.iter().filter_map(|&(id, _)| records.server_by_id(id));
        (done, stopped.cloned().collect::<Vec<_>>())
    };
    let mut booted = Vec::new();
    for server in stopped {
        if Incarnation::status(Incarnation::load(lab, server.id)?.as_ref()) == Status::Shutoff {
            let up = supervisor::start(lab, &server);
            booted.extend(up.is_ok().then_some(server.name));
            done = done.and(up);
        }
    }
    done?;
    events::append(lab, EventKind::Heal, &["heal", "--all"])?;
    Ok(booted)
}
