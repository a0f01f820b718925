//! A pair that runs every product at once. alpha writes to ext4 on DRBD, to a shared GFS2 and to a GlusterFS volume.

use super::bed::{Stage, Start};
use super::load::Load;
use super::machine::Name;
use super::site::Site;
use super::{manual, mirror};

pub const ON_DRBD: Load = Load::of_file("load-drbd", "/srv/mirror/load");
pub const ON_GFS2: Load = Load::of_file("load-gfs2", "/srv/shared/load");
pub const ON_GLUSTER: Load = Load::of_file("load-gluster", "/srv/data/load");
pub const LOADS: [Load; 3] = [ON_DRBD, ON_GFS2, ON_GLUSTER];

pub static PRODUCTS: Stage = Stage { name: "products", start: Start::Stage(&manual::GFS2), build };

fn build(site: &Site) -> anyhow::Result<()> {
    let alpha = site.guest(Name::Alpha);
    mirror::create(site, 1, "/dev/vdc", "startup { become-primary-on alpha; }")?;
    site.both(
        "lockstep links enable gluster; systemctl enable --now glusterd; mkdir /bricks /srv/data /srv/mirror",
    )?;
    alpha.run(
        "mkfs.ext4 -q -E nodiscard /dev/drbd1 2G
        echo '/dev/drbd1 /srv/mirror ext4 _netdev,nofail,x-systemd.device-timeout=0 0 0' >> /etc/fstab
        gluster peer probe bravo
        gluster --mode=script volume create data replica 2 alpha:/bricks/data bravo:/bricks/data force
        gluster volume start data",
    )?;
    site.both(
        "echo 'alpha:/data /srv/data glusterfs _netdev,backup-volfile-servers=bravo 0 0' >> /etc/fstab
        systemctl daemon-reload; mount -a; sync -f /",
    )?;
    LOADS.into_iter().try_for_each(|load| load.enable(alpha))?;
    verify(site)
}

/// Checks that all loads go on and have lost nothing, that both nodes are healthy, and that none was fenced.
pub fn verify(site: &Site) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    ON_DRBD.verify(site, alpha)?;
    bravo.wait("mountpoint /srv/shared; mountpoint /srv/data")?;
    ON_GFS2.verify(site, bravo)?;
    ON_GLUSTER.verify(site, bravo)?;
    site.wait_until_healthy()?;
    site.expect_fenced(&[])
}

/// Prints what a restart of any daemon or a new mount would change.
pub const IDENTITY: &str = r"pgrep -af '^[^ ]* ?(drbd (daemon|worker)|cluster daemon|glusterd|glusterfsd|mount\.g)' | cut -c-60
    grep ' /srv/' /proc/self/mountinfo";
