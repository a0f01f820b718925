//! Inspects the file system that holds a brick.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use block::mountinfo::{self, Mount};
use gluster_api::DiskStatus;
use gluster_engine::store::LocalBrickInfo;

/// Finds the mount that contains a path: the deepest mount point above it, and the last one mounted there.
fn mount(path: &Path) -> Option<Mount> {
    let mounts = mountinfo::own().ok()?.into_iter();
    mounts.filter(|mount| path.starts_with(&mount.point)).max_by_key(|mount| mount.point.len())
}

/// Whether /proc/mounts lists a superblock option before the mount's own: the generic flags and SELinux's.
fn is_generic(option: &&str) -> bool {
    matches!(
        option.split_once('=').map_or(*option, |(name, _)| name),
        "sync"
            | "dirsync"
            | "mand"
            | "lazytime"
            | "seclabel"
            | "context"
            | "fscontext"
            | "defcontext"
            | "rootcontext"
    )
}

/// Merges the options of a mount and of its superblock into the list that /proc/mounts has and GlusterFS prints.
/// Both lists start with `ro` or `rw`.
fn merge_options(of_mount: &str, of_superblock: &str) -> String {
    // An SELinux context is quoted if it contains commas.
    let mut is_quoted = false;
    let mut superblock = of_superblock
        .split(|letter: char| {
            is_quoted ^= letter == '"';
            letter == ',' && !is_quoted
        })
        .peekable();
    let mut mount = of_mount.split(',');
    let is_read_only = [mount.next(), superblock.next()].contains(&Some("ro"));
    let mut merged = vec![if is_read_only { "ro" } else { "rw" }];
    merged.extend(std::iter::from_fn(|| superblock.next_if(is_generic)));
    merged.extend(mount.chain(superblock));
    merged.join(",")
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
        inode_bytes: inode_bytes(&mount.source, &mount.kind),
        mount_options: merge_options(&mount.options, &mount.super_options),
        file_system: mount.kind,
        device: mount.source,
        free_bytes: sizes.f_bfree * sizes.f_frsize,
        block_bytes: sizes.f_bsize,
        total_bytes: sizes.f_blocks * sizes.f_frsize,
        inodes: sizes.f_files,
        free_inodes: sizes.f_ffree,
    })
}

/// Describes a local brick for its store file.
pub fn locate(path: &Path, port: u16) -> LocalBrickInfo {
    let real = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let below = mount(&real).and_then(|mount| {
        let below = real.strip_prefix(&mount.point).ok()?;
        Some(format!("/{}", below.display()))
    });
    LocalBrickInfo {
        port,
        real_path: real.display().to_string(),
        mount_directory: below.unwrap_or_else(|| "/".into()),
        file_system: file_system_id(path),
    }
}

/// Returns 0 if the path cannot be read.
pub fn file_system_id(path: &Path) -> u64 {
    rustix::fs::statvfs(path).map_or(0, |sizes| sizes.f_fsid)
}

#[cfg(test)]
mod tests {
    use super::merge_options;

    #[test]
    fn options_are_in_the_order_of_proc_mounts() {
        assert_eq!(merge_options("rw,relatime", "rw"), "rw,relatime");
        assert_eq!(
            merge_options("rw,noatime", r#"ro,sync,context="u:r:t:s0:c1,c2",inode64"#),
            r#"ro,sync,context="u:r:t:s0:c1,c2",noatime,inode64"#
        );
    }
}
