//! The path on which the kubelet wants a claim.

use std::fmt;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use block::mountinfo::{self, Mount};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use tonic::Status;

use crate::errors::{failed, require};
use crate::messages::{VolumeUsage, unit};
use crate::volume_id::VolumeId;

const FILE_SYSTEM: &str = "fuse.glusterfs";

/// A directory of one mount of a volume, as the mount table names it.
#[derive(Eq, PartialEq)]
pub struct Place {
    pub device: (u32, u32),
    pub root: String,
}

impl Place {
    pub fn of(mount: &Mount) -> Self {
        // The kernel adds this once it has dropped the directory's name from its cache.
        Self { device: mount.device, root: mount.root.trim_end_matches("//deleted").to_owned() }
    }
}

/// The topmost mount of a volume on `point`.
pub fn volume_on(point: &Path) -> io::Result<Option<Mount>> {
    Ok(mountinfo::own()?
        .into_iter()
        .rfind(|mount| Path::new(&mount.point) == point && mount.kind == FILE_SYSTEM))
}

/// Whether the daemon of the mount on `point` has ended.
pub fn is_dead(point: &Path) -> bool {
    matches!(gluster_connections::health::degradation(point), Err(Errno::NOTCONN | Errno::CONNABORTED))
}

/// Unmounts without waiting for the volume. Processes that still use it keep it.
pub fn detach(point: &Path) -> io::Result<()> {
    while volume_on(point)?.is_some() {
        unmount(point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)?;
    }
    Ok(())
}

pub struct Target(PathBuf);

impl Target {
    /// Resolves only the parent, because a mount on the path may hang.
    pub fn new(path: &str) -> Result<Self, Status> {
        require("target path", !path.is_empty())?;
        let path = Path::new(path);
        let (parent, name) = (path.parent().zip(path.file_name()).filter(|_| path.is_absolute()))
            .ok_or_else(|| {
                Status::invalid_argument(format!("`{}` is no absolute path of a directory", path.display()))
            })?;
        Ok(Self(parent.canonicalize().unwrap_or_else(|_| parent.to_owned()).join(name)))
    }

    /// The kubelet has created the parent. If that is not visible, a mount here would not reach the pod, which would then
    /// write to the node's disk.
    pub fn check_parent(&self) -> Result<(), Status> {
        if self.0.parent().is_some_and(Path::is_dir) {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "the plug-in does not see the parent of {self}: set the chart's `node.kubeletDirectory` to the kubelet's --root-dir"
        )))
    }

    pub fn mount(&self) -> io::Result<Option<Mount>> {
        volume_on(&self.0)
    }

    /// Whether `place` is mounted here. A dead mount is removed, and any other one is an error.
    pub fn shows(&self, place: &Place, id: &VolumeId) -> Result<bool, Status> {
        match self.mount().map_err(failed("cannot list the mounts"))? {
            None => Ok(false),
            Some(mount) if Place::of(&mount) == *place => Ok(true),
            Some(_) if is_dead(&self.0) => {
                detach(&self.0).map(|()| false).map_err(failed(format_args!("cannot unmount {self}")))
            }
            Some(_) => {
                Err(Status::already_exists(format!("{self} has another volume than {id}, or other options")))
            }
        }
    }

    /// The bind mount takes its flags, such as `ro`, from the mount of `directory`, so it never exists without them.
    pub fn bind(&self, directory: &OwnedFd) -> io::Result<()> {
        if !self.0.exists() {
            std::fs::create_dir(&self.0)?;
        }
        Ok(mount_bind(format!("/proc/self/fd/{}", directory.as_raw_fd()), &self.0)?)
    }

    pub fn remove(&self) -> io::Result<()> {
        detach(&self.0)?;
        std::fs::remove_dir(&self.0)
            .or_else(|why| if why.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(why) })
    }

    /// The space and inodes that df(1) shows, or what is wrong with the claim.
    pub fn usage(&self) -> Result<Vec<VolumeUsage>, String> {
        let degradation = gluster_connections::health::degradation(&self.0).map_err(|errno| match errno {
            Errno::NOTCONN | Errno::CONNABORTED => {
                "the mount's daemon has ended, or has lost the claim to another node: delete the pod to mount again".to_owned()
            }
            errno => format!("the mount does not report its health: {}", io::Error::from(errno)),
        })?;
        degradation.map_or(Ok(()), Err)?;
        // statfs(2) answers for the whole volume if the directory is gone.
        let found = std::fs::read_dir(&self.0)
            .and_then(|_| Ok((rustix::fs::stat(&self.0)?, rustix::fs::statvfs(&self.0)?)));
        let space = match found {
            Ok((attributes, space)) if attributes.st_nlink > 0 => space,
            Err(why)
                if !matches!(why.kind(), io::ErrorKind::NotFound | io::ErrorKind::StaleNetworkFileHandle) =>
            {
                return Err(format!("the claim's directory cannot be read: {why}"));
            }
            _ => return Err("the claim's directory has been deleted".to_owned()),
        };
        let usage = |unit, scale: u64, [total, free, available]: [u64; 3]| {
            let scaled = |count: u64| i64::try_from(count.saturating_mul(scale)).unwrap_or(i64::MAX);
            VolumeUsage {
                available: scaled(available),
                total: scaled(total),
                used: scaled(total.saturating_sub(free)),
                unit,
            }
        };
        Ok(vec![
            usage(unit::BYTES, space.f_frsize, [space.f_blocks, space.f_bfree, space.f_bavail]),
            usage(unit::INODES, 1, [space.f_files, space.f_ffree, space.f_favail]),
        ])
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}
