//! Attaching a file system to a directory, without fusermount.

use std::ffi::CString;
use std::fmt::Write;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;

use rustix::mount::{MountFlags, UnmountFlags};

use crate::device::Device;

/// The parameters of a FUSE mount.
///
/// Mount tables show the type as `fuse.` or `fuseblk.` followed by the subtype. The kernel always adds that
/// prefix, and `findmnt -t` and `df -t` need the full name.
#[derive(Clone, Debug)]
pub struct Mount<'a> {
    /// The source shown in mount tables. With `block_bytes`, the path of the block device.
    pub source: &'a str,
    /// The part of the file system type after the dot.
    pub subtype: &'a str,
    /// The block size, for a file system on a block device (`fuseblk`).
    ///
    /// The kernel then claims the device exclusively, so it cannot be mounted again or formatted. Also,
    /// syncfs(2) sends SYNCFS (Linux 6.18), and unmounting waits for the reply to DESTROY, which other mounts
    /// do not receive.
    pub block_bytes: Option<u32>,
    /// `NOSUID`, `NODEV`, `RDONLY` and the other flags that the kernel enforces itself.
    pub flags: MountFlags,
    /// Type and permissions of the root inode, as `st_mode`.
    pub root_mode: u32,
    /// The user that the file system belongs to (`user_id=`).
    pub user: u32,
    /// The group that the file system belongs to (`group_id=`).
    pub group: u32,
    /// Whether users other than `user` may access the mount (`allow_other`).
    pub allow_other: bool,
    /// Whether the kernel checks permissions by mode, owner and group (`default_permissions`).
    pub default_permissions: bool,
    /// Maximum size of one READ (`max_read=`). By default the kernel's `max_pages` applies.
    pub max_read_bytes: Option<u32>,
}

impl Mount<'_> {
    fn data(&self, device: &Device) -> String {
        let mut data = format!(
            "fd={},rootmode={:o},user_id={},group_id={}",
            device.as_fd().as_raw_fd(),
            self.root_mode,
            self.user,
            self.group
        );
        for (wanted, word) in
            [(self.allow_other, ",allow_other"), (self.default_permissions, ",default_permissions")]
        {
            data.push_str(if wanted { word } else { "" });
        }
        for (value, word) in [(self.max_read_bytes, "max_read"), (self.block_bytes, "blksize")] {
            if let Some(bytes) = value {
                // Writing to a String does not fail.
                let _ = write!(data, ",{word}={bytes}");
            }
        }
        data
    }

    /// Mounts on `target` and returns the device, on which the kernel's INIT already waits. Needs CAP_SYS_ADMIN.
    pub fn attach(&self, target: &Path) -> io::Result<Device> {
        self.attach_labelled(target, &[])
    }

    /// [`Self::attach`] with SELinux's options, such as `context="…"`.
    ///
    /// # Errors
    /// Also `InvalidInput` if the kernel has no SELinux, or refuses a label.
    pub fn attach_labelled(&self, target: &Path, labels: &[String]) -> io::Result<Device> {
        let device = Device::unattached()?;
        let data = CString::new([&[self.data(&device)], labels].concat().join(","))?;
        let kind = if self.block_bytes.is_some() { "fuseblk" } else { "fuse" };
        let kind = format!("{kind}.{}", self.subtype);
        rustix::mount::mount(self.source, target, kind, self.flags, data.as_c_str())
            .map_err(|errno| mount_error(errno, labels))?;
        Ok(device)
    }
}

/// Explains EINVAL, which is all that the kernel returns for an SELinux option that it refuses.
fn mount_error(errno: rustix::io::Errno, labels: &[String]) -> io::Error {
    if errno != rustix::io::Errno::INVAL || labels.is_empty() {
        return errno.into();
    }
    let hint = if labels.iter().any(|label| label.starts_with("defcontext=")) {
        "SELinux does not support defcontext= on FUSE mounts; use context="
    } else {
        "check that SELinux is enabled, and that its policy knows the label"
    };
    io::Error::new(io::ErrorKind::InvalidInput, format!("the kernel refuses `{}`: {hint}", labels.join(",")))
}

/// Replaces all flags of a mounted file system. The server is not notified, and no other option can be
/// changed.
///
/// # Errors
/// From mount(2): EBUSY if it is to become read-only while files are open for writing.
pub fn remount(target: &Path, flags: MountFlags) -> io::Result<()> {
    Ok(rustix::mount::mount_remount(target, flags, c"")?)
}

/// Unmounts; refused with EBUSY while anything on it is open. The session's server must be running.
pub fn unmount(target: &Path) -> io::Result<()> {
    Ok(rustix::mount::unmount(target, UnmountFlags::NOFOLLOW)?)
}

/// Unmounts lazily (`MNT_DETACH`): the mount disappears at once and ends when its last user is gone.
pub fn detach(target: &Path) -> io::Result<()> {
    Ok(rustix::mount::unmount(target, UnmountFlags::NOFOLLOW | UnmountFlags::DETACH)?)
}

/// Aborts the FUSE connection of the file system with this device number, so that all its requests fail.
///
/// This frees a dead server that is stuck in the kernel waiting for its own reply. Mounts the `fusectl` file
/// system if necessary.
///
/// # Errors
/// `NotFound` if there is no such file system.
pub fn abort((major, minor): (u32, u32)) -> io::Result<()> {
    const CONNECTIONS: &str = "/sys/fs/fuse/connections";
    // This fails if it is already mounted.
    let _ = rustix::mount::mount("none", CONNECTIONS, "fusectl", MountFlags::empty(), None);
    std::fs::write(format!("{CONNECTIONS}/{}/abort", major << 20 | minor), "1")
}

/// The mount(8) options that the kernel handles itself: each keyword, its flag, and whether the keyword sets
/// or clears it.
pub const FLAGS: &[(&str, MountFlags, bool)] = &[
    ("ro", MountFlags::RDONLY, true),
    ("rw", MountFlags::RDONLY, false),
    ("nosuid", MountFlags::NOSUID, true),
    ("suid", MountFlags::NOSUID, false),
    ("nodev", MountFlags::NODEV, true),
    ("dev", MountFlags::NODEV, false),
    ("noexec", MountFlags::NOEXEC, true),
    ("exec", MountFlags::NOEXEC, false),
    ("sync", MountFlags::SYNCHRONOUS, true),
    ("async", MountFlags::SYNCHRONOUS, false),
    ("dirsync", MountFlags::DIRSYNC, true),
    ("noatime", MountFlags::NOATIME, true),
    ("atime", MountFlags::NOATIME, false),
    ("nodiratime", MountFlags::NODIRATIME, true),
    ("diratime", MountFlags::NODIRATIME, false),
    ("relatime", MountFlags::RELATIME, true),
    ("norelatime", MountFlags::RELATIME, false),
    ("strictatime", MountFlags::STRICTATIME, true),
    ("silent", MountFlags::SILENT, true),
    ("loud", MountFlags::SILENT, false),
];

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::mount_error;

    #[test]
    fn a_refused_label_is_named_with_its_remedy() {
        let error = |errno, label: &str| mount_error(errno, &[format!("{label}=\"u:r:t\"")]);
        assert!(error(Errno::INVAL, "defcontext").to_string().ends_with("use context="));
        assert!(
            error(Errno::INVAL, "context").to_string().contains("`context=\"u:r:t\"`: check that SELinux")
        );
        assert_eq!(Errno::from_io_error(&error(Errno::BUSY, "context")), Some(Errno::BUSY));
        assert_eq!(Errno::from_io_error(&mount_error(Errno::INVAL, &[])), Some(Errno::INVAL));
    }
}
