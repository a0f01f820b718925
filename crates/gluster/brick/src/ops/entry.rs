//! Operations on directory entries: LINK, UNLINK, RMDIR and RENAME.

use std::sync::Arc;

use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Link, Linked, PrePost, Rename, Renamed, RmDir, Unlink};
use gluster_format::iatt::Iatt;
use gluster_format::lease::FLUSH_ON_REUSE_KEY;
use gluster_format::{Gfid, brick};
use rustix::fs::{AtFlags, FileType, XattrFlags};
use rustix::io::Errno;
use uuid::Uuid;

use crate::attributes::{self, TimeScope};
use crate::client::Call;
use crate::credentials::CredentialsGuard;
use crate::handle::{LINKS_OF_ONE_NAME, link_count};
use crate::index::Index;
use crate::migration::is_link_file;
use crate::outcome::{Outcome, Success};
use crate::policy::CurrentPolicy;
use crate::removed_directories::RemovedDirectories;
use crate::store::Store;
use crate::trash::{Trash, TrashLink};
use crate::upcall::{ClientCaches, UP_NLINK_FLAGS, UP_RENAME_FLAGS};

/// The xdata key that requests a file's link count from before the operation.
const LINK_COUNT: &str = "get-link-count";

/// The xdata key that requests the block count of an unlinked file. Upstream's client subtracts a removed shard's
/// from that of the whole file (`GF_GET_FILE_BLOCK_COUNT`).
const BLOCK_COUNT: &str = "gf_get_file_block_count";

#[derive(Debug)]
pub struct EntryOps {
    store: Arc<Store>,
    policy: Arc<CurrentPolicy>,
    index: Arc<Index>,
    caches: Arc<ClientCaches>,
    trash: Arc<Trash>,
    removed_directories: Arc<RemovedDirectories>,
}

impl EntryOps {
    pub fn new(
        store: &Arc<Store>,
        policy: &Arc<CurrentPolicy>,
        index: &Arc<Index>,
        caches: &Arc<ClientCaches>,
        trash: &Arc<Trash>,
        removed_directories: &Arc<RemovedDirectories>,
    ) -> Self {
        Self {
            store: Arc::clone(store),
            policy: Arc::clone(policy),
            index: Arc::clone(index),
            caches: Arc::clone(caches),
            trash: Arc::clone(trash),
            removed_directories: Arc::clone(removed_directories),
        }
    }

    pub fn link(&self, call: &Call<'_>, request: &Link<'_>) -> Outcome<Linked> {
        let directory = self.store.parent(&request.new_parent, &request.new_name)?;
        let parent_pre = self.store.attributes(&directory.object(), directory.gfid)?;
        let object = self.store.inode(&request.gfid)?;
        let is_deleted = self.store.is_deleted(&object, &request.gfid)?;
        if is_deleted && !request.xdata.contains(brick::RESTORES_NAME) {
            return Err(Errno::NOENT.into());
        }
        let names_max = self.policy.get().max_hardlinks;
        // One of the links is the handle.
        if names_max != 0 && link_count(&object.stat()?) > names_max {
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
            Errno::EXIST
                if self.store.replace_link_file(&directory, &request.new_name, &request.xdata)? =>
            {
                link()
            }
            _ => Err(errno),
        });
        if linked.is_err() && self.store.resolve(&directory.gfid, &request.new_name) != Ok(Some(request.gfid))
        {
            // Readers skip a stale record.
            let _ = object.remove_xattr(&key);
        }
        linked?;
        if is_deleted {
            self.store.restore_handle(&request.gfid, &file)?;
        }
        let attributes = self.caches.touch(call, &object, request.gfid, TimeScope::Inode)?;
        let parent_post = self.caches.touch(call, &directory.object(), directory.gfid, TimeScope::Parent)?;
        self.caches.invalidate_others(
            call.client.id,
            request.gfid,
            UP_NLINK_FLAGS,
            &attributes,
            &[&parent_post],
        );
        Ok(Linked { attributes, parent_pre, parent_post }.into())
    }

    pub fn unlink(&self, call: &Call<'_>, request: &Unlink<'_>) -> Outcome<PrePost> {
        if let Some(index_directory) = self.index.unlink(&request.parent, &request.name, false) {
            return index_removal_reply(request.parent, &index_directory?);
        }
        let directory = self.store.parent(&request.parent, &request.name)?;
        let pre = self.store.attributes(&directory.object(), directory.gfid)?;
        let (object, gfid) = self.store.tree().entry(&directory, &request.name)?;
        let stat = object.stat()?;
        if FileType::from_raw_mode(stat.st_mode).is_dir() {
            return Err(Errno::ISDIR.into());
        }
        if request.xdata.contains("dont-unlink-for-open-fd")
            && gfid.is_some_and(|gfid| self.store.open_inodes().count(&gfid) > 0)
        {
            return Err(Errno::BUSY.into());
        }
        let is_for_link_file = request.xdata.contains("unlink-only-if-dht-linkto-file");
        if is_for_link_file && !is_link_file(&object)? {
            return Err(Errno::BUSY.into());
        }
        let kept = self.trash.link_into_trash(call, &directory, &request.name, &stat);
        let unlinked = {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.fd.unlink(&request.name, AtFlags::empty())
        };
        if let Err(errno) = unlinked {
            kept.map_or(Ok(()), TrashLink::discard)?;
            return Err(errno.into());
        }
        let links = link_count(&stat) + u64::from(kept.is_some());
        self.store.after_unlink(&directory, &request.name, gfid, links)?;
        if let Some(gfid) = gfid
            && links > LINKS_OF_ONE_NAME
        {
            self.caches.touch(call, &self.store.inode(&gfid)?, gfid, TimeScope::Inode)?;
        }
        let mut xdata = Dict::default();
        if request.xdata.contains(LINK_COUNT) {
            xdata.push(LINK_COUNT.as_bytes(), Value::Uint(links.saturating_sub(1)));
        }
        if request.xdata.contains(BLOCK_COUNT) {
            xdata.push(BLOCK_COUNT.as_bytes(), Value::Uint(attributes::iatt(gfid, &stat, None).blocks));
        }
        let post = self.caches.touch(call, &directory.object(), directory.gfid, TimeScope::Parent)?;
        if let Some(gfid) = gfid {
            self.caches.invalidate_others(call.client.id, gfid, UP_NLINK_FLAGS, &Iatt::default(), &[&post]);
            if is_for_link_file && links <= LINKS_OF_ONE_NAME {
                self.caches.announce_migration(call.client.id, gfid);
            }
        }
        Ok(Success::with_xdata(PrePost { pre, post }, xdata))
    }

    /// Handles RMDIR. A forced RMDIR moves the directory with its contents to the landfill, as upstream does.
    pub fn rmdir(&self, call: &Call<'_>, request: &RmDir<'_>) -> Outcome<PrePost> {
        if let Some(index_directory) = self.index.unlink(&request.parent, &request.name, true) {
            return index_removal_reply(request.parent, &index_directory?);
        }
        let directory = self.store.parent(&request.parent, &request.name)?;
        let pre = self.store.attributes(&directory.object(), directory.gfid)?;
        let (_, gfid) = self.store.tree().entry(&directory, &request.name)?;
        // Only root may force, because forcing skips the permission checks on the contents.
        if request.flags == 0 || call.caller.uid != 0 {
            let _credentials = CredentialsGuard::assume(call.caller);
            directory.fd.unlink(&request.name, AtFlags::REMOVEDIR)?;
        } else {
            let landfill_path = format!("{}/landfill/{}", brick::INTERNAL_DIR, Uuid::new_v4());
            directory.fd.rename(&request.name, &*self.store.tree().root.fd, landfill_path.as_bytes())?;
            // The cache would still resolve the gfids of its subdirectories.
            self.store.tree().evict_all();
        }
        if let Some(gfid) = gfid {
            self.store.tree().evict(&gfid);
            // Self-heal may already have pointed the handle to another location.
            if self.store.tree().points_to(&gfid, &directory.gfid, &request.name) {
                self.store.tree().remove(&gfid)?;
            }
            if request.xdata.contains(FLUSH_ON_REUSE_KEY) {
                self.removed_directories.note_removed_directory(directory.gfid, &request.name, &gfid)?;
            }
        }
        let post = self.caches.touch(call, &directory.object(), directory.gfid, TimeScope::Parent)?;
        if let Some(gfid) = gfid {
            self.caches.invalidate_others(call.client.id, gfid, UP_NLINK_FLAGS, &Iatt::default(), &[&post]);
        }
        Ok(PrePost { pre, post }.into())
    }

    pub fn rename(&self, call: &Call<'_>, request: &Rename<'_>) -> Outcome<Renamed> {
        let old = self.store.parent(&request.old_parent, &request.old_name)?;
        let new = self.store.parent(&request.new_parent, &request.new_name)?;
        let old_parent_pre = self.store.attributes(&old.object(), old.gfid)?;
        let new_parent_pre = self.store.attributes(&new.object(), new.gfid)?;
        let (object, gfid) = self.store.tree().entry(&old, &request.old_name)?;
        let gfid = gfid.ok_or(Errno::NODATA)?;
        let is_directory = FileType::from_raw_mode(object.stat()?.st_mode).is_dir();
        let victim = match self.store.tree().entry(&new, &request.new_name) {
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
            let _guard = self.store.lock_inode(&gfid);
            self.store.tree().move_directory(&gfid, &new.gfid, &request.new_name, rename)?;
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
        if let Some((stat, victim)) = victim.as_ref()
            && self.policy.get().is_release_11
        {
            xdata.push(
                BLOCK_COUNT.as_bytes(),
                Value::Int(attributes::iatt(*victim, stat, None).blocks as i64),
            );
        }
        if let Some((stat, victim)) = victim
            && !is_same
        {
            self.store.after_replace(&new, &request.new_name, &stat, victim)?;
            if let Some(victim) = victim
                && !is_directory
                && link_count(&stat) > LINKS_OF_ONE_NAME
            {
                // The rename has taken effect, and the file may lose its other names at any moment.
                let _ = self
                    .store
                    .inode(&victim)
                    .and_then(|file| self.caches.touch(call, &file, victim, TimeScope::Inode));
            }
            if request.xdata.contains(LINK_COUNT) {
                xdata.push(LINK_COUNT.as_bytes(), Value::Uint(link_count(&stat).saturating_sub(1)));
            }
        }
        let object = if is_directory {
            if is_same {
                // Self-heal created a second copy after a crash, and the cache may hold that copy.
                self.store.tree().evict(&gfid);
            }
            self.store.tree().directory(&gfid)?.object()
        } else {
            let object = self.store.inode(&gfid)?;
            if !is_same {
                let _ = object.remove_xattr(&brick::gfid2path(&old.gfid, &request.old_name).0);
            }
            object
        };
        let attributes = self.caches.touch(call, &object, gfid, TimeScope::Inode)?;
        let old_parent_post = self.caches.touch(call, &old.object(), old.gfid, TimeScope::Parent)?;
        let new_parent_post = self.caches.touch(call, &new.object(), new.gfid, TimeScope::Parent)?;
        let parents = [&new_parent_post, &old_parent_post];
        self.caches.invalidate_others(call.client.id, gfid, UP_RENAME_FLAGS, &attributes, &parents);
        let body = Renamed { attributes, old_parent_pre, old_parent_post, new_parent_pre, new_parent_post };
        Ok(Success::with_xdata(body, xdata))
    }
}

/// Builds the reply to UNLINK or RMDIR in an index directory.
fn index_removal_reply(index_directory: Gfid, stat: &rustix::fs::Stat) -> Outcome<PrePost> {
    let iatt = attributes::iatt(Some(index_directory), stat, None);
    Ok(PrePost { pre: iatt.clone(), post: iatt }.into())
}
