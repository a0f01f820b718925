//! The ioctls of fstrim(8), chattr(1) and lsattr(1).

use fuse::abi::{
    FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR, FS_IOC_GETFLAGS, FS_IOC_SETFLAGS, FsXattr, IoctlIn, TrimRange,
};
use fuse::{Answer, Errno};
use gfs2_fs::{FileRequest, FileType, Flags};
use rustix::thread::CapabilitySet;

use super::{Handler, Outcome, errno_of};
use crate::attributes::{chattr_flags, flags_of_chattr, flags_of_fsxattr, fsxattr};
use crate::caller::Caller;

impl Handler {
    /// Handles the FITRIM ioctl of fstrim(8).
    pub(super) fn trim(&self, files: &FileRequest<'_>, caller: Caller, bytes: &[u8]) -> Outcome {
        if !caller.has(CapabilitySet::SYS_ADMIN) {
            return Err(Errno::PERM);
        }
        let args = TrimRange::from_bytes(bytes).ok_or(Errno::INVAL)?;
        let range = args.start..args.start.saturating_add(args.len);
        let len = files.trim(range, args.minlen).map_err(errno_of)?;
        Ok(Answer::Ioctl(0, TrimRange { len, ..args }.to_bytes()))
    }

    pub(super) fn ioctl(&self, files: &FileRequest<'_>, ino: u64, args: &IoctlIn, bytes: &[u8]) -> Outcome {
        let inode = files.attributes(ino).map_err(errno_of)?;
        let is_directory = inode.file_type() == Some(FileType::Directory);
        let set = |flags: Option<(Flags, Flags)>| {
            let (wanted, mask) = flags.ok_or(Errno::OPNOTSUPP)?;
            if wanted.contains(Flags::APPEND_ONLY) && !inode.flags.contains(Flags::APPEND_ONLY) {
                self.prepare_append_only(ino)?;
            }
            files.set_flags(ino, wanted, mask).map_err(errno_of)?;
            self.invalidate_attributes(ino);
            self.sync_change(&inode).map_err(errno_of)?;
            Ok(Answer::Ioctl(0, Vec::new()))
        };
        match args.cmd {
            FS_IOC_GETFLAGS => Ok(Answer::Ioctl(0, chattr_flags(&inode).to_ne_bytes().to_vec())),
            FS_IOC_FSGETXATTR => Ok(Answer::Ioctl(0, fsxattr(&inode).to_bytes())),
            FS_IOC_SETFLAGS => {
                let bits = bytes.first_chunk().map(|bits| u32::from_ne_bytes(*bits)).ok_or(Errno::INVAL)?;
                set(flags_of_chattr(bits, is_directory))
            }
            FS_IOC_FSSETXATTR => {
                set(flags_of_fsxattr(&FsXattr::from_bytes(bytes).ok_or(Errno::INVAL)?, is_directory))
            }
            _ => Err(Errno::NOTTY),
        }
    }
}
