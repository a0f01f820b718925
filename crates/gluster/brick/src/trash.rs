//! `features/trash`: keeps deleted files, and the contents of truncated ones, below a directory in the brick's root.
//!
//! Bricks do this without a client, yet their names and gfids must agree. A directory gets its gfid from a client's
//! first lookup, as in upstream. A name has the client's time, and a copy's gfid is derived from that name.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use gluster_format::brick::INTERNAL_TRASH_GFID;
use gluster_format::brick::TRASH_GFID;
use gluster_format::fop::{ANONYMOUS_FD, Request};
use gluster_format::open_flags::O_TRUNC;
use gluster_format::{Gfid, ROOT, brick};
use jiff::Timestamp;
use rustix::fs::{Access, AtFlags, FileType, Mode, OFlags, Stat, XattrFlags};
use rustix::io::{Errno, Result};
use sha2::{Digest, Sha256};
use uuid::Builder;

use crate::client::Call;
use crate::credentials::CredentialsGuard;
use crate::disk::{EMPTY_PATH, Fd};
use crate::handle::{Directory, LINKS_OF_ONE_NAME, Location, is_valid_name, link_count};
use crate::migration::is_link_file;
use crate::object::Object;
use crate::policy::{CurrentPolicy, TrashPolicy};
use crate::snapshot::Captures;
use crate::store::Store;

/// The subdirectory for what self-heal and rebalance remove.
const INTERNAL_NAME: &[u8] = b"internal_op";

const ACCESS_ACL: &str = "system.posix_acl_access";

/// The xattrs of a fragment and of a sharded file. A brick has only a part of such a file, so a copy would be useless.
const PARTIAL_FILE_MARKS: [&str; 2] = ["trusted.ec.config", "trusted.glusterfs.shard.block-size"];

const COPY_BYTES: usize = 1 << 20;

/// How many versions of one file are kept from the same second.
const VERSIONS_MAX: usize = 1000;

impl TrashPolicy {
    /// Whether `name` can be the trash directory.
    pub fn accepts_directory(name: &str) -> bool {
        is_valid_name(name.as_bytes()) && name != brick::INTERNAL_DIR
    }

    /// Whether a request of this caller puts the file in the trash. Only a file's last name does.
    fn applies_to(&self, call: &Call<'_>, stat: &Stat) -> bool {
        (call.caller.pid >= 0 || self.keeps_internal)
            && link_count(stat) == LINKS_OF_ONE_NAME
            && stat.st_size as u64 <= self.file_bytes_max
    }

    /// Whether files are kept from the directory at `path`, which starts and ends with a slash.
    fn covers(&self, path: &[u8]) -> bool {
        let is_below = |top: &String| {
            let mut names = components(path);
            components(top.as_bytes()).all(|name| names.next() == Some(name))
        };
        !is_below(&self.directory) && !self.excluded.iter().any(is_below)
    }
}

/// The name that a file has in the trash while its own is being removed.
pub struct TrashLink {
    directory: Fd,
    name: Vec<u8>,
}

impl TrashLink {
    /// Takes the file out of the trash again, because its own name could not be removed.
    pub fn discard(self) -> Result<()> {
        self.directory.unlink(&self.name, AtFlags::empty())
    }
}

#[derive(Debug)]
pub struct Trash {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    captures: Arc<Captures>,
    /// The disk was too full for the trash directories.
    lacks_directories: AtomicBool,
}

impl Trash {
    pub fn new(store: &Arc<Store>, policy: &Arc<CurrentPolicy>, captures: &Arc<Captures>) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            captures: Arc::clone(captures),
            lacks_directories: false.into(),
        }
    }

    /// Creates the trash directories, or renames the existing one to its configured name. A full disk only
    /// postpones that, so that a restored brick can be read.
    pub fn prepare_trash(&self, policy: &TrashPolicy) -> Result<()> {
        let outcome = self.place_directories(policy);
        let is_full = matches!(outcome, Err(Errno::NOSPC | Errno::DQUOT));
        self.lacks_directories.store(is_full, Relaxed);
        if is_full { Ok(()) } else { outcome }
    }

    /// Repeats a [`Self::prepare_trash`] that a full disk has postponed.
    pub fn complete_setup(&self) {
        if let Some(policy) = self.policy.get().trash.as_ref()
            && self.lacks_directories.load(Relaxed)
        {
            // Each file that cannot be kept is logged.
            let _ = self.prepare_trash(policy);
        }
    }

    fn place_directories(&self, policy: &TrashPolicy) -> Result<()> {
        let root = &self.store.tree().root;
        let name = policy.directory.as_bytes();
        match self.store.tree().directory(&TRASH_GFID).and_then(|_| self.store.tree().location(&TRASH_GFID)) {
            Ok(Location { parent: ROOT, name: old }) if old == name => {}
            // A rename would replace an empty directory, whose handle would then be left behind.
            Ok(_) if root.fd.stat(name).is_ok() => return Err(Errno::EXIST),
            Ok(Location { parent, name: old }) => {
                let parent = self.store.directory(&parent)?;
                let _guard = self.store.lock_inode(&TRASH_GFID);
                self.store
                    .tree()
                    .move_directory(&TRASH_GFID, &ROOT, name, || parent.fd.rename(&old, &*root.fd, name))?;
            }
            Err(_) => self.make_fixed_directory(root, name, &TRASH_GFID)?,
        }
        if policy.keeps_internal && self.store.tree().directory(&INTERNAL_TRASH_GFID).is_err() {
            // The name may belong to a directory that a user made earlier, with a gfid of its own.
            let gfid = self.store.resolve(&ROOT, name)?.ok_or(Errno::NOENT)?;
            self.make_fixed_directory(&*self.store.directory(&gfid)?, INTERNAL_NAME, &INTERNAL_TRASH_GFID)?;
        }
        Ok(())
    }

    fn make_fixed_directory(&self, parent: &Directory, name: &[u8], gfid: &Gfid) -> Result<()> {
        let _creation_guard = self.store.tree().lock_name(parent, name);
        let (directory, _) = ensure_directory(&parent.fd, name, Mode::from_raw_mode(0o755))?;
        let directory = Object::Open(directory);
        if directory.xattr(brick::GFID)?.is_some_and(|own| own != gfid) {
            return Ok(());
        }
        self.store.tree().add_directory(gfid, &parent.gfid, name)?;
        directory.set_xattr(brick::GFID, gfid, XattrFlags::empty())
    }

    /// Whether a request would remove, rename or replace one of the trash's own directories.
    pub fn displaces_trash(&self, policy: &TrashPolicy, request: &Request<'_>) -> bool {
        let is_fixed = |(parent, name): (Gfid, &[u8])| match self.store.resolve(&parent, name) {
            Ok(Some(gfid)) => gfid == TRASH_GFID || gfid == INTERNAL_TRASH_GFID && policy.keeps_internal,
            _ => false,
        };
        matches!(request, Request::RmDir(_) | Request::Rename(_))
            && request.footprint().is_some_and(|reach| reach.names().any(is_fixed))
    }

    /// Links a file into the trash before its name is unlinked. The caller may lack the right to rename it there.
    pub fn link_into_trash(
        &self,
        call: &Call<'_>,
        parent: &Directory,
        name: &[u8],
        stat: &Stat,
    ) -> Option<TrashLink> {
        let policy = self.policy.get();
        let trash: &TrashPolicy = policy.trash.as_ref().filter(|trash| trash.applies_to(call, stat))?;
        {
            let _credentials = CredentialsGuard::assume(call.caller);
            parent.fd.access(Access::WRITE_OK | Access::EXEC_OK).ok()?;
        }
        let (file, gfid) = self.store.tree().entry(parent, name).ok()?;
        // The gfid of a link file lives on in another subvolume. One that has data is the source of a migration.
        if is_link_file(&file).ok()? {
            self.keep_copy(trash, call, gfid.filter(|_| stat.st_size > 0)?, &file, stat);
            return None;
        }
        let link = |directory: &Fd, kept: &[u8]| parent.fd.link(name, &**directory, kept);
        self.keep(trash, call, &parent.gfid, name, link)
    }

    /// Copies a file into the trash if the request is going to cut it.
    pub fn copy_into_trash(&self, trash: &TrashPolicy, call: &Call<'_>, request: &Request<'_>) {
        if let Some((gfid, file, stat)) = self.file_to_cut(call, request) {
            self.keep_copy(trash, call, gfid, &file, &stat);
        }
    }

    fn keep_copy(&self, trash: &TrashPolicy, call: &Call<'_>, gfid: Gfid, file: &Object, stat: &Stat) {
        if PARTIAL_FILE_MARKS.iter().any(|mark| matches!(file.xattr(mark), Ok(Some(_)))) {
            return;
        }
        let names = self.store.names(file, stat).ok().filter(|_| trash.applies_to(call, stat));
        let Some(Location { parent, name }) = names.and_then(|mut names| names.pop()) else { return };
        let copy = |directory: &Fd, kept: &[u8]| {
            let copy = directory.open(b".", OFlags::TMPFILE | OFlags::WRONLY, Mode::RUSR)?;
            copy_data(&file.pin()?.open(OFlags::RDONLY)?, &copy, stat.st_size as u64)?;
            copy_permissions(file, &copy, 0o777)?;
            // GlusterFS's client hangs on a file without a gfid that is not on the brick to which its name hashes.
            let digest = Sha256::new().chain_update(gfid).chain_update(kept).finalize();
            let gfid =
                Builder::from_random_bytes(std::array::from_fn(|at| digest[at])).into_uuid().into_bytes();
            copy.set_xattr(EMPTY_PATH, brick::GFID, &gfid, XattrFlags::CREATE)?;
            let copy = Object::Open(copy).pin()?;
            self.store.tree().add_file(&gfid, &copy)?;
            copy.link(directory, kept).or_else(|errno| self.store.tree().remove(&gfid).and(Err(errno)))
        };
        self.keep(trash, call, &parent, &name, copy);
    }

    /// The regular file that a request makes shorter, if the caller may do so.
    fn file_to_cut(&self, call: &Call<'_>, request: &Request<'_>) -> Option<(Gfid, Object, Stat)> {
        let (fd, gfid, size) = match request {
            Request::Truncate(r) => (None, r.gfid, r.offset),
            Request::FTruncate(r) => (Some(r.fd), r.gfid, r.offset),
            Request::Open(r) if r.flags.intersects(O_TRUNC) => (None, r.gfid, 0),
            _ => return None,
        };
        let file = self.store.inode_of_fd(call, fd.unwrap_or(ANONYMOUS_FD), &gfid).ok()?;
        if fd.is_none() {
            let inode = file.pin().ok()?;
            let _credentials = CredentialsGuard::assume(call.caller);
            inode.fd().access(Access::WRITE_OK).ok()?;
        }
        let stat = file.stat().ok()?;
        (FileType::from_raw_mode(stat.st_mode).is_file() && stat.st_size as u64 > size)
            .then_some((gfid, file, stat))
    }

    /// Calls `make` with the directory and a free name under which the trash keeps an entry. As in upstream, a
    /// failure does not stop the request, so that files can be deleted from a full disk.
    fn keep(
        &self,
        trash: &TrashPolicy,
        call: &Call<'_>,
        parent: &Gfid,
        name: &[u8],
        make: impl Fn(&Fd, &[u8]) -> Result<()>,
    ) -> Option<TrashLink> {
        let path = self.store.tree().path(parent).ok().filter(|path| trash.covers(path))?;
        let sent = call.caller.time.map(|time| time.s as i64).filter(|&second| second > 0);
        let time = sent.and_then(|second| Timestamp::from_second(second).ok()).unwrap_or_else(Timestamp::now);
        let stamp = time.strftime("_%F_%H%M%S_+0000").to_string();
        let kept = self.mirror_directories(trash, call, &path).and_then(|directory| {
            for version in 0..VERSIONS_MAX {
                let suffix = if version == 0 { String::new() } else { format!(".{version}") };
                let name = [name, stamp.as_bytes(), suffix.as_bytes()].concat();
                if directory.stat(&name).is_err() {
                    self.captures.before_name_change(&directory, &name);
                    return make(&directory, &name).map(|()| TrashLink { directory, name });
                }
            }
            Err(Errno::EXIST)
        });
        if let Err(errno) = &kept {
            let file = [&path, name].concat();
            let root = self.store.config().directory.display();
            tracing::warn!("cannot keep {root}{} in the trash: {errno}", file.escape_ascii());
        }
        kept.ok()
    }

    /// Opens the directory of the trash that stands for the one at `path`. Creates missing directories with the
    /// permissions of their originals, so that the trash shows a file only to users who could see it before.
    fn mirror_directories(&self, trash: &TrashPolicy, call: &Call<'_>, path: &[u8]) -> Result<Fd> {
        let mut original = Arc::clone(&self.store.tree().root.fd);
        let mut mirror = original.open_directory(trash.directory.as_bytes())?;
        if call.caller.pid < 0 {
            mirror = mirror.open_directory(INTERNAL_NAME)?;
        }
        for name in components(path) {
            original = original.open_directory(name)?;
            self.captures.before_name_change(&mirror, name);
            let (directory, is_new) = ensure_directory(&mirror, name, Mode::RWXU)?;
            if is_new {
                copy_permissions(&Object::Open(Arc::clone(&original)), &directory, 0o7777)?;
            }
            mirror = directory;
        }
        Ok(mirror)
    }
}

fn components(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|&byte| byte == b'/').filter(|name| !name.is_empty())
}

/// Opens a subdirectory, and tells whether it had to be created.
fn ensure_directory(parent: &Fd, name: &[u8], mode: Mode) -> Result<(Fd, bool)> {
    match parent.mkdir(name, mode) {
        made @ (Ok(()) | Err(Errno::EXIST)) => Ok((parent.open_directory(name)?, made.is_ok())),
        Err(errno) => Err(errno),
    }
}

/// Copies the owner, the access ACL, and the bits of the mode that are in `mask`.
fn copy_permissions(from: &Object, to: &Fd, mask: u32) -> Result<()> {
    let stat = from.stat()?;
    to.chown(Some(stat.st_uid), Some(stat.st_gid))?;
    if let Ok(Some(acl)) = from.xattr(ACCESS_ACL) {
        to.set_xattr(EMPTY_PATH, ACCESS_ACL, &acl, XattrFlags::empty())?;
    }
    to.chmod(Mode::from_raw_mode(stat.st_mode & mask))
}

fn copy_data(from: &Fd, to: &Fd, size: u64) -> Result<()> {
    let mut offset: u64 = 0;
    while offset < size {
        match from.copy(offset, &**to, offset, COPY_BYTES)? {
            0 => break,
            copied => offset += copied as u64,
        }
    }
    Ok(())
}
