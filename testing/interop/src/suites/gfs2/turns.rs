//! The two implementations take turns applying verified random operations to one tree.

use super::stage::{Maker, Stage};

/// The mkfs and mount options of a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Medium {
    /// The options for mkfs.gfs2.
    pub made: &'static str,
    /// The mount options, used on both sides.
    pub mounted: &'static str,
}

/// Runs `turns` turns of the seeded workload, alternating between the implementations, with fsck.gfs2 after
/// each.
pub fn alternate(stage: &mut Stage, seed: u64, medium: Medium, turns: u64) -> anyhow::Result<()> {
    stage.make(256, medium.made)?;
    for turn in 0..turns {
        let maker = if turn % 2 == 0 { Maker::Kernel } else { Maker::Ours };
        let script = format!("tree churn $top --seed {seed} --from {turn}");
        stage.mounted(maker, medium.mounted, &script)?;
        stage.check().map_err(|error| error.context(format!("after turn {turn}, of {}", maker.name())))?;
    }
    Ok(())
}
