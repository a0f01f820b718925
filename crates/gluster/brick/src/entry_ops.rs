//! Operations on directory entries: LOOKUP, LINK, UNLINK, RMDIR and RENAME.

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Link, Linked, Lookup, PrePost, Rename, Renamed, RmDir, Unlink};
use gluster_format::iatt::{Iatt, LACKS_STORED_TIMES};
use gluster_format::lease::FLUSH_ON_REUSE_KEY;
use gluster_format::{Gfid, ROOT, brick};
use rustix::fs::{AtFlags, FileType, XattrFlags};
use rustix::io::{Errno, Result};
use uuid::Uuid;

use crate::attributes::{self, TimeScope};
use crate::credentials::CredentialsGuard;
use crate::handle::Directory;
use crate::migration::is_link_file;
use crate::object::Object;
use crate::outcome::{Outcome, Success};
use crate::trash::TrashLink;
use crate::upcall::{UP_NLINK_FLAGS, UP_RENAME_FLAGS};
use crate::{Brick, Call};

/// The xdata key that requests a file's link count from before the operation.
const LINK_COUNT: &str = "get-link-count";

/// The xdata key that requests the block count of an unlinked file. Upstream's client subtracts a removed shard's
/// from that of the whole file (`GF_GET_FILE_BLOCK_COUNT`).
const BLOCK_COUNT: &str = "gf_get_file_block_count";

/// The `st_nlink` of a file with one name. The second link is its gfid handle.
pub const LINKS_OF_ONE_NAME: u64 = 2;

impl Brick {
    /// Handles LOOKUP by gfid (nameless lookup) or by name. A named lookup also assigns a missing gfid and
    /// repairs a missing handle.
    pub(crate) fn lookup(&self, call: &Call<'_>, request: &Lookup<'_>) -> Outcome<PrePost> {
        if let Some(found) = self.index.lookup(&request.parent, &request.name, &request.gfid) {
            let (gfid, stat, kind) = found?;
            let mut xdata = Dict::default();
            if let Some(kind) = kind.filter(|_| request.xdata.contains("glusterfs.index-ia-type-get-req")) {
                xdata.push(&b"glusterfs.index-ia-type-get-rsp"[..], Value::Uint(kind));
            }
            let inode = Iatt { ino: u64::MAX, ..attributes::iatt(Some(gfid), &stat, None) };
            return Ok(Success::with_xdata(PrePost { pre: inode, post: Iatt::default() }, xdata));
        }
        // `glfsheal` looks up the root as the entry "." of itself.
        let is_itself = *request.name == *b".";
        if request.name.is_empty() || is_itself {
            let gfid = if is_itself { request.parent } else { request.gfid };
            let found = self.inode(&gfid).or_else(|errno| {
                let is_requested = request.xdata.contains(brick::UNLINKED_LOOKUP);
                is_requested.then(|| self.open_inodes.any_object(&gfid)).flatten().ok_or(errno)
            });
            let object = found.map_err(|errno| if errno == Errno::STALE { Errno::NOENT } else { errno })?;
            self.account_inode(&gfid);
            let stat = object.stat()?;
            // The cache still holds a directory that was removed directly on the brick.
            if stat.st_nlink == 0 && FileType::from_raw_mode(stat.st_mode).is_dir() {
                self.tree.evict(&gfid);
                return Err(Errno::NOENT.into());
            }
            let times = self.times(&object)?;
            let inode = attributes::iatt(Some(gfid), &stat, times.as_ref());
            let xdata = self.xattr_fill(&object, gfid, &stat, &request.xdata);
            return Ok(Success::with_xdata(PrePost { pre: inode, post: Iatt::default() }, xdata));
        }
        let directory = self.parent(&request.parent, &request.name)?;
        let parent = self.attributes(&directory.object(), directory.gfid)?;
        let found = {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.fd.stat(&request.name)
        };
        let (object, gfid) = match found {
            Ok(_) => self.tree.entry(&directory, &request.name)?,
            Err(errno) => {
                let mut failed = crate::outcome::Failure::from(errno);
                failed.xdata = Dict::default();
                return Err(failed);
            }
        };
        let gfid = match gfid {
            Some(gfid) => Some(gfid),
            None => self.assign_gfid(&directory, &request.name, &object, &request.xdata)?,
        };
        if gfid.is_none() && !request.xdata.contains("gfidless-lookup") {
            return Err(Errno::NODATA.into());
        }
        let mut stat = object.stat()?;
        if let Some(gfid) = gfid
            && self.repair_handle(&directory, &request.name, &object, &gfid, &stat)?
        {
            stat = object.stat()?;
        }
        self.account_name(&directory.gfid, &request.name);
        let times = self.times(&object)?;
        let mut inode = attributes::iatt(gfid, &stat, times.as_ref());
        if times.is_none() && self.policy().stores_times && self.locks.is_mount(call.client.id) {
            inode.flags |= LACKS_STORED_TIMES;
        }
        let xdata = self.xattr_fill(&object, gfid.unwrap_or_default(), &stat, &request.xdata);
        Ok(Success::with_xdata(PrePost { pre: inode, post: parent }, xdata))
    }

    /// Restores a gfid handle that a power failure left missing or stale. Returns whether a repair was
    /// needed.
    fn repair_handle(
        &self,
        directory: &Directory,
        name: &[u8],
        object: &Object,
        gfid: &Gfid,
        stat: &rustix::fs::Stat,
    ) -> Result<bool> {
        if !FileType::from_raw_mode(stat.st_mode).is_dir() {
            // The handle counts as one link.
            let is_missing = stat.st_nlink < LINKS_OF_ONE_NAME;
            return if is_missing {
                self.tree.add_file(gfid, &object.pin()?).map(|()| true)
            } else {
                Ok(false)
            };
        }
        let is_handle_valid =
            || self.tree.is_cached(gfid) || self.tree.points_to(gfid, &directory.gfid, name);
        if is_handle_valid() {
            return Ok(false);
        }
        // A rename may be in progress. Wait for it, then check again.
        let _guard = self.inode_locks.lock(gfid);
        let is_here = self.tree.entry(directory, name).is_ok_and(|(_, found)| found == Some(*gfid));
        if !is_here || is_handle_valid() {
            return Ok(false);
        }
        self.tree.add_directory(gfid, &directory.gfid, name).map(|()| true)
    }

    /// Assigns the gfid that the client proposes to an inode that was created directly on the brick.
    fn assign_gfid(
        &self,
        directory: &Directory,
        name: &[u8],
        object: &Object,
        request_xdata: &Dict<'_>,
    ) -> Result<Option<Gfid>> {
        let Some(gfid) = gfid_request(request_xdata) else { return Ok(None) };
        let stat = object.stat()?;
        if FileType::from_raw_mode(stat.st_mode).is_dir() {
            self.tree.add_directory(&gfid, &directory.gfid, name)?;
        } else {
            self.tree.add_file(&gfid, &object.pin()?)?;
            let (key, value) = brick::gfid2path(&directory.gfid, name);
            object.set_xattr(&key, &value, XattrFlags::empty())?;
        }
        match object.set_xattr(brick::GFID, &gfid, XattrFlags::CREATE) {
            Ok(()) => Ok(Some(gfid)),
            // Another client assigned a gfid first. Use that one.
            Err(Errno::EXIST) => {
                self.tree.remove(&gfid)?;
                Ok(object.xattr(brick::GFID)?.and_then(|bytes| Gfid::try_from(bytes).ok()))
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) fn link(&self, call: &Call<'_>, request: &Link<'_>) -> Outcome<Linked> {
        let directory = self.parent(&request.new_parent, &request.new_name)?;
        let parent_pre = self.attributes(&directory.object(), directory.gfid)?;
        let object = self.inode(&request.gfid)?;
        self.refuse_deleted(&object, &request.gfid)?;
        let names_max = self.policy().max_hardlinks;
        // One of the links is the handle.
        if names_max != 0 && object.stat()?.st_nlink > names_max {
            return Err(Errno::MLINK.into());
        }
        let file = object.pin()?;
        let (key, value) = brick::gfid2path(&directory.gfid, &request.new_name);
        let link = || {
            // As in a rename, the record comes before the name.
            object.set_xattr(&key, &value, XattrFlags::empty())?;
            let _credentials = CredentialsGuard::assume(call.caller);
            file.link(&directory.fd, &request.new_name)
        };
        let linked = link().or_else(|errno| match errno {
            Errno::EXIST if self.replace_link_file(&directory, &request.new_name, &request.xdata)? => link(),
            _ => Err(errno),
        });
        if linked.is_err() && self.resolve(&directory.gfid, &request.new_name) != Ok(Some(request.gfid)) {
            // Readers skip a stale record.
            let _ = object.remove_xattr(&key);
        }
        linked?;
        let attributes = self.touch(call, &object, request.gfid, TimeScope::Inode)?;
        let parent_post = self.touch(call, &directory.object(), directory.gfid, TimeScope::Parent)?;
        self.invalidate_others(call.client.id, request.gfid, UP_NLINK_FLAGS, &attributes, &[&parent_post]);
        Ok(Linked { attributes, parent_pre, parent_post }.into())
    }

    /// Removes a DHT link file (`---------T`) that occupies the name, if the request has `force-replace`.
    /// Returns whether it did.
    pub(crate) fn replace_link_file(
        &self,
        directory: &Directory,
        name: &[u8],
        request_xdata: &Dict<'_>,
    ) -> Result<bool> {
        if !request_xdata.contains("force-replace") {
            return Ok(false);
        }
        let (object, gfid) = self.tree.entry(directory, name)?;
        let stat = object.stat()?;
        let is_replaceable = is_link_file(&object)?;
        if is_replaceable {
            self.remove_file(directory, name, gfid, stat.st_nlink)?;
        }
        Ok(is_replaceable)
    }

    /// Unlinks a name, and also the gfid handle if the name was the last.
    fn remove_file(&self, directory: &Directory, name: &[u8], gfid: Option<Gfid>, links: u64) -> Result<()> {
        directory.fd.unlink(name, AtFlags::empty())?;
        self.after_unlink(directory, name, gfid, links)
    }

    /// Cleans up after a name was removed: drops its gfid2path xattr, or the handle if it was the last name.
    fn after_unlink(&self, directory: &Directory, name: &[u8], gfid: Option<Gfid>, links: u64) -> Result<()> {
        let Some(gfid) = gfid else { return Ok(()) };
        let (key, _) = brick::gfid2path(&directory.gfid, name);
        if links <= LINKS_OF_ONE_NAME {
            // The handle must go even if parking fails. The inode then cannot be relinked while it is open.
            let _ = self.park(&gfid, &key);
            return match self.tree.remove(&gfid) {
                Err(Errno::NOENT) => Ok(()),
                other => other,
            };
        }
        match self.inode(&gfid)?.remove_xattr(&key) {
            Err(Errno::NODATA) => Ok(()),
            other => other,
        }
    }

    pub(crate) fn unlink(&self, call: &Call<'_>, request: &Unlink<'_>) -> Outcome<PrePost> {
        if let Some(index_directory) = self.index.unlink(&request.parent, &request.name, false) {
            return index_removal_reply(request.parent, &index_directory?);
        }
        let directory = self.parent(&request.parent, &request.name)?;
        let pre = self.attributes(&directory.object(), directory.gfid)?;
        let (object, gfid) = self.tree.entry(&directory, &request.name)?;
        let mut stat = object.stat()?;
        if FileType::from_raw_mode(stat.st_mode).is_dir() {
            return Err(Errno::ISDIR.into());
        }
        if request.xdata.contains("dont-unlink-for-open-fd")
            && gfid.is_some_and(|gfid| self.open_inodes.count(&gfid) > 0)
        {
            return Err(Errno::BUSY.into());
        }
        if request.xdata.contains("unlink-only-if-dht-linkto-file") && !is_link_file(&object)? {
            return Err(Errno::BUSY.into());
        }
        let kept = self.link_into_trash(call, &directory, &request.name, &stat);
        let unlinked = {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.fd.unlink(&request.name, AtFlags::empty())
        };
        if let Err(errno) = unlinked {
            kept.map_or(Ok(()), TrashLink::discard)?;
            return Err(errno.into());
        }
        stat.st_nlink += u64::from(kept.is_some());
        self.after_unlink(&directory, &request.name, gfid, stat.st_nlink)?;
        if let Some(gfid) = gfid.filter(|_| stat.st_nlink > LINKS_OF_ONE_NAME) {
            self.touch(call, &self.inode(&gfid)?, gfid, TimeScope::Inode)?;
        }
        let mut xdata = Dict::default();
        if request.xdata.contains(LINK_COUNT) {
            xdata.push(LINK_COUNT.as_bytes(), Value::Uint(stat.st_nlink.saturating_sub(1)));
        }
        if request.xdata.contains(BLOCK_COUNT) {
            xdata.push(BLOCK_COUNT.as_bytes(), Value::Uint(attributes::iatt(gfid, &stat, None).blocks));
        }
        let post = self.touch(call, &directory.object(), directory.gfid, TimeScope::Parent)?;
        if let Some(gfid) = gfid {
            self.invalidate_others(call.client.id, gfid, UP_NLINK_FLAGS, &Iatt::default(), &[&post]);
        }
        Ok(Success::with_xdata(PrePost { pre, post }, xdata))
    }

    /// Handles RMDIR. A forced RMDIR moves the directory with its contents to the landfill, as upstream does.
    pub(crate) fn rmdir(&self, call: &Call<'_>, request: &RmDir<'_>) -> Outcome<PrePost> {
        if let Some(index_directory) = self.index.unlink(&request.parent, &request.name, true) {
            return index_removal_reply(request.parent, &index_directory?);
        }
        let directory = self.parent(&request.parent, &request.name)?;
        let pre = self.attributes(&directory.object(), directory.gfid)?;
        let (_, gfid) = self.tree.entry(&directory, &request.name)?;
        // Only root may force, because forcing skips the permission checks on the contents.
        if request.flags == 0 || call.caller.uid != 0 {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.fd.unlink(&request.name, AtFlags::REMOVEDIR)?;
        } else {
            let landfill_path = format!("{}/landfill/{}", brick::INTERNAL_DIR, Uuid::new_v4());
            directory.fd.rename(&request.name, &*self.tree.root.fd, landfill_path.as_bytes())?;
            // The cache would still resolve the gfids of its subdirectories.
            self.tree.evict_all();
        }
        if let Some(gfid) = gfid {
            self.tree.evict(&gfid);
            // Self-heal may already have pointed the handle to another location.
            if self.tree.points_to(&gfid, &directory.gfid, &request.name) {
                self.tree.remove(&gfid)?;
            }
            if request.xdata.contains(FLUSH_ON_REUSE_KEY) {
                self.note_removed_directory(directory.gfid, &request.name, &gfid)?;
            }
        }
        let post = self.touch(call, &directory.object(), directory.gfid, TimeScope::Parent)?;
        if let Some(gfid) = gfid {
            self.invalidate_others(call.client.id, gfid, UP_NLINK_FLAGS, &Iatt::default(), &[&post]);
        }
        Ok(PrePost { pre, post }.into())
    }

    pub(crate) fn rename(&self, call: &Call<'_>, request: &Rename<'_>) -> Outcome<Renamed> {
        let old = self.parent(&request.old_parent, &request.old_name)?;
        let new = self.parent(&request.new_parent, &request.new_name)?;
        let old_parent_pre = self.attributes(&old.object(), old.gfid)?;
        let new_parent_pre = self.attributes(&new.object(), new.gfid)?;
        let (object, gfid) = self.tree.entry(&old, &request.old_name)?;
        let gfid = gfid.ok_or(Errno::NODATA)?;
        let is_directory = FileType::from_raw_mode(object.stat()?.st_mode).is_dir();
        let victim = match self.tree.entry(&new, &request.new_name) {
            Ok((object, gfid)) => Some((object.stat()?, gfid)),
            Err(Errno::NOENT) => None,
            Err(error) => return Err(error.into()),
        };
        // If both names refer to the same inode, rename(2) does nothing.
        let is_same = victim.as_ref().is_some_and(|(_, other)| *other == Some(gfid));
        let rename = || {
            let _credentials = CredentialsGuard::assume(call.caller);
            old.fd.rename(&request.old_name, &*new.fd, &request.new_name)
        };
        if is_directory {
            // Keeps LOOKUP from repairing the handle while it still points to the old location.
            let _guard = self.inode_locks.lock(&gfid);
            self.tree.move_directory(&gfid, (&new.gfid, &request.new_name), rename)?;
        } else if is_same {
            rename()?;
        } else {
            // Record the new name first. After a crash, self-heal can skip a stale record, but cannot guess a missing one.
            let (key, value) = brick::gfid2path(&new.gfid, &request.new_name);
            object.set_xattr(&key, &value, XattrFlags::empty())?;
            rename().inspect_err(|_| _ = object.remove_xattr(&key))?;
        }
        let mut xdata = Dict::default();
        // GlusterFS 11 adds this unasked, and its client needs equal replies from a disperse set.
        if let Some((stat, victim)) = victim.as_ref().filter(|_| self.policy().is_release_11) {
            xdata.push(
                BLOCK_COUNT.as_bytes(),
                Value::Int(attributes::iatt(*victim, stat, None).blocks as i64),
            );
        }
        if let Some((stat, victim)) = victim.filter(|_| !is_same) {
            self.after_replace(&new, &request.new_name, &stat, victim)?;
            if let Some(victim) = victim.filter(|_| !is_directory && stat.st_nlink > LINKS_OF_ONE_NAME) {
                // The rename has taken effect, and the file may lose its other names at any moment.
                let _ =
                    self.inode(&victim).and_then(|file| self.touch(call, &file, victim, TimeScope::Inode));
            }
            if request.xdata.contains(LINK_COUNT) {
                xdata.push(LINK_COUNT.as_bytes(), Value::Uint(stat.st_nlink.saturating_sub(1)));
            }
        }
        let object = if is_directory {
            if is_same {
                // Self-heal created a second copy after a crash, and the cache may hold that copy.
                self.tree.evict(&gfid);
            }
            self.tree.directory(&gfid)?.object()
        } else {
            let object = self.inode(&gfid)?;
            if !is_same {
                let _ = object.remove_xattr(&brick::gfid2path(&old.gfid, &request.old_name).0);
            }
            object
        };
        let attributes = self.touch(call, &object, gfid, TimeScope::Inode)?;
        let old_parent_post = self.touch(call, &old.object(), old.gfid, TimeScope::Parent)?;
        let new_parent_post = self.touch(call, &new.object(), new.gfid, TimeScope::Parent)?;
        let parents = [&new_parent_post, &old_parent_post];
        self.invalidate_others(call.client.id, gfid, UP_RENAME_FLAGS, &attributes, &parents);
        let body = Renamed { attributes, old_parent_pre, old_parent_post, new_parent_pre, new_parent_post };
        Ok(Success::with_xdata(body, xdata))
    }

    /// Cleans up after the inode that a rename has replaced.
    fn after_replace(
        &self,
        directory: &Directory,
        name: &[u8],
        stat: &rustix::fs::Stat,
        gfid: Option<Gfid>,
    ) -> Result<()> {
        if !FileType::from_raw_mode(stat.st_mode).is_dir() {
            return self.after_unlink(directory, name, gfid, stat.st_nlink);
        }
        let Some(gfid) = gfid else { return Ok(()) };
        self.tree.evict(&gfid);
        match self.tree.remove(&gfid) {
            Err(Errno::NOENT) => Ok(()),
            other => other,
        }
    }
}

/// Builds the reply to UNLINK or RMDIR in an index directory.
fn index_removal_reply(index_directory: Gfid, stat: &rustix::fs::Stat) -> Outcome<PrePost> {
    let iatt = attributes::iatt(Some(index_directory), stat, None);
    Ok(PrePost { pre: iatt.clone(), post: iatt }.into())
}

/// Extracts the gfid that the client proposes for a new inode (`gfid-req`). Rejects the null and root gfids.
pub fn gfid_request(request_xdata: &Dict<'_>) -> Option<Gfid> {
    let bytes = request_xdata.get("gfid-req")?.as_bytes()?;
    Gfid::try_from(bytes).ok().filter(|gfid| *gfid != Gfid::default() && *gfid != ROOT)
}
