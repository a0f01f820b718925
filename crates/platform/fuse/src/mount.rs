//! Attaching a file system to a directory, without fusermount.

use std::ffi::CString;
use std::fmt::Write;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;

use rustix::mount::{MountFlags, UnmountFlags};

use crate::device::Device;

/// What mount(2) is told.
///
/// The type that mount tables show is `fuse.` or `fuseblk.` and the subtype. The kernel puts its part before the dot
/// whatever it is told, and `findmnt -t` and `df -t` want the whole of it.
#[derive(Clone, Debug)]
pub struct Mount<'a> {
    /// What mount tables show as the source; where there are `block_bytes`, the block device.
    pub source: &'a str,
    /// What mount tables show after the dot of the type.
    pub subtype: &'a str,
    /// For a file system on a block device (`fuseblk`), the size of its blocks. The kernel then opens the device for itself
    /// alone, so that nobody else mounts or formats it; syncfs(2) sends SYNCFS (6.18); and unmounting waits for the answer to
    /// DESTROY, which other mounts do not get.
    pub block_bytes: Option<u32>,
    /// `NOSUID`, `NODEV`, `RDONLY` and others that the kernel itself sees to.
    pub flags: MountFlags,
    /// Type and permissions of the root inode, as `st_mode`.
    pub root_mode: u32,
    /// The user that the file system belongs to (`user_id=`).
    pub user: u32,
    /// The group that the file system belongs to (`group_id=`).
    pub group: u32,
    /// Whether others than `user` may enter (`allow_other`).
    pub allow_other: bool,
    /// Whether the kernel checks permissions by mode, owner and group (`default_permissions`).
    pub default_permissions: bool,
    /// Limit of one READ in bytes (`max_read=`); without it the kernel's own (`max_pages`).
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
    ///
    /// # Errors
    /// From open(2) of /dev/fuse and from mount(2).
    pub fn attach(&self, target: &Path) -> io::Result<Device> {
        self.attach_labelled(target, &[])
    }

    /// [`Self::attach`] with SELinux's options, such as `context="…"`.
    ///
    /// # Errors
    /// Also EINVAL if the kernel has no SELinux, or refuses a label.
    pub fn attach_labelled(&self, target: &Path, labels: &[String]) -> io::Result<Device> {
        let device = Device::unattached()?;
        let data = CString::new([&[self.data(&device)], labels].concat().join(","))?;
        let kind = if self.block_bytes.is_some() { "fuseblk" } else { "fuse" };
        let kind = format!("{kind}.{}", self.subtype);
        rustix::mount::mount(self.source, target, kind, self.flags, data.as_c_str())?;
        Ok(device)
    }
}

/// Gives a mounted file system other `flags`, all of them. The server is not told, and nothing else can be changed.
///
/// # Errors
/// From mount(2): EBUSY where it becomes read-only while files are open for writing.
pub fn remount(target: &Path, flags: MountFlags) -> io::Result<()> {
    Ok(rustix::mount::mount_remount(target, flags, c"")?)
}

/// Unmounts; refused with EBUSY while anything on it is open. The session's server must be running.
///
/// # Errors
/// From umount2(2).
pub fn unmount(target: &Path) -> io::Result<()> {
    Ok(rustix::mount::unmount(target, UnmountFlags::NOFOLLOW)?)
}

/// Takes the mount out of the tree at once and ends it when the last user is gone (`MNT_DETACH`).
///
/// # Errors
/// From umount2(2).
pub fn detach(target: &Path) -> io::Result<()> {
    Ok(rustix::mount::unmount(target, UnmountFlags::NOFOLLOW | UnmountFlags::DETACH)?)
}

/// Ends the connection of the file system on a block device, whoever has it: all requests fail, and there are no more. For one whose server is dead and
/// does not end, as it waits in the kernel for an answer that only it could give. The kernel's list of connections is mounted if it is not.
///
/// # Errors
/// `NotFound` where there is no such file system.
pub fn abort((major, minor): (u32, u32)) -> io::Result<()> {
    const CONNECTIONS: &str = "/sys/fs/fuse/connections";
    // Where it cannot be mounted it may be there already.
    let _ = rustix::mount::mount("none", CONNECTIONS, "fusectl", MountFlags::empty(), None);
    std::fs::write(format!("{CONNECTIONS}/{}/abort", major << 20 | minor), "1")
}

/// Options of mount(8) that the kernel itself sees to, with the flag and whether the word sets it.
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
