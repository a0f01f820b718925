//! Inspects the file system that holds a brick.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use gluster_api::DiskStatus;

/// A line of /proc/self/mounts.
struct Mount {
    device: String,
    point: String,
    kind: String,
    options: String,
}

/// Finds the mount that contains a path: the deepest mount point above it, and the last one mounted there.
fn mount(path: &Path) -> Option<Mount> {
    let mounts = std::fs::read_to_string("/proc/self/mounts").ok()?;
    let all = mounts.lines().filter_map(|line| {
        // Spaces in names are written as \040.
        let mut words = line.split(' ').map(|word| word.replace("\\040", " "));
        Some(Mount {
            device: words.next()?,
            point: words.next()?,
            kind: words.next()?,
            options: words.next()?,
        })
    });
    all.filter(|mount| path.starts_with(&mount.point)).max_by_key(|mount| mount.point.len())
}

/// Reads the on-disk inode size from an ext2, ext3, ext4 or XFS superblock.
fn inode_bytes(device: &str, kind: &str) -> Option<u64> {
    let mut field = [0; 2];
    let disk = File::open(device).ok()?;
    match kind {
        // `s_inode_size`
        "ext2" | "ext3" | "ext4" => {
            disk.read_exact_at(&mut field, 1024 + 0x58).ok()?;
            Some(u16::from_le_bytes(field).into())
        }
        // `sb_inodesize`
        "xfs" => {
            disk.read_exact_at(&mut field, 104).ok()?;
            Some(u16::from_be_bytes(field).into())
        }
        _ => None,
    }
}

/// Collects the fields of `volume status … detail` for a brick's directory.
pub fn status(path: &Path) -> Option<DiskStatus> {
    let sizes = rustix::fs::statvfs(path).ok()?;
    let mount = mount(&std::fs::canonicalize(path).ok()?)?;
    Some(DiskStatus {
        inode_bytes: inode_bytes(&mount.device, &mount.kind),
        file_system: mount.kind,
        device: mount.device,
        mount_options: mount.options,
        free_bytes: sizes.f_bfree * sizes.f_frsize,
        block_bytes: sizes.f_bsize,
        total_bytes: sizes.f_blocks * sizes.f_frsize,
        inodes: sizes.f_files,
        free_inodes: sizes.f_ffree,
    })
}

/// Returns a brick's canonical path, its path below the mount point, and the file system id.
pub fn locate(path: &Path) -> (String, String, u64) {
    let real = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let below = mount(&real).and_then(|mount| {
        let below = real.strip_prefix(&mount.point).ok()?;
        Some(format!("/{}", below.display()))
    });
    let number = rustix::fs::statvfs(path).map_or(0, |sizes| sizes.f_fsid);
    (real.display().to_string(), below.unwrap_or_else(|| "/".into()), number)
}
