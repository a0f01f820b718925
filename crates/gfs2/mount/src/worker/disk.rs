//! Opens the mount's device, and finds out how access to it is coordinated.

use std::path::Path;

use block::{Device, FileDevice};
use gfs2_fs::{OpenError, Options};
use nbd::NbdDisk;

use super::error::{WorkerError, system};
use crate::options::MountRequest;
use crate::start::DRBD_SOCKET_VARIABLE;
use crate::sync_window;

/// The lock protocol of a mount, with the lock table if the file system has one.
pub(super) enum Locking {
    /// The file system was made for one node.
    Local,
    /// A cluster file system is mounted with `lock_nolock`, so other nodes must be kept out.
    Exclusive(String),
    Shared(String),
}

impl Locking {
    pub fn of(request: &MountRequest) -> Result<Self, WorkerError> {
        let device = FileDevice::open(&request.device, false).map_err(system("cannot open the device"))?;
        let own = match gfs2_fs::lock_table(&device) {
            Err(OpenError::Damaged(gfs2_fs::Error::Disk(why))) if device.is_read_only().unwrap_or(false) => {
                return Err(WorkerError::Unreadable(why));
            }
            table => table?.or_else(|| request.is_shared.then(String::new)),
        };
        match own {
            None => Ok(Self::Local),
            // Ignore `locktable=`: the superblock's name is the one that other nodes use.
            Some(own) if request.options.is_nolock => Ok(Self::Exclusive(own)),
            Some(own) => Ok(Self::Shared(request.lock_table.clone().unwrap_or(own))),
        }
    }

    pub fn shared_table(&self) -> Option<&str> {
        match self {
            Self::Shared(table) => Some(table),
            Self::Local | Self::Exclusive(_) => None,
        }
    }

    /// The part of the `memory` option that is for the inodes that the kernel caches.
    pub fn inode_bytes(&self, request: &MountRequest) -> u64 {
        self.shared_table().map_or(0, |_| request.options.memory_bytes / 4)
    }
}

/// The block device, and the file system's options as far as the device allows them.
pub(super) struct Disk {
    device: FileDevice,
    options: Options,
    is_shared: bool,
}

impl Disk {
    pub fn open(request: &MountRequest, locking: &Locking) -> Result<Self, WorkerError> {
        let mut options = request.options.clone();
        options.memory_bytes -= locking.inode_bytes(request);
        let device = FileDevice::open(&request.device, !options.spectator)
            .map_err(system("cannot open the device"))?;
        if device.is_read_only().map_err(system("cannot open the device"))? {
            if !options.read_only {
                return Err(WorkerError::WriteProtected);
            }
            options.spectator = true;
        }
        Ok(Self { device, options, is_shared: locking.shared_table().is_some() })
    }

    pub fn drop_cache(&self) -> Result<(), WorkerError> {
        self.device.drop_cache().map_err(system("cannot drop the device's page cache"))
    }

    /// A DRBD device has the sector size of its NBD export, so this check covers both paths to the data.
    pub fn check_sector_size(&self) -> Result<(), WorkerError> {
        if self.is_shared
            && let Some(topology) = self.device.topology().map_err(system("cannot open the device"))?
        {
            gfs2_fs::check_sector_size(&self.device, topology.logical_sector_bytes)?;
        }
        Ok(())
    }

    /// Chooses the path to the data: DRBD's socket, direct I/O, or the device's page cache.
    pub fn into_data_path(self) -> Result<(Box<dyn Device>, Options), WorkerError> {
        let Self { device, mut options, is_shared } = self;
        let drbd_socket = std::env::var_os(DRBD_SOCKET_VARIABLE);
        options.is_device_uncached = drbd_socket.is_some()
            || is_shared
            || sync_window::is_needed() && sync_window::allows_direct_io(&device);
        let device: Box<dyn Device> = match drbd_socket {
            Some(socket) => {
                // An open descriptor would prevent the DRBD device from becoming Secondary.
                drop(device);
                Box::new(
                    NbdDisk::open(Path::new(&socket)).map_err(system("cannot connect to the DRBD daemon"))?,
                )
            }
            None if options.is_device_uncached => {
                Box::new(device.shared().map_err(system("cannot open the device"))?)
            }
            None => Box::new(device),
        };
        Ok((device, options))
    }
}
