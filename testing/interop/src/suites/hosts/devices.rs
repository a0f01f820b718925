//! What the distribution's tools make of a DRBD device.

use super::machine::Name;
use super::mirror;
use super::site::Site;

/// alpha runs Lockstep and bravo the kernel's DRBD. The same questions get the same answers on both.
pub fn tools(site: &Site) -> anyhow::Result<()> {
    const QUESTIONS: &str = "
        drbdadm primary r0; mount /dev/drbd0 /srv; udevadm settle
        df --output=source,fstype,size,target | grep -E 'drbd|lockstep|loop'
        findmnt -no SOURCE /srv
        lsblk -dnbo SIZE,RO,MOUNTPOINT /dev/drbd0 | xargs
        (cd /srv; exec sleep 999) > /dev/null 2>&1 & sleep 1
        [ $(fuser -m /dev/drbd0 2> /dev/null) = $! ]; kill $!; wait
        umount /srv
        sleep 999 < /dev/drbd0 > /dev/null 2>&1 & sleep 1
        [ $(fuser /dev/drbd0 2> /dev/null) = $! ]; kill $!; wait
        vmstat 5 2 | awk 'END { print ($16 < 50 ? \"idle\" : \"waits for I/O\") }'
        drbdadm secondary r0";
    let [alpha, bravo] = site.pair();
    alpha.run("lockstep links enable drbd")?;
    mirror::create(site, 0, "/dev/vdb", "")?;
    alpha.run("mkfs.ext4 -q /dev/drbd0 100M; udevadm settle; drbdadm secondary r0")?;
    alpha.expect(QUESTIONS, &bravo.run(QUESTIONS)?)
}

/// Builds a resource as Ganeti does, on Lockstep and on the kernel's DRBD.
pub fn without_configuration(site: &Site) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    site.all("echo 'options drbd minor_count=128 usermode_helper=/bin/true' > /etc/modprobe.d/drbd.conf")?;
    alpha.run("lockstep links enable drbd")?;
    bravo.run("modprobe -r drbd; modprobe drbd")?;
    for (node, peer) in [(alpha, Name::Bravo), (bravo, Name::Alpha)] {
        let own = node.name().address();
        let other = peer.address();
        node.run(&format!(
            "drbdmeta --force 3 v08 /dev/vdc 0 create-md
            drbdsetup new-resource resource3; drbdsetup new-minor resource3 3 0
            drbdsetup attach 3 /dev/vdb /dev/vdc 0 --size 32m; drbdsetup disk-options 3 --c-plan-ahead 0 --resync-rate 20M
            drbdsetup connect resource3 ipv4:{own}:11000 ipv4:{other}:11000 --protocol C"
        ))?;
    }
    alpha.wait("drbdsetup cstate 3 | grep -x Connected")?;
    alpha.run("head -c 32M /dev/urandom > /run/data; drbdsetup primary 3 --force; dd if=/run/data of=/dev/drbd3 bs=1M conv=fsync")?;
    alpha.wait("drbdsetup dstate 3 | grep -x UpToDate/UpToDate")?;
    bravo.expect(
        "dd if=/dev/vdb bs=1M count=32 iflag=direct status=none | cksum",
        &alpha.run("cksum < /run/data")?,
    )
}
