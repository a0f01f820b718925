//! The rules. Each stays silent, or says no more than a note, where a missing file could make it wrong.

pub mod daemon;
pub mod dlm_controld;
pub mod drbd;
mod drbd_nodes;
mod fencing;
mod firewall;
pub mod gfs2_limits;
mod gluster;
mod hosts;
pub mod kernel_dlm;
mod membership;
mod mounts;
pub mod programs;
mod resources;
pub mod sbd;
mod sshd;
pub mod survival;

use crate::model::System;
use crate::{Product, Report};

pub fn all(system: &System, report: &mut Report) {
    report.about(Product::Drbd, |report| drbd::check(system, report));
    report.about(Product::Cluster, |report| fencing::check(system, report));
    firewall::check(system, report);
    report.about(Product::Gluster, |report| gluster::check(system, report));
    hosts::check(system, report);
    report.about(Product::Cluster, |report| membership::check(system, report));
    let first = report.findings.len();
    mounts::check(system, report);
    for finding in report.findings.iter_mut().skip(first) {
        let mount = system
            .mounts
            .iter()
            .find(|mount| (&*mount.at.file, mount.at.line) == (&finding.file, finding.line));
        finding.product = mount.and_then(|mount| Product::of_file_system(&mount.kind));
    }
    report.about(Product::Cluster, |report| resources::check(system, report));
    sshd::check(&system.sshd, report);
}
