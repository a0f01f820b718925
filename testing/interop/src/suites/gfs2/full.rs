//! A full file system must stay consistent, and deleting files must free all their space.

use anyhow::ensure;
use tree::manifest::Comparison;

use super::images::IGNORED;
use super::stage::{Implementation, STATFS_SCRIPT, Stage};

/// Builds a test script that runs the shell command `with` to fill the file system, in the directory
/// `$top/full`. The command must report ENOSPC and no other error; its exit status is ignored.
fn filling(with: &str) -> String {
    format!(
        r#"mkdir -p $top/full
fallocate -l 48M $top/full/most
{{ {with}; }} 2>$shelf/said || true
grep -q "No space left on device" $shelf/said
if grep -v "No space left on device\|records in\|records out\|bytes .* copied" $shelf/said; then false; fi"#
    )
}

/// Tests ENOSPC by filling the disk through Lockstep twice, with the shell command `with`. The kernel's GFS2
/// deletes the files the first time, and Lockstep the second.
pub fn filled_with(stage: &mut Stage, with: &str) -> anyhow::Result<()> {
    stage.make(64, "-J 8 -c 1")?;
    let empty = stage.mounted(Implementation::Ours, "rw", STATFS_SCRIPT)?;
    for maker in [Implementation::Kernel, Implementation::Ours] {
        stage.mounted(Implementation::Ours, "rw", &filling(with))?;
        stage.check()?;
        let [kernel, ours] = [stage.manifest(Implementation::Kernel)?, stage.manifest(Implementation::Ours)?];
        Comparison { names: ["the kernel", "ours"], ignored: IGNORED }.check(&kernel, &ours)?;
        let [full, by_ours] = [
            stage.mounted(Implementation::Kernel, "ro", STATFS_SCRIPT)?,
            stage.mounted(Implementation::Ours, "ro", STATFS_SCRIPT)?,
        ];
        ensure!(full == by_ours, "full, the kernel says\n{full}and ours\n{by_ours}");

        stage.mounted(maker, "rw", "rm -r $top/full")?;
        stage.check()?;
        let now = stage.mounted(Implementation::Ours, "ro", STATFS_SCRIPT)?;
        ensure!(now == empty, "{} has removed all, and there is\n{now}instead of\n{empty}", maker.name());
    }
    Ok(())
}
