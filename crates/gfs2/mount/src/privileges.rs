//! Clears setuid, setgid and file capabilities when a file's owner or content changes. With
//! `HANDLE_KILLPRIV_V2`, the kernel leaves that to the server.

use fuse::Errno;
use gfs2_fs::{AttributeChanges, Attributes, Error, FileRequest, FileType, Flags, Namespace};
use rustix::thread::CapabilitySet;

use crate::caller::Caller;

const SETUID: u32 = 0o4000;
const SETGID: u32 = 0o2000;
const GROUP_EXECUTES: u32 = 0o010;

/// Returns `mode` without setuid, and without setgid unless the caller could set that and it has no effect on
/// execution (`setattr_should_drop_suidgid`).
fn without_set_id(mode: u32, gid: u32, caller: Caller) -> u32 {
    let keeps_setgid = mode & (SETGID | GROUP_EXECUTES) == SETGID
        && (caller.is_in_group(gid) || caller.has(CapabilitySet::FSETID));
    mode & !SETUID & !if keeps_setgid { 0 } else { SETGID }
}

fn drop_capabilities(files: &FileRequest<'_>, inode: &Attributes) -> Result<(), Error> {
    if !inode.has_xattrs {
        return Ok(());
    }
    let ino = inode.ino;
    let name = b"capability";
    // Reading first keeps an append-only file without capabilities from refusing the removal.
    match files
        .xattr(ino, Namespace::Security, name)
        .and_then(|_| files.remove_xattr(ino, Namespace::Security, name))
    {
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

/// Removes a file's capabilities before its content changes, and its set-ID bits unless `keeps_set_id` finds that the
/// caller has `CAP_FSETID`. Returns whether the mode has changed, which the kernel must then be told.
pub fn drop_before_change(
    files: &FileRequest<'_>,
    inode: &Attributes,
    caller: Caller,
    keeps_set_id: impl FnOnce() -> bool,
) -> Result<bool, Error> {
    drop_capabilities(files, inode)?;
    if inode.mode & (SETUID | SETGID) == 0 || keeps_set_id() {
        return Ok(false);
    }
    let mode = without_set_id(inode.mode, inode.gid, caller);
    if mode == inode.mode {
        return Ok(false);
    }
    files.set_attributes(inode.ino, &mode_change(mode)).map(|_| true)
}

/// Clears the setgid bit after an unprivileged caller outside the file's group has changed its ACL.
pub fn drop_setgid(files: &FileRequest<'_>, ino: u64) -> Result<(), Error> {
    let mode = files.attributes(ino)?.mode;
    if mode & SETGID == 0 {
        return Ok(());
    }
    files.set_attributes(ino, &mode_change(mode & !SETGID)).map(drop)
}

/// Removes capabilities, and adds the clearing of setuid and setgid to `changes`, if they name an owner or a group.
pub fn apply_to_chown(
    files: &FileRequest<'_>,
    ino: u64,
    caller: Caller,
    changes: AttributeChanges,
) -> Result<AttributeChanges, Error> {
    if changes.uid.is_none() && changes.gid.is_none() {
        return Ok(changes);
    }
    let inode = files.attributes(ino)?;
    if inode.file_type() == Some(FileType::Directory) {
        return Ok(changes);
    }
    drop_capabilities(files, &inode)?;
    let before = changes.mode.unwrap_or(inode.mode);
    let mode = without_set_id(before, inode.gid, caller);
    Ok(if mode == before { changes } else { AttributeChanges { mode: Some(mode), ..changes } })
}
