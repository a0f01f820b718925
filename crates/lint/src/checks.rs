//! The rules. Each stays silent, or says no more than a note, where a missing file could make it wrong.

mod drbd;
mod fencing;
mod firewall;
mod gluster;
mod hosts;
mod membership;
mod mounts;
mod resources;
mod sshd;
pub mod survival;

use crate::Report;
use crate::model::System;

pub fn all(system: &System, report: &mut Report) {
    drbd::check(system, report);
    fencing::check(system, report);
    firewall::check(system, report);
    gluster::check(system, report);
    hosts::check(system, report);
    membership::check(system, report);
    mounts::check(system, report);
    resources::check(system, report);
    sshd::check(&system.sshd, report);
}
