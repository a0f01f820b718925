//! What a session learns from the secondary's stamp and from its own cursors.

use anyhow::ensure;

use super::last_copies::on_secondary;
use super::{Lockstep, Sites, change, fill};

const NOTHING_IS_KEPT: &str = "[ -z \"$(find /srv/b? -name .lockstep-geo-kept)\" ]";

fn synced() -> anyhow::Result<Sites> {
    let sites = Sites::start(&[Lockstep], Lockstep, "", &[])?;
    fill(&sites)?;
    sites.begin()?;
    sites.check_arrival()?;
    Ok(sites)
}

/// The secondary is read-only again by the time that the session looks.
pub fn foreign_write() -> anyhow::Result<()> {
    let sites = synced()?;
    let pool = sites.pool();
    let secondary = sites.secondary();
    sites.session("stop")?;
    change(&sites, "echo unsent >x/y/1")?;
    let status = pool.run(secondary, "gluster volume geo-replication s status")?;
    for part in ["secondary of gluster-00-servers::v", "Complete up to: 2", "Written by a client: no"] {
        ensure!(status.contains(part), "{status}");
    }
    pool.run(secondary, "gluster volume set s features.read-only off; sleep 2")?;
    sites.mount_secondary("/mnt/s")?;
    pool.run_at_client("echo newest >/mnt/s/x/y/1 && umount /mnt/s")?;
    pool.run(secondary, "gluster volume set s features.read-only on; sleep 2")?;
    pool.run(secondary, "gluster volume geo-replication s status | grep 'Written by a client: 2'")?;

    sites.session("start")?;
    pool.wait_for(0, &format!("{} status | grep -q 'a client has written'", fixtures::program().display()))?;
    pool.run(secondary, "grep -q newest /srv/b?/x/y/1")?;
    sites.session("create force")?;
    on_secondary(
        &sites,
        "grep -q unsent /srv/b?/x/y/1; [ \"$(cat /srv/b?/.lockstep-geo-kept/*)\" = newest ]
         getfattr -n trusted.lockstep.geo-path /srv/b?/.lockstep-geo-kept/* | grep -q '\"/x/y/1\"'",
    )
}

pub fn second_primary() -> anyhow::Result<()> {
    let sites = synced()?;
    let pool = sites.pool();
    pool.run(0, "gluster volume create w gluster-00-servers:/srv/w force && gluster volume start w")?;
    let create = format!("{} create push-pem force", sites.command().replace(" v ", " w "));
    sites.session("stop")?;
    let said = pool.run(0, &format!("! {create} 2>&1"))?;
    ensure!(said.contains("it is the copy of gluster-00-servers::v"), "{said}");
    sites.session("delete")?;
    pool.run(0, &create).map(drop)
}

/// The secondary loses a disk, and then files behind its bricks' backs.
pub fn repairs() -> anyhow::Result<()> {
    let sites = synced()?;
    let pool = sites.pool();
    let brick = "gluster-01-servers:/srv/b1";
    pool.run(sites.secondary(), &format!(
        "gluster volume reset-brick s {brick} start; rm -r /srv/b1; gluster volume reset-brick s {brick} {brick} commit force"
    ))?;
    sites.check_arrival()?;
    pool.run(
        sites.secondary(),
        "for file in /srv/b?/x/y/[12]; do find /srv/b? -samefile $file -delete; done",
    )?;
    change(&sites, "echo more >>x/y/1")?;
    sites.check_arrival()
}

/// Files are deleted after they have migrated, so that only the new brick has their records.
pub fn new_brick_and_quota() -> anyhow::Result<()> {
    let sites = synced()?;
    let pool = sites.pool();
    sites.session("stop")?;
    pool.run(0, "gluster volume add-brick v gluster-00-servers:/srv/b2 force && gluster volume rebalance v start force")?;
    pool.wait_for(0, "gluster volume rebalance v status | grep -q completed")?;
    change(&sites, "rm x/y/[0-9]*")?;
    sites.session("start")?;
    on_secondary(&sites, NOTHING_IS_KEPT)?;
    sites.compare()?;

    pool.run(0, "gluster volume quota v enable && gluster volume quota v limit-usage /x 7GB")?;
    pool.run(sites.secondary(), "gluster volume quota s enable")?;
    pool.wait_for(sites.secondary(), "gluster volume quota s list /x | grep -q 7.0GB")?;
    pool.run(0, "gluster volume quota v remove /x && gluster volume quota v limit-usage /x/y 5GB")?;
    on_secondary(
        &sites,
        "gluster volume quota s list /x/y | grep -q 5.0GB; [ -z \"$(gluster volume quota s list /x | grep 7.0GB)\" ]",
    )
}
