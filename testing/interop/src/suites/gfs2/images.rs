//! Each implementation must read exactly what the other has written.

use tree::manifest::Comparison;

use super::stage::{Implementation, Stage};

/// Manifest fields that are not compared: the GFS2 of Linux 6.1 reports 0:0 for device nodes read from disk.
pub const IGNORED: &[&str] = &["device"];

/// Has `maker` fill a new file system with every kind of file, and checks that the kernel's GFS2 and Lockstep
/// then see the same tree.
pub fn filled_by(stage: &mut Stage, maker: Implementation, block_bytes: u32) -> anyhow::Result<()> {
    stage.make(160, &format!("-J 8 -j 1 -b {block_bytes}"))?;
    stage.mounted(maker, "acl", "tree populate $top")?;
    stage.check()?;
    let [kernel, ours] = [stage.manifest(Implementation::Kernel)?, stage.manifest(Implementation::Ours)?];
    Comparison { names: ["the kernel", "ours"], ignored: IGNORED }.check(&kernel, &ours)
}
