//! Users of the kernel's DLM. A node has one `dlm_controld`, and Lockstep's does not drive the kernel's DLM.

use crate::input::{Location, Root};
use crate::model::System;
use crate::model::cib::{Cib, Primitive};
use crate::{Code, Product, Report};

const INSTEAD_OF_SHARED_VOLUME_GROUPS: &str = "give the volume group `--lock-type sanlock`, which needs no DLM; or `--lock-type \
    none`, activate its linear volumes on every node, and change it only while one node uses it; or put GFS2 directly on the LUN. \
    Except with sanlock, also remove the lvmlockd resource and each LVM-activate with vg_access_mode=lvmlockd";

const INSTEAD_OF_OCFS2: &str = "move OCFS2 to its own cluster stack, o2cb, or its data to GFS2";

const INSTEAD_OF_CLUSTERED_RAID: &str =
    "mirror with DRBD or in the storage array, or assemble the array on one node at a time";

/// Something that works only with the kernel's DLM.
struct User {
    at: Location,
    name: String,
    alternative: &'static str,
}

pub fn check(system: &System, root: &Root, report: &mut Report) {
    let users = users(system, root);
    report.about(Product::Dlm, |report| {
        for User { at, name, alternative } in &users {
            let reason = format!("{name} needs the kernel's DLM, which cannot run beside Lockstep's");
            report.add(Code::Unsupported, at, reason).mend(*alternative).needs_kernel_dlm = true;
        }
    });
    let Some(User { name, alternative, .. }) = users.first() else { return };
    report.about(Product::Gfs2, |report| {
        for mount in system.mounts.iter().filter(|mount| mount.needs_dlm()) {
            let reason = format!(
                "{} would need Lockstep's lock manager, and {name} needs the kernel's",
                mount.directory
            );
            report.add(Code::Unsupported, &mount.at, reason).mend(*alternative);
        }
    });
}

fn users(system: &System, root: &Root) -> Vec<User> {
    let mut users: Vec<User> = Vec::new();
    if let Some(cib) = &system.cib {
        users.extend(cib.primitives.iter().filter_map(|primitive| {
            let alternative = alternative_to(primitive, cib, root)?;
            Some(User {
                at: primitive.at.clone(),
                name: format!("{} ({})", primitive.id, primitive.agent),
                alternative,
            })
        }));
    }
    // Without a cluster manager, only LVM's copies of its metadata tell.
    if system.cib.is_none()
        && system.uses_dlm()
        && !lines_with(root, "/etc/lvm/lvm.conf", "use_lvmlockd=1").is_empty()
    {
        users.extend(lines_with(root, "/etc/lvm/backup/*", "lock_type=\"dlm\"").into_iter().map(|at| User {
            at,
            name: "a shared volume group".to_owned(),
            alternative: INSTEAD_OF_SHARED_VOLUME_GROUPS,
        }));
    }
    users
}

/// Returns what to use instead of a resource, if it needs the kernel's DLM.
fn alternative_to(primitive: &Primitive, cib: &Cib, root: &Root) -> Option<&'static str> {
    let has_dlm = cib.of_agent("controld").next().is_some();
    let is_shared = |group: &&Primitive| group.parameter("vg_access_mode") == Some("lvmlockd");
    let uses_sanlock = |group: &Primitive| {
        let backup = format!("/etc/lvm/backup/{}", group.parameter("vgname").unwrap_or_default());
        !lines_with(root, &backup, "lock_type=\"sanlock\"").is_empty()
    };
    let (needs_it, alternative): (bool, &str) = match primitive.agent.as_str() {
        "clvm" | "clvmd" | "cmirrord" => (true, INSTEAD_OF_SHARED_VOLUME_GROUPS),
        "lvmlockd" => {
            let groups: Vec<&Primitive> = cib.of_agent("LVM-activate").filter(is_shared).collect();
            (
                has_dlm && (groups.is_empty() || !groups.into_iter().all(uses_sanlock)),
                INSTEAD_OF_SHARED_VOLUME_GROUPS,
            )
        }
        "LVM-activate" => {
            let uses_lvmlockd = has_dlm && is_shared(&primitive) && !uses_sanlock(primitive);
            (
                uses_lvmlockd || primitive.parameter("vg_access_mode") == Some("clvmd"),
                INSTEAD_OF_SHARED_VOLUME_GROUPS,
            )
        }
        "o2cb" => (true, INSTEAD_OF_OCFS2),
        "Filesystem" => (has_dlm && primitive.parameter("fstype") == Some("ocfs2"), INSTEAD_OF_OCFS2),
        "Raid1" | "mdraid" => (has_dlm && cib.clone_of(&primitive.id).is_some(), INSTEAD_OF_CLUSTERED_RAID),
        _ => (false, ""),
    };
    needs_it.then_some(alternative)
}

/// Finds the lines of LVM's files that consist of `setting`, apart from white space.
fn lines_with(root: &Root, pattern: &str, setting: &str) -> Vec<Location> {
    let files = root.glob(pattern).into_iter().filter_map(|path| root.optional(path));
    files
        .flat_map(|file| {
            Vec::from_iter(file.records().filter(|(_, words)| words.concat() == setting).map(|(at, _)| at))
        })
        .collect()
}
