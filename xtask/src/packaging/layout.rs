//! Where both packages put an installation's files.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::staging::{self, BINARY, Content};
use crate::{arm64, process};

pub const LOGROTATE: &str = "crates/platform/logging/lockstep.logrotate";

/// The directories below lib/lockstep among which a package divides the files that `lockstep links`
/// creates, such as `drbd` and `gluster`. Each has the substrings that identify its files' paths.
const PRODUCTS: &[(&str, &[&str])] = &[
    ("drbd", &["drbd"]),
    ("gfs2", &["gfs2"]),
    ("gluster", &["gluster", "glfs"]),
    ("dlm", &["dlm"]),
    ("cluster", &["corosync", "cman", "crm", "cib", "fence", "attrd", "stonith", "sbd"]),
    ("lab", &["nova"]),
];

/// The source and destination of the files that both packages have, and `cargo xtask install` lacks.
const COPIED: &[(&str, &str)] = &[
    ("crates/lockstep/agents/drbd", "usr/lib/lockstep/drbd/lib/ocf/resource.d/linbit/drbd"),
    ("crates/lockstep/agents/Filesystem", "usr/lib/lockstep/gfs2/lib/ocf/resource.d/heartbeat/Filesystem"),
    ("crates/lockstep/agents/controld", "usr/lib/lockstep/dlm/lib/ocf/resource.d/pacemaker/controld"),
    ("crates/lockstep/scripts/unit-filter", "usr/lib/lockstep/unit-filter"),
    ("crates/lockstep/scripts/policies", "usr/libexec/lockstep/policies"),
    ("crates/lockstep/policies/lockstep.cil", "usr/share/selinux/packages/lockstep.cil"),
    ("crates/lockstep/scripts/keep-firewall-services", "usr/libexec/lockstep/keep-firewall-services"),
];

/// Writes a package's files below `root`, including `own`, the sources and destinations that only it has.
pub fn stage(repository: &Path, binary: &Path, root: &Path, own: &[(&str, &str)]) -> anyhow::Result<()> {
    let usr = root.join("usr");
    let mut compressed: Vec<PathBuf> = Vec::new();
    for (path, content) in staging::files(repository, binary, Path::new("/usr"))? {
        let place = place(&path)?;
        let second = second_product(&path).map(|product| Path::new("lib/lockstep").join(product).join(&path));
        for place in second.into_iter().chain([place]) {
            content.write(&usr, &place)?;
            if path.starts_with("share/man") {
                compressed.push(usr.join(place));
            }
        }
    }
    for (source, target) in COPIED.iter().chain(own) {
        Content::copy(&repository.join(source))?.write(root, Path::new(target))?;
    }
    compress(&compressed)?;
    process::run(arm64::strip(binary)?.arg("--remove-section=.comment").arg(usr.join(BINARY)))
}

/// Returns the path below /usr at which a package installs a file. A file without `lockstep` in its
/// path could collide with another package, so it goes below lib/lockstep, into the directory of the upstream
/// product that it replaces.
fn place(path: &Path) -> anyhow::Result<PathBuf> {
    let text = path.to_string_lossy();
    if text.contains("lockstep") {
        return Ok(path.to_owned());
    }
    let (product, _) = PRODUCTS
        .iter()
        .find(|(_, parts)| parts.iter().any(|part| text.contains(part)))
        .with_context(|| format!("{text} belongs to no product: add it to PRODUCTS in {}", file!()))?;
    Ok(Path::new("lib/lockstep").join(product).join(path))
}

/// The product that has a file in addition to the one that [`place`] chooses.
fn second_product(path: &Path) -> Option<&'static str> {
    if path.to_string_lossy().contains("dlm_tool") {
        // The cluster daemon contains a lock manager.
        return Some("cluster");
    }
    is_called_by_pcs(path).then_some("pcs")
}

/// Whether a file replaces a tool of Pacemaker or Corosync, which pcs runs from /usr/sbin.
fn is_called_by_pcs(path: &Path) -> bool {
    let prefixes =
        ["sbin/corosync-", "sbin/crm_", "sbin/crmadmin", "sbin/cibadmin", "sbin/attrd_", "sbin/stonith_"];
    prefixes.iter().any(|prefix| path.to_string_lossy().starts_with(prefix))
}

pub fn compress(files: &[PathBuf]) -> anyhow::Result<()> {
    process::run(Command::new("gzip").args(["--best", "--no-name"]).args(files))
}
