//! Replaces the installed GlusterFS with another version, for one run of a suite.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use fixtures::subprocess::output;

use crate::uml::Segment;

/// Lays the programs and libraries that `dpkg -x` has unpacked into `packages` over /usr, read-only. The
/// [`Segment`] shows that this process has its own mount namespace.
pub fn replace(_: &Segment, packages: &Path) -> anyhow::Result<()> {
    let root = packages.canonicalize().with_context(|| packages.display().to_string())?;
    ensure!(
        root.join("usr/sbin/glusterfsd").exists(),
        "{} has no usr/sbin/glusterfsd; unpack GlusterFS's packages there with `dpkg -x`",
        root.display()
    );
    let layers = format!("ro,lowerdir={}/usr:/usr", root.display());
    output(Command::new("mount").args(["-t", "overlay", "-o", &layers, "gluster", "/usr"]))?;
    let helper = root.join("sbin/mount.glusterfs");
    if helper.exists() {
        output(Command::new("mount").arg("--bind").arg(helper).arg("/usr/sbin/mount.glusterfs"))?;
    }
    let version = output(Command::new("glusterfs").arg("--version"))?;
    println!("against {}", version.lines().next().unwrap_or_default());
    Ok(())
}

/// The major version of the GlusterFS that the suite runs against.
pub fn major() -> anyhow::Result<u32> {
    let text = output(Command::new("/usr/sbin/glusterfs").arg("--version"))?;
    let number = text.split([' ', '.']).nth(1).and_then(|number| number.parse().ok());
    number.with_context(|| format!("glusterfs --version printed: {text}"))
}
