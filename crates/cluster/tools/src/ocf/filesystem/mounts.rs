//! Finds a `Filesystem` resource in the mount table. No mounted file system is touched, because it may hang.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use block::mountinfo::Mount;

/// The number of the block device at `path`.
fn device_number(path: &str) -> Option<u64> {
    let found = path.starts_with("/dev/").then(|| fs::metadata(path).ok()).flatten()?;
    found.file_type().is_block_device().then(|| found.rdev())
}

/// The mount table, as it concerns the resource that mounts `device` on `directory`.
pub struct Mounts<'a> {
    pub table: Vec<Mount>,
    pub device: &'a str,
    pub directory: &'a str,
}

impl Mounts<'_> {
    /// Only a block device can be recognized for certain. With any other `device`, every mount counts.
    fn is_of_device(&self, mount: &Mount) -> bool {
        let is_same = |number: u64| {
            device_number(&mount.source) == Some(number)
                || rustix::fs::makedev(mount.device.0, mount.device.1) == number
        };
        !self.device.starts_with("/dev/")
            || mount.source == self.device
            || device_number(self.device).is_some_and(is_same)
    }

    fn position(&self) -> Option<usize> {
        self.table.iter().position(|mount| mount.point == self.directory && self.is_of_device(mount))
    }

    pub fn is_mounted(&self) -> bool {
        self.position().is_some()
    }

    /// Another file system that programs would get in the resource's directory.
    pub fn stranger(&self) -> Option<&Mount> {
        self.table.iter().rfind(|mount| mount.point == self.directory).filter(|top| !self.is_of_device(top))
    }

    /// The mount point that a stop has to unmount next: that of the latest mount on top of the resource's, below it, or
    /// bound to it, and at last its own.
    pub fn next_to_unmount(&self) -> Option<&str> {
        let later = &self.table[self.position()?..];
        let own = &later[0];
        // The options tell the subvolumes of a Btrfs apart.
        let is_bound = |mount: &Mount| {
            self.device.starts_with("/dev/")
                && (mount.device, &mount.super_options) == (own.device, &own.super_options)
                && Path::new(&mount.root).starts_with(&own.root)
        };
        let is_below = |mount: &Mount| Path::new(&mount.point).starts_with(self.directory);
        later.iter().rfind(|mount| is_below(mount) || is_bound(mount)).map(|mount| mount.point.as_str())
    }

    /// The number of the resource's block device, if nothing in this table uses that device. A mount in another
    /// namespace is then left over from the resource, and is not the copy of somebody else's.
    pub fn released_device(&self) -> Option<u64> {
        let number = device_number(self.device)?;
        (!self.table.iter().any(|mount| holds(mount, number))).then_some(number)
    }
}

/// Btrfs and FUSE report an anonymous device, so only their source identifies the block device.
fn holds(mount: &Mount, device: u64) -> bool {
    match mount.device {
        (0, _) => device_number(&mount.source) == Some(device),
        (major, minor) => rustix::fs::makedev(major, minor) == device,
    }
}

/// The mount point to release next in another namespace's `table`: the root if it is on the block device `device`,
/// and otherwise that of the latest mount of the device or below one.
pub fn next_leftover(table: &[Mount], device: u64) -> Option<&str> {
    let points: Vec<&str> =
        table.iter().filter(|mount| holds(mount, device)).map(|mount| mount.point.as_str()).collect();
    if points.contains(&"/") {
        return Some("/");
    }
    let is_below = |mount: &&Mount| points.iter().any(|point| Path::new(&mount.point).starts_with(point));
    table.iter().rfind(is_below).map(|mount| mount.point.as_str())
}

#[cfg(test)]
mod tests {
    use block::mountinfo::parse;

    use super::Mounts;

    /// Each line has the device's number, the root, the mount point, the source and the superblock's options.
    fn mounts(lines: &[&str]) -> Mounts<'static> {
        let mount = |line: &&str| {
            let [number, root, point, source, options] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!()
            };
            parse(&format!("2 1 {number} {root} {point} rw - ext4 {source} {options}")).unwrap()
        };
        Mounts { table: lines.iter().map(mount).collect(), device: "/dev/absent0", directory: "/srv" }
    }

    const OWN: &str = "147:0 / /srv /dev/absent0 rw";
    const OTHER: &str = "0:9 / /srv tmpfs rw";

    #[test]
    fn another_file_system_in_the_directory_is_not_the_resource() {
        for (lines, is_mounted, is_hidden) in
            [(&[OTHER][..], false, true), (&[OWN, OTHER], true, true), (&[OTHER, OWN], true, false)]
        {
            let mounts = mounts(lines);
            assert_eq!(
                (mounts.is_mounted(), mounts.stranger().is_some()),
                (is_mounted, is_hidden),
                "{lines:?}"
            );
        }
    }

    #[test]
    fn a_stop_unmounts_what_holds_the_device_and_nothing_else() {
        let mut mounts = mounts(&[
            OTHER,
            OWN,
            "147:0 /www /var/www /dev/absent0 rw",
            "147:0 /home /home /dev/absent0 rw,subvol=/home",
            "0:8 / /srv/cache tmpfs rw",
            "0:7 / /srv2 tmpfs rw",
        ]);
        let mut unmounted = Vec::new();
        while let Some(point) = mounts.next_to_unmount().map(str::to_owned) {
            mounts.table.remove(mounts.table.iter().rposition(|mount| mount.point == point).unwrap());
            unmounted.push(point);
        }
        assert_eq!(unmounted, ["/srv/cache", "/var/www", "/srv"]);
    }
}
