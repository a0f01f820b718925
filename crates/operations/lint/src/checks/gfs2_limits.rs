//! What a GFS2 mount loses in a takeover, because Lockstep serves it through FUSE.

mod libvirt;

use std::collections::BTreeMap;
use std::path::Path;

use crate::host::Kernel;
use crate::input::Root;
use crate::model::mounts::Mount;
use crate::model::{System, Value};
use crate::{Code, Host, Product, Report};

/// The first Linux on which a shared mount can have writable shared mappings.
const MAPPINGS_KERNEL: Kernel = (6, 6);

/// The first Linux that passes sync(2) and syncfs(2) on to the mount's daemon.
const SYNCFS_KERNEL: Kernel = (6, 18);

/// Linux's `PATH_MAX`. A longer path cannot be exported.
const PATH_BYTES_MAX: usize = 4096;

pub fn check(system: &System, root: &Root, host: &Host, report: &mut Report) {
    for mount in system.mounts.iter().filter(|mount| is_gfs2(mount)) {
        check_kernel(mount, host, report);
        check_sync(mount, host, report);
        check_labels(mount, host, report);
    }
    check_exports(system, root, report);
    libvirt::check(system, root, host, report);
}

fn is_gfs2(mount: &Mount) -> bool {
    Product::of_file_system(&mount.kind) == Some(Product::Gfs2)
}

fn check_kernel(mount: &Mount, host: &Host, report: &mut Report) {
    let Some((major, minor)) = host.kernel().filter(|kernel| *kernel < MAPPINGS_KERNEL && mount.needs_dlm())
    else {
        return;
    };
    let reason = format!(
        "{} is shared, and on this host's Linux {major}.{minor} writable shared mappings fail with ENODEV",
        mount.directory
    );
    let (needed_major, needed_minor) = MAPPINGS_KERNEL;
    report
        .add(Code::TakeoverLimit, &mount.at, reason)
        .mend(format!("boot Linux {needed_major}.{needed_minor} or later"));
}

fn check_labels(mount: &Mount, host: &Host, report: &mut Report) {
    let directory = &mount.directory;
    if host.has_selinux() && mount.option("defcontext").is_some() {
        let reason = format!("{directory} has defcontext=, which SELinux refuses on a FUSE mount");
        report.add(Code::Unsupported, &mount.at, reason).mend("use context= instead");
    } else if host.is_selinux_enforcing() && mount.option("context").is_none() {
        let reason = format!(
            "SELinux is enforcing, and labels all files in {directory} fusefs_t, which confined services may not use"
        );
        let mend = "mount with context=, or set the service's boolean, such as virt_use_fusefs";
        report.add(Code::TakeoverLimit, &mount.at, reason).mend(mend);
    }
}

fn check_sync(mount: &Mount, host: &Host, report: &mut Report) {
    let is_exempt = mount.has_any(&["ro", "spectator", "sync"]);
    let Some((major, minor)) = host.kernel().filter(|kernel| *kernel < SYNCFS_KERNEL && !is_exempt) else {
        return;
    };
    let reason = format!(
        "on this host's Linux {major}.{minor}, sync(2) and syncfs(2) do not wait for {}: changes are durable at most 1 s \
         later, if the disk completes a journal commit in 0.5 s",
        mount.directory
    );
    let mend = format!("boot Linux {}.{} or later, or rely on fsync(2)", SYNCFS_KERNEL.0, SYNCFS_KERNEL.1);
    report.add(Code::TakeoverLimit, &mount.at, reason).mend(mend);
}

fn check_exports(system: &System, root: &Root, report: &mut Report) {
    let mounts: BTreeMap<&Path, &Mount> =
        system.mounts.iter().map(|mount| (Path::new(&mount.directory), mount)).collect();
    if !mounts.values().any(|mount| is_gfs2(mount)) {
        return;
    }
    for export in exports(system, root) {
        let innermost = Path::new(&export.text).ancestors().find_map(|directory| mounts.get(directory));
        if let Some(mount) = innermost.filter(|mount| is_gfs2(mount)) {
            let reason = format!(
                "NFS exports files of {}, whose handles differ from those of the kernel's GFS2, so they become stale when the export moves between the two",
                mount.directory
            );
            report
                .add(Code::TakeoverLimit, &export.at, reason)
                .mend("have the clients mount it again after the switch, and do not fail over between both kinds of nodes");
        }
    }
}

/// The directories in exports(5) and in the CIB's `exportfs` resources.
fn exports(system: &System, root: &Root) -> Vec<Value> {
    let resources = system.cib.iter().flat_map(|cib| cib.of_agent("exportfs"));
    let mut exports: Vec<Value> =
        resources.filter_map(|resource| resource.value_of("directory").cloned()).collect();
    for file in root.document("/etc/exports").into_iter().chain(root.documents("/etc/exports.d/*.exports")) {
        exports.extend(
            file.records().filter_map(|(at, words)| Some(Value::new(words.first()?.trim_matches('"'), at))),
        );
    }
    exports.retain(|export| export.text.starts_with('/') && export.text.len() < PATH_BYTES_MAX);
    exports
}
