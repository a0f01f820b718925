//! Clears setuid, setgid and file capabilities when a file's owner or content changes. With
//! `HANDLE_KILLPRIV_V2`, the kernel leaves that to the server.

use fuse::Errno;
use fuse::abi::{FATTR_GID, FATTR_KILL_SUIDGID, FATTR_UID, SetattrIn};
use gfs2_fs::{AttributeChanges, Error, FileSystem, FileType, Flags, Namespace};

const SETUID: u32 = 0o4000;
const SETGID: u32 = 0o2000;
const GROUP_EXECUTES: u32 = 0o010;

/// Returns `mode` without setuid, and without setgid if the file is group-executable
/// (`setattr_should_drop_suidgid`).
fn without_suid_sgid(mode: u32) -> u32 {
    let group = if mode & GROUP_EXECUTES != 0 { SETGID } else { 0 };
    mode & !SETUID & !group
}

fn drop_capabilities(fs: &FileSystem, ino: u64) -> Result<(), Error> {
    match fs.remove_xattr(ino, Namespace::Security, b"capability") {
        Err(Error::Refused(Errno::NODATA)) => Ok(()),
        done => done,
    }
}

/// A mode change that ignores the immutable and append-only flags, because it results from a change that was
/// allowed.
fn mode_change(mode: u32) -> AttributeChanges {
    AttributeChanges {
        mode: Some(mode),
        ignored_flags: Flags::IMMUTABLE | Flags::APPEND_ONLY,
        ..AttributeChanges::default()
    }
}

/// Removes a file's capabilities and its setuid and setgid bits before a write.
pub fn drop_all(fs: &FileSystem, ino: u64) -> Result<(), Error> {
    let inode = fs.attributes(ino)?;
    if inode.has_xattrs {
        drop_capabilities(fs, ino)?;
    }
    if without_suid_sgid(inode.mode) != inode.mode {
        fs.set_attributes(ino, &mode_change(without_suid_sgid(inode.mode)))?;
    }
    Ok(())
}

/// Clears the setgid bit after an unprivileged caller outside the file's group has changed its ACL.
pub fn drop_setgid(fs: &FileSystem, ino: u64) -> Result<(), Error> {
    let mode = fs.attributes(ino)?.mode;
    if mode & SETGID == 0 {
        return Ok(());
    }
    fs.set_attributes(ino, &mode_change(mode & !SETGID)).map(drop)
}

/// Removes capabilities, and adds the clearing of setuid and setgid to `changes`, if the SETATTR request
/// requires that.
pub fn apply_to_setattr(
    fs: &FileSystem,
    ino: u64,
    setattr: &SetattrIn,
    changes: AttributeChanges,
) -> Result<AttributeChanges, Error> {
    let is = |bits: u32| setattr.valid & bits != 0;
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
    Ok(if without_suid_sgid(mode) == mode {
        changes
    } else {
        AttributeChanges { mode: Some(without_suid_sgid(mode)), ..changes }
    })
}
