//! The disks of a drill's servers. Disk N is mounted at /diskN, and fstab says so.

use fixtures::Site;

use super::promise::Places;
use super::step::Step;

/// Mounts the disks after a boot, which the servers' minimal init does not.
pub const MOUNT_DISKS: &str =
    "for disk in $(grep -o '/disk[0-9]' /etc/fstab); do mountpoint -q $disk || mount $disk; done";

/// The smallest XFS that mkfs.xfs makes without being forced.
const MKFS: &str = "mkfs.xfs -q -f -K -d size=300m";

fn device(disk: u8) -> String {
    format!("/dev/xvd{}", char::from(b'a' + disk))
}

/// Gives a server the disks 1 to `count`, with XFS.
pub fn add_disks(site: &Site, server: &'static str, count: u8) {
    for disk in 1..=count {
        let volume = format!("{server}-{disk}");
        let device = device(disk);
        site.lab().add_disk_of_type("raw", server, &volume, &device);
        site.server(server).run(&format!(
            "{MKFS} {device}; mkdir /disk{disk}
            echo '{device} /disk{disk} xfs defaults,nofail 0 0' >> /etc/fstab; mount /disk{disk}"
        ));
    }
}

/// Puts a blank disk in the place of one that is not in use. The new disk is not mounted.
pub fn swap_disk(server: &'static str, disk: u8) -> Step {
    let script =
        format!("if mountpoint -q /disk{disk}; then umount /disk{disk}; fi; {MKFS} {}", device(disk));
    Step::run(server, script).discarding(Places::Below(server, format!("/disk{disk}/")))
}

pub fn mount_disks(server: &'static str) -> Step {
    Step::run(server, MOUNT_DISKS)
}
