//! Compares the statfs counters of the two implementations.

use anyhow::ensure;

use super::stage::{Implementation, STATFS_SCRIPT, Stage};

/// Tests that the kernel's GFS2 and Lockstep report the same space usage after the same workload, both while
/// mounted and after remounting.
pub fn same_after_the_same_work(stage: &mut Stage) -> anyhow::Result<()> {
    let mut outputs = Vec::new();
    for maker in Implementation::ALL {
        stage.make(256, "-J 8")?;
        // chattr(1) fails on links and devices, which have no flags. `rm` would fail if any file were still
        // protected.
        let work = format!(
            "{STATFS_SCRIPT}\ntree churn $top --seed 31\nsync\n{STATFS_SCRIPT}\nchattr -R -f -ia $top || true\nrm -r $top/*\nsync\n{STATFS_SCRIPT}"
        );
        let during = stage.mounted(maker, "rw", &work)?;
        outputs.push(
            during
                + &stage.mounted(Implementation::Kernel, "ro", STATFS_SCRIPT)?
                + &stage.mounted(Implementation::Ours, "ro", STATFS_SCRIPT)?,
        );
    }
    ensure!(outputs[0] == outputs[1], "the kernel says\n{}and ours\n{}", outputs[0], outputs[1]);
    Ok(())
}
