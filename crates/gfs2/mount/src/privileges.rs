//! Privileges of a file that go when it changes hands or content: the kernel says when, and leaves it to the server
//! (`HANDLE_KILLPRIV_V2`).

use fuse::Errno;
use fuse::abi::{FATTR_GID, FATTR_KILL_SUIDGID, FATTR_UID, SetattrIn};
use gfs2_fs::{Changes, Error, FileSystem, FileType, Flags, Namespace};

const SET_USER: u32 = 0o4000;
const SET_GROUP: u32 = 0o2000;
const GROUP_EXECUTES: u32 = 0o010;

/// A mode without its privileges (`setattr_should_drop_suidgid`).
fn without(mode: u32) -> u32 {
    let group = if mode & GROUP_EXECUTES != 0 { SET_GROUP } else { 0 };
    mode & !SET_USER & !group
}

fn drop_capabilities(fs: &FileSystem, ino: u64) -> Result<(), Error> {
    match fs.remove_xattr(ino, Namespace::Security, b"capability") {
        Err(Error::Refused(Errno::NODATA)) => Ok(()),
        done => done,
    }
}

/// What follows from a change that was allowed is not forbidden by `chattr`.
fn to_mode(mode: u32) -> Changes {
    Changes { mode: Some(mode), despite: Flags::IMMUTABLE | Flags::APPEND_ONLY, ..Changes::default() }
}

/// The content of a file changes.
pub fn drop_all(fs: &FileSystem, ino: u64) -> Result<(), Error> {
    let inode = fs.attributes(ino)?;
    if inode.has_xattrs {
        drop_capabilities(fs, ino)?;
    }
    if without(inode.mode) != inode.mode {
        fs.set_attributes(ino, &to_mode(without(inode.mode)))?;
    }
    Ok(())
}

/// Who may not give files to a group has changed its access list.
pub fn drop_group(fs: &FileSystem, ino: u64) -> Result<(), Error> {
    let mode = fs.attributes(ino)?.mode;
    if mode & SET_GROUP == 0 {
        return Ok(());
    }
    fs.set_attributes(ino, &to_mode(mode & !SET_GROUP)).map(drop)
}

/// What SETATTR changes beside what it names.
pub fn after(fs: &FileSystem, ino: u64, asked: &SetattrIn, changes: Changes) -> Result<Changes, Error> {
    let is = |bits: u32| asked.valid & bits != 0;
    if !is(FATTR_KILL_SUIDGID | FATTR_UID | FATTR_GID) {
        return Ok(changes);
    }
    let inode = fs.attributes(ino)?;
    if inode.file_type() != Some(FileType::Regular) {
        return Ok(changes);
    }
    if inode.has_xattrs {
        drop_capabilities(fs, ino)?;
    }
    let mode = changes.mode.unwrap_or(inode.mode);
    Ok(if without(mode) == mode { changes } else { Changes { mode: Some(without(mode)), ..changes } })
}
