//! The two implementations take turns applying verified random operations to one tree.

use super::stage::{Implementation, Stage};

/// The mkfs and mount options of a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The options with which the test scenario runs mkfs.gfs2.
    pub mkfs_options: &'static str,
    /// The mount options, used for both the kernel's GFS2 and Lockstep.
    pub mount_options: &'static str,
}

/// Runs `turns` batches of the seeded random workload on one file system, alternating between the kernel's
/// GFS2 and Lockstep, with fsck.gfs2 after each batch.
pub fn alternate(stage: &mut Stage, seed: u64, setup: Setup, turns: u64) -> anyhow::Result<()> {
    stage.make(256, setup.mkfs_options)?;
    for turn in 0..turns {
        let maker = if turn % 2 == 0 { Implementation::Kernel } else { Implementation::Ours };
        let script = format!("tree churn $top --seed {seed} --from {turn}");
        stage.mounted(maker, setup.mount_options, &script)?;
        stage.check().map_err(|error| error.context(format!("after turn {turn}, of {}", maker.name())))?;
    }
    Ok(())
}
