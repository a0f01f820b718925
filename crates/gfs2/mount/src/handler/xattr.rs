//! Requests on extended attributes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use fuse::{Answer, Errno};
use gfs2_fs::{FileRequest, Namespace, SetXattrMode};

use super::{Handler, Outcome, errno_of};
use crate::privileges;

/// The flags of setxattr(2).
const XATTR_CREATE: u32 = 1;
const XATTR_REPLACE: u32 = 2;

impl Handler {
    pub(super) fn xattr(&self, files: &FileRequest<'_>, ino: u64, name: &OsStr, size: u32) -> Outcome {
        let (space, name) = split_name(name)?;
        xattr_reply(files.xattr(ino, space, name).map_err(errno_of)?, size)
    }

    pub(super) fn xattr_names(&self, files: &FileRequest<'_>, ino: u64, size: u32) -> Outcome {
        let names = files.xattr_names(ino).map_err(errno_of)?;
        xattr_reply(names.into_iter().flat_map(|name| name.into_iter().chain([0])).collect(), size)
    }

    pub(super) fn set_xattr(
        &self,
        files: &FileRequest<'_>,
        ino: u64,
        name: &OsStr,
        value: &[u8],
        flags: u32,
        extended_flags: u32,
    ) -> Outcome {
        let (space, name) = split_name(name)?;
        let how = match flags {
            XATTR_CREATE => SetXattrMode::Create,
            XATTR_REPLACE => SetXattrMode::Replace,
            _ => SetXattrMode::Any,
        };
        files.set_xattr(ino, space, name, value, how).map_err(errno_of)?;
        if extended_flags & fuse::abi::SETXATTR_ACL_KILL_SGID != 0 {
            privileges::drop_setgid(files, ino).map_err(errno_of)?;
        }
        Ok(Answer::Done)
    }

    pub(super) fn remove_xattr(&self, files: &FileRequest<'_>, ino: u64, name: &OsStr) -> Outcome {
        let (space, name) = split_name(name)?;
        files.remove_xattr(ino, space, name).map(|()| Answer::Done).map_err(errno_of)
    }
}

fn split_name(name: &OsStr) -> Result<(Namespace, &[u8]), Errno> {
    Namespace::split(name.as_bytes()).ok_or(Errno::OPNOTSUPP)
}

/// Builds an xattr reply: the length if `size` is 0, otherwise the bytes, or ERANGE if they exceed `size`.
fn xattr_reply(bytes: Vec<u8>, size: u32) -> Outcome {
    match size as usize {
        0 => Ok(Answer::XattrSize(bytes.len() as u32)),
        capacity if capacity < bytes.len() => Err(Errno::RANGE),
        _ => Ok(Answer::Bytes(bytes)),
    }
}
