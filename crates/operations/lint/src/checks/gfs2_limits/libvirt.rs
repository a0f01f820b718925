//! libvirt recognises GFS2 by the magic number of statfs(2), which a FUSE file system cannot choose.

use std::path::{Path, PathBuf};

use crate::input::Root;
use crate::model::System;
use crate::{Code, Host, Report};

const DAEMONS: [&str; 2] = ["/usr/sbin/libvirtd", "/usr/sbin/virtqemud"];

const SETTINGS: &str = "/etc/libvirt/qemu.conf";

pub fn check(system: &System, root: &Root, host: &Host, report: &mut Report) {
    if DAEMONS.iter().all(|daemon| host.lacks(daemon)) {
        return;
    }
    let listed = shared_file_systems(root);
    for mount in system.mounts.iter().filter(|mount| mount.needs_dlm()) {
        let directory = &mount.directory;
        if !listed.iter().any(|path| path.starts_with(directory) || Path::new(directory).starts_with(path)) {
            let reason = format!(
                "libvirt is installed, and will not take {directory} for shared storage, so it refuses to migrate guests whose images are there"
            );
            let mend = format!(
                "set `shared_filesystems = [ \"{directory}\" ]` in {SETTINGS}; libvirt 11.3 has that setting, and 9.0 does not"
            );
            report.add(Code::TakeoverLimit, &mount.at, reason).mend(mend);
        }
    }
}

fn shared_file_systems(root: &Root) -> Vec<PathBuf> {
    // Only root can read the file.
    let Some(file) = root.optional(SETTINGS) else { return Vec::new() };
    let text = Vec::from_iter(file.lines().filter_map(|(_, line)| line.split('#').next())).join("\n");
    let Some(list) = regex!(r"(?m)^\s*shared_filesystems\s*=\s*\[([^\]]*)").captures(&text) else {
        return Vec::new();
    };
    list[1]
        .split(['"', '\''])
        .skip(1)
        .step_by(2)
        .map(PathBuf::from)
        .filter(|path| path.is_absolute())
        .collect()
}
