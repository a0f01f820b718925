//! Replacing the daemons under their mounts and devices: by an upgrade, after a crash, and after an OOM kill.

use super::bed::INSTALL;
use super::machine::Name;
use super::products;
use super::site::Site;

const MOUNTS: &str = "grep ' /srv/' /proc/self/mountinfo";

/// The command lines of the workers of alpha's DRBD daemon and of its two mounts.
const WORKERS: [&str; 3] = ["drbd worker", "mount.gfs2 --worker", "mount.glusterfs --worker"];

pub fn upgrade(site: &Site) -> anyhow::Result<()> {
    for node in site.pair() {
        let mounts = node.run(MOUNTS)?;
        node.run(INSTALL)?;
        node.run("lockstep upgrade --bricks; lockstep upgrade --check")?;
        node.expect(MOUNTS, &mounts)?;
        products::verify(site)?;
    }
    Ok(())
}

pub const CRASH: &str = "kill -KILL $worker";
pub const OOM_KILL: &str = "echo 1000 > /proc/$worker/oom_score_adj; echo f > /proc/sysrq-trigger";

/// Ends each worker in turn by the script `kill`.
pub fn end(site: &Site, kill: &str) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    let mounts = alpha.run(MOUNTS)?;
    for pattern in WORKERS {
        alpha.run(&format!(
            "worker=$(pgrep -f '^[^ ]* ?{pattern}')
            {kill}
            while [ -e /proc/$worker ]; do sleep 1; done"
        ))?;
        products::verify(site)?;
    }
    alpha.expect(MOUNTS, &mounts)
}
