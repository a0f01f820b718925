//! Compares the statfs counters of the two implementations.

use anyhow::ensure;

use super::stage::{Maker, Stage, TOTALS};

/// After the same workload, both implementations must report the same usage, while mounted and after
/// remounting.
pub fn same_after_the_same_work(stage: &mut Stage) -> anyhow::Result<()> {
    let mut said = Vec::new();
    for maker in Maker::ALL {
        stage.make(256, "-J 8")?;
        // chattr(1) fails on links and devices, which have no flags. `rm` would fail if any file were still
        // protected.
        let work = format!(
            "{TOTALS}\ntree churn $top --seed 31\nsync\n{TOTALS}\nchattr -R -f -ia $top || true\nrm -r $top/*\nsync\n{TOTALS}"
        );
        let during = stage.mounted(maker, "rw", &work)?;
        said.push(
            during
                + &stage.mounted(Maker::Kernel, "ro", TOTALS)?
                + &stage.mounted(Maker::Ours, "ro", TOTALS)?,
        );
    }
    ensure!(said[0] == said[1], "the kernel says\n{}and ours\n{}", said[0], said[1]);
    Ok(())
}
