//! Pacemaker's resources against DRBD's and the cluster's files.

use std::collections::BTreeSet;

use cluster_cib::Fault;
use os::host::is_same_host;

use crate::model::System;
use crate::model::cib::{Cib, Primitive};
use crate::model::mounts::{Mount, Owner};
use crate::model::network::is_address;
use crate::text::list;
use crate::{Code, Report};

pub fn check(system: &System, report: &mut Report) {
    let Some(cib) = &system.cib else { return };
    unsupported(cib, system, report);
    node_names(cib, system, report);
    advisory_orders(cib, report);
    for primitive in cib.of_agent("drbd") {
        managed_drbd(primitive, cib, system, report);
    }
    if cib.is_partial {
        return;
    }
    if !system.is_excerpt {
        resource_names(cib, report);
    }
    for mount in &system.mounts {
        constraints(mount, cib, system, report);
        lock_manager(mount, cib, system, report);
    }
}

fn unsupported(cib: &Cib, system: &System, report: &mut Report) {
    for (at, finding) in &cib.findings {
        // The resource may be in the part that was not read, and `resource_names` covers orders and colocations.
        let is_covered = || {
            cib.is_partial
                || system.is_excerpt
                || cib.constraints.iter().any(|c| finding.setting().ends_with(&format!(" {}", c.id)))
        };
        if finding.fault() != Fault::UnknownResource || !is_covered() {
            report.add(Code::Unsupported, at, finding.to_string());
        }
    }
}

fn node_names(cib: &Cib, system: &System, report: &mut Report) {
    let names = system.node_names();
    // Pacemaker calls a node that corosync knows only by address after its host name.
    if names.iter().any(|name| is_address(name)) {
        return;
    }
    for node in cib.nodes.iter().filter(|node| !names.iter().any(|name| is_same_host(name, &node.text))) {
        let reason =
            format!("node {} will never come online: the cluster's nodes are {}", node.text, list(&names));
        report.add(Code::CrmUnknownNode, &node.at, reason);
    }
}

fn resource_names(cib: &Cib, report: &mut Report) {
    let primitives = cib.primitives.iter().map(|primitive| &primitive.id);
    let known: BTreeSet<_> = primitives.chain(cib.containers.iter().map(|container| &container.id)).collect();
    if !known.is_empty() {
        for constraint in cib.constraints.iter() {
            if let Some(unknown) = constraint.resources.iter().find(|id| !known.contains(id)) {
                let reason = format!("{} names {unknown}, and there is no such resource", constraint.id);
                report.add(Code::CrmUnknownResource, &constraint.at, reason);
            }
        }
    }
}

fn advisory_orders(cib: &Cib, report: &mut Report) {
    let services = cib.of_agent("controld").chain(cib.of_agent("drbd"));
    let clones: Vec<_> =
        services.filter_map(|service| cib.clone_of(&service.id)).map(|clone| &clone.id).collect();
    for order in cib.constraints.iter().filter(|constraint| constraint.is_order && constraint.is_advisory) {
        if let [first, then, ..] = &order.resources[..]
            && clones.contains(&first)
        {
            let reason = format!(
                "order {} is only advisory: it does not keep {then} from running without {first}",
                order.id
            );
            report.add(Code::CrmAdvisoryOrder, &order.at, reason);
        }
    }
}

fn managed_drbd(primitive: &Primitive, cib: &Cib, system: &System, report: &mut Report) {
    let Some(name) = primitive.value_of("drbd_resource") else { return };
    let Some(resource) = system.drbd.iter().find(|resource| resource.name == name.text) else {
        if !system.drbd.is_empty() && primitive.parameter("drbdconf").is_none() {
            let known = list(system.drbd.iter().map(|resource| &resource.name));
            let reason = format!(
                "{} cannot start: drbd.conf has no resource {}, only {known}",
                primitive.id, name.text
            );
            report
                .add(Code::CrmDrbdMismatch, &name.at, reason)
                .mend("correct drbd_resource")
                .note_if(system.is_excerpt);
        }
        return;
    };
    if let Some(clone) = cib.clone_of(&primitive.id)
        && let Some(max) = clone.meta.get("promoted-max").or(clone.meta.get("master-max"))
        && max.number() > Some(1)
        && resource.is_single_primary()
    {
        let reason = format!(
            "{} promotes {} nodes, but {} lacks allow-two-primaries",
            clone.id, max.text, resource.name
        );
        report.add(Code::CrmDrbdMismatch, &max.at, reason).mend("promote one node, or allow two primaries");
    }
    if let Some(at_boot) = resource.get("become-primary-on") {
        let reason =
            format!("the cluster promotes {}, and so does the drbd service if it is enabled", resource.name);
        report.add(Code::DrbdPromotedTwice, &at_boot.at, reason);
    }
}

fn constraints(mount: &Mount, cib: &Cib, system: &System, report: &mut Report) {
    let Owner::Cluster { id, is_cloned } = &mount.owner else { return };
    let resource = system.drbd.iter().find(|resource| resource.has_device(&mount.device));
    let Some(clone) = resource.and_then(|resource| cib.clone_of(&cib.manager_of(&resource.name)?.id)) else {
        return;
    };
    let drbd = &clone.id;
    let device = &mount.device;
    let own = cib.clone_of(id).map_or(id, |clone| &clone.id);
    if !cib.connects(id, drbd, true) {
        report
            .add(
                Code::CrmConstraintMissing,
                &mount.at,
                format!("{id} can be mounted before {device} is primary, and fail"),
            )
            .mend(format!("add `order {own}-after-{drbd} Mandatory: {drbd}:promote {own}:start`"));
    }
    if !is_cloned && !cib.connects(id, drbd, false) {
        report
            .add(
                Code::CrmConstraintMissing,
                &mount.at,
                format!("{id} can be placed where {device} is secondary, and fail"),
            )
            .mend(format!("add `colocation {own}-with-{drbd} inf: {own} {drbd}:Master`"));
    }
}

fn lock_manager(mount: &Mount, cib: &Cib, system: &System, report: &mut Report) {
    let Owner::Cluster { id, .. } = &mount.owner else { return };
    // cman starts the lock manager before Pacemaker.
    if !mount.needs_dlm() || system.uses_cman() {
        return;
    }
    let managers: Vec<_> = cib.of_agent("controld").chain(cib.of_agent("dlm")).collect();
    let Some(manager) = managers.first() else {
        let reason = format!("{id} needs the lock manager, and no resource starts it");
        report.add(Code::CrmLockManagerMissing, &mount.at, reason);
        return;
    };
    if !managers.iter().any(|manager| cib.connects(id, &manager.id, true)) {
        let [dlm, own] = [&manager.id, id].map(|id| cib.clone_of(id).map_or(id, |clone| &clone.id));
        let reason = format!("{id} can be mounted before {dlm} has started, or stay mounted while it stops");
        report
            .add(Code::CrmConstraintMissing, &mount.at, reason)
            .mend(format!("add `order {own}-after-{dlm} Mandatory: {dlm} {own}`"));
    }
}
