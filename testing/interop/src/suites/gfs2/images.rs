//! Each implementation must read exactly what the other has written.

use tree::manifest::Compared;

use super::stage::{Maker, Stage};

/// Manifest fields that are not compared: the GFS2 of Linux 6.1 reports 0:0 for device nodes read from disk.
pub const IGNORED: &[&str] = &["device"];

/// One implementation fills a new file system with every kind of file; the manifests of both must match.
pub fn filled_by(stage: &mut Stage, maker: Maker, block_bytes: u32) -> anyhow::Result<()> {
    stage.make(160, &format!("-J 8 -j 1 -b {block_bytes}"))?;
    stage.mounted(maker, "acl", "tree populate $top")?;
    stage.check()?;
    let [kernel, ours] = [stage.manifest(Maker::Kernel)?, stage.manifest(Maker::Ours)?];
    Compared { names: ["the kernel", "ours"], ignored: IGNORED }.check(&kernel, &ours)
}
