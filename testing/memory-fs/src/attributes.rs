//! Inode attributes, extended attributes and flags.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use fuse::abi::{
    AttrOut, FATTR_ATIME, FATTR_ATIME_NOW, FATTR_CTIME, FATTR_GID, FATTR_KILL_SUIDGID, FATTR_MODE,
    FATTR_MTIME, FATTR_MTIME_NOW, FATTR_SIZE, FATTR_UID, FS_IOC_FSGETXATTR, FS_IOC_FSSETXATTR,
    FS_IOC_GETFLAGS, FS_IOC_SETFLAGS, FsXattr, IoctlIn, ROOT_ID, SetattrIn,
};
use fuse::{Answer, Errno};

use crate::node::{Body, State, now};
use crate::{CACHE_TIMEOUT, MemoryFs, Outcome, REQUESTS_ATTRIBUTE};

/// Returns the new value of one timestamp in a SETATTR request. `given` and `present` are bits of
/// `set.valid`: with `present` the result is the current time, with only `given` it is `at`, and with neither
/// it is `None`.
fn time(set: &SetattrIn, given: u32, present: u32, at: (u64, u32)) -> Option<Duration> {
    match set.valid & (given | present) {
        0 => None,
        bits if bits & present != 0 => Some(now()),
        _ => Some(Duration::new(at.0, at.1)),
    }
}

fn apply(state: &mut State, set: &SetattrIn) -> Result<(), Errno> {
    let has = |bit| set.valid & bit != 0;
    if has(FATTR_SIZE) {
        let Body::File(content) = &mut state.body else { return Err(Errno::INVAL) };
        content.resize(set.size);
        state.modified();
    }
    if has(FATTR_UID) || has(FATTR_GID) {
        state.uid = if has(FATTR_UID) { set.uid } else { state.uid };
        state.gid = if has(FATTR_GID) { set.gid } else { state.gid };
        if !matches!(state.body, Body::Directory(..)) {
            state.drop_privileges();
        }
    }
    if has(FATTR_KILL_SUIDGID) {
        state.drop_privileges();
    }
    if has(FATTR_MODE) {
        state.mode = state.mode & libc::S_IFMT | set.mode & !libc::S_IFMT;
    }
    state.atime = time(set, FATTR_ATIME, FATTR_ATIME_NOW, (set.atime, set.atimensec)).unwrap_or(state.atime);
    state.mtime = time(set, FATTR_MTIME, FATTR_MTIME_NOW, (set.mtime, set.mtimensec)).unwrap_or(state.mtime);
    state.ctime = time(set, FATTR_CTIME, 0, (set.ctime, set.ctimensec)).unwrap_or_else(now);
    Ok(())
}

/// Builds an xattr reply: the length if `size` is 0, otherwise the bytes, or ERANGE if they exceed `size`.
fn sized(value: &[u8], size: u32) -> Outcome {
    match size as usize {
        0 => Ok(Answer::XattrSize(value.len() as u32)),
        size if size < value.len() => Err(Errno::RANGE),
        _ => Ok(Answer::Bytes(value.to_vec())),
    }
}

impl MemoryFs {
    pub(crate) fn attributes(&self, node: u64) -> Outcome {
        let attr = self.nodes.get(node)?.lock().attributes(node);
        Ok(Answer::Attr(AttrOut::new(attr, CACHE_TIMEOUT)))
    }

    pub(crate) fn set_attributes(&self, node: u64, set: &SetattrIn) -> Outcome {
        apply(&mut self.nodes.get(node)?.lock(), set)?;
        self.attributes(node)
    }

    pub(crate) fn get_xattr(&self, node: u64, name: &OsStr, size: u32) -> Outcome {
        if node == ROOT_ID && name == REQUESTS_ATTRIBUTE {
            return sized(&self.requests(), size);
        }
        let node = self.nodes.get(node)?;
        let state = node.lock();
        sized(state.xattrs.get(name).ok_or(Errno::NODATA)?, size)
    }

    pub(crate) fn list_xattrs(&self, node: u64, size: u32) -> Outcome {
        let node = self.nodes.get(node)?;
        let state = node.lock();
        let names: Vec<u8> = state.xattrs.keys().flat_map(|name| [name.as_bytes(), b"\0"].concat()).collect();
        sized(&names, size)
    }

    pub(crate) fn set_xattr(&self, node: u64, name: &OsStr, value: &[u8], flags: u32) -> Outcome {
        if name.as_bytes().starts_with(b"system.") {
            return Err(Errno::OPNOTSUPP);
        }
        let node = self.nodes.get(node)?;
        let mut state = node.lock();
        match (state.xattrs.contains_key(name), flags as i32) {
            (true, libc::XATTR_CREATE) => return Err(Errno::EXIST),
            (false, libc::XATTR_REPLACE) => return Err(Errno::NODATA),
            _ => {}
        }
        state.xattrs.insert(name.to_owned(), value.to_owned());
        state.ctime = now();
        Ok(Answer::Done)
    }

    pub(crate) fn remove_xattr(&self, node: u64, name: &OsStr) -> Outcome {
        let node = self.nodes.get(node)?;
        let mut state = node.lock();
        state.xattrs.remove(name).ok_or(Errno::NODATA)?;
        state.ctime = now();
        Ok(Answer::Done)
    }

    /// Handles the chattr(1) and project ID ioctls. The values are stored but have no effect.
    pub(crate) fn ioctl(&self, node: u64, ioctl: &IoctlIn, argument: &[u8]) -> Outcome {
        let node = self.nodes.get(node)?;
        let mut state = node.lock();
        match ioctl.cmd {
            FS_IOC_GETFLAGS => return Ok(Answer::Ioctl(0, state.inode_flags.to_ne_bytes().to_vec())),
            FS_IOC_SETFLAGS => {
                let flags = argument.first_chunk().ok_or(Errno::INVAL)?;
                state.inode_flags = u32::from_ne_bytes(*flags);
            }
            FS_IOC_FSGETXATTR => return Ok(Answer::Ioctl(0, state.project.to_bytes().to_vec())),
            FS_IOC_FSSETXATTR => state.project = FsXattr::from_bytes(argument).ok_or(Errno::INVAL)?,
            _ => return Err(Errno::NOTTY),
        }
        state.ctime = now();
        Ok(Answer::Ioctl(0, Vec::new()))
    }
}
