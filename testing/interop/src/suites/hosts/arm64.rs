//! delta, an arm64 server, exchanges files with x86 servers: alpha runs Lockstep, and bravo the originals.
//!
//! arm64 numbers `O_DIRECT` and `O_DIRECTORY` differently, so all files are opened with `O_DIRECT`.

use super::guest::Guest;
use super::machine::Name;
use super::site::Site;

pub const TRIO: &[Name] = &[Name::Alpha, Name::Bravo, Name::Delta];

/// Writes a file of random data, and returns its checksum.
fn write(guest: &Guest, path: &str) -> anyhow::Result<String> {
    guest.run(&format!(
        "head -c 3M /dev/urandom > /run/data
        dd if=/run/data of={path} bs=1M oflag=direct conv=fsync status=none; cksum < /run/data"
    ))
}

fn expect(guest: &Guest, path: &str, checksum: &str) -> anyhow::Result<()> {
    guest.expect(&format!("dd if={path} bs=1M iflag=direct status=none | cksum"), checksum)
}

/// Each server has a volume of its own name, and mounts all three.
pub fn gluster(site: &Site) -> anyhow::Result<()> {
    let [alpha, bravo] = site.pair();
    let delta = site.guest(Name::Delta);
    delta.expect("uname -m; dpkg-query -Wf '${Architecture}' lockstep", "aarch64\narm64")?;
    [alpha, delta].into_iter().try_for_each(|guest| guest.run("lockstep links enable gluster").map(drop))?;
    site.all(
        "systemctl start glusterd; gluster volume create $HOSTNAME $HOSTNAME:/brick force
        gluster volume set $HOSTNAME performance.strict-o-direct on; gluster volume start $HOSTNAME",
    )?;
    site.all("for name in alpha bravo delta; do mkdir /srv/$name; mount -t glusterfs $name:/$name /srv/$name; done")?;
    for (writer, reader) in [(delta, alpha), (alpha, delta), (delta, bravo), (bravo, delta)] {
        for server in [writer, reader] {
            let path =
                format!("/srv/{}/{}-to-{}", server.name().text(), writer.name().text(), reader.name().text());
            expect(reader, &path, &write(writer, &path)?)?;
        }
    }
    site.each(|guest| guest.expect("find /srv/{alpha,bravo,delta} -type f | wc -l", "8"))
}

/// delta and the kernel's DRBD and GFS2 on bravo take turns on one mirror.
pub fn gfs2_on_drbd(site: &Site) -> anyhow::Result<()> {
    const CONFIGURATION: &str = "global { usage-count no; } resource r0 {
        device /dev/drbd0; disk /dev/vdb; meta-disk internal; net { verify-alg crc32c; csums-alg sha1; data-integrity-alg crc32c; }
        on bravo { address 10.0.0.3:7788; } on delta { address 10.0.0.5:7788; } }";
    const TAKE: &str = "drbdadm primary r0; mount -t gfs2 /dev/drbd0 /srv";
    const RELEASE: &str = "umount /srv; udevadm settle; drbdadm secondary r0";
    let bravo = site.guest(Name::Bravo);
    let delta = site.guest(Name::Delta);
    delta.run("lockstep links enable drbd gfs2")?;
    site.all(&format!("echo '{CONFIGURATION}' > /etc/drbd.conf; drbdadm create-md r0; drbdadm up r0"))?;
    delta.run(&format!(
        "drbdadm wait-connect r0; drbdadm new-current-uuid --clear-bitmap r0; drbdadm primary r0
        mkfs.gfs2 -O -K -p lock_nolock -J 16 /dev/drbd0 100000; {TAKE}"
    ))?;
    for (writer, reader) in [(delta, bravo), (bravo, delta)] {
        let path = format!("/srv/{}", writer.name().text());
        let checksum = write(writer, &path)?;
        writer.run(RELEASE)?;
        reader.run(TAKE)?;
        expect(reader, &path, &checksum)?;
    }
    delta.run(RELEASE)?;
    bravo.run("drbdadm primary r0; $(dpkg-divert --truename /usr/sbin/fsck.gfs2) -n /dev/drbd0").map(drop)
}
