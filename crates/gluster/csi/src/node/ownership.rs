//! Applies a pod's `fsGroup`, as the kubelet would with `fsGroupChangePolicy: OnRootMismatch`.
//!
//! Pods may change the tree meanwhile. So each file is opened without following links, and changed through its descriptor.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags};
use rustix::io::Errno;

/// Each level takes two descriptors.
const DEPTH_MAX: usize = 256;

const FILE_BITS: u32 = 0o660;
const DIRECTORY_BITS: u32 = 0o2770;

/// Gives a tree to `group`, with the right to read and write, unless its `top` has that already. The top changes last.
pub fn give_to_group(top: &OwnedFd, group: u32) -> io::Result<()> {
    let found = rustix::fs::fstat(top)?;
    if found.st_gid == group && found.st_mode & DIRECTORY_BITS == DIRECTORY_BITS {
        return Ok(());
    }
    give(top, group, 0)
}

fn give(inode: &OwnedFd, group: u32, depth: usize) -> io::Result<()> {
    let found = rustix::fs::fstat(inode)?;
    let kind = FileType::from_raw_mode(found.st_mode);
    if kind == FileType::Directory {
        give_contents(inode, group, depth)?;
    }
    if found.st_gid != group {
        rustix::fs::chownat(inode, "", None, Some(Gid::from_raw(group)), AtFlags::EMPTY_PATH)?;
    }
    let mode = found.st_mode | if kind == FileType::Directory { DIRECTORY_BITS } else { FILE_BITS };
    // chown(2) has cleared the set-ID bits.
    if kind != FileType::Symlink && (mode != found.st_mode || found.st_gid != group) {
        rustix::fs::chmod(format!("/proc/self/fd/{}", inode.as_raw_fd()), Mode::from_raw_mode(mode))?;
    }
    Ok(())
}

fn give_contents(directory: &OwnedFd, group: u32, depth: usize) -> io::Result<()> {
    if depth >= DEPTH_MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("it is over {DEPTH_MAX} directories deep"),
        ));
    }
    let listing = rustix::fs::openat(directory, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    for entry in Dir::new(listing)? {
        let entry = entry?;
        if [c".", c".."].contains(&entry.file_name()) {
            continue;
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let inode = rustix::fs::openat(directory, entry.file_name(), flags, Mode::empty());
        match inode.map_err(io::Error::from).and_then(|inode| give(&inode, group, depth + 1)) {
            Err(why) if matches!(Errno::from_io_error(&why), Some(Errno::NOENT | Errno::STALE)) => {}
            // One file in split brain, or too deep down, must not keep every pod from starting.
            Err(why) if Errno::from_io_error(&why).is_none_or(|errno| errno == Errno::IO) => {
                tracing::warn!("fsGroup is not applied to {:?}: {why}", entry.file_name());
            }
            given => given?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File, Permissions};
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_tree_changes_once_and_links_are_not_followed() {
        let scratch = tempfile::tempdir().unwrap();
        let path = |name| scratch.path().join(name);
        fs::create_dir_all(path("top/sub")).unwrap();
        for (name, mode) in [("top/sub/file", 0o500), ("outside", 0o400)] {
            fs::write(path(name), "").unwrap();
            fs::set_permissions(path(name), Permissions::from_mode(mode)).unwrap();
        }
        symlink(path("outside"), path("top/link")).unwrap();
        let group =
            if rustix::process::geteuid().is_root() { 2000 } else { rustix::process::getegid().as_raw() };
        let top = File::open(path("top")).unwrap().into();
        let found = |name| fs::metadata(path(name)).map(|it| (it.gid(), it.mode() & 0o7770)).unwrap();
        let outside = found("outside");
        give_to_group(&top, group).unwrap();
        assert_eq!(
            ["top", "top/sub", "top/sub/file"].map(found),
            [0o2770, 0o2770, 0o760].map(|mode| (group, mode))
        );
        assert_eq!(found("outside"), outside);
        fs::set_permissions(path("top/sub/file"), Permissions::from_mode(0o600)).unwrap();
        give_to_group(&top, group).unwrap();
        assert_eq!(found("top/sub/file"), (group, 0o600));
    }
}
