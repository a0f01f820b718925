//! rename(2) across subvolumes. `directory_renames` has the steps that are specific to directories.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::rpc::Caller;
use gluster_sets::keys::{INTERNAL_FOP_KEY, ONLY_LINK_FILE, internal_xdata};
use gluster_sets::lock::HeldLocks;

use super::Volume;
use super::entry_ops::FORCE_REPLACE_KEY;
use super::namespace_locks::HeldNames;
use super::{CTIME, Expected, PARENT_TIMES, Retries};
use crate::{Errno, Inode, Result};

/// The lock domain that excludes a file's migration (`DHT_FILE_MIGRATE_DOMAIN`).
pub(super) const FILE_MIGRATE_DOMAIN: &str = "dht.file.migrate";

/// The xdata key that keeps a LINK or UNLINK out of quota accounting (`GLUSTERFS_MARKER_DONT_ACCOUNT_KEY`, with
/// upstream's spelling). A file counts once in each parent, so removing one of two names there would uncount it.
const DONT_ACCOUNT_KEY: &str = "glusters.marker.dont-account";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct HashedEntry<'a> {
    pub parent: Gfid,
    pub name: &'a [u8],
    pub hashed: usize,
}

impl<'a> HashedEntry<'a> {
    pub const fn parent_and_name(&self) -> (Gfid, &'a [u8]) {
        (self.parent, self.name)
    }
}

impl Volume {
    /// Fails with EAGAIN unless the new name refers to the `expected` inode. The caller then has to retry.
    pub(crate) async fn rename(
        &self,
        caller: &Caller<'_>,
        old: (&Inode, &[u8]),
        new: (&Inode, &[u8]),
        expected: Expected,
    ) -> Result<()> {
        let mut retries = Retries::default();
        let mut target = None;
        while retries.allows_another(target) {
            match self.try_to_rename(caller, old, new, expected, &mut target).await {
                Err(Errno::AGAIN) => {
                    for parent in [old.0.gfid, new.0.gfid] {
                        Box::pin(self.lookup_directory_gfid(caller, parent)).await?;
                    }
                    if expected != Expected::Anything {
                        return Err(Errno::AGAIN);
                    }
                }
                done => return done,
            }
        }
        Err(Errno::STALE)
    }

    /// One attempt at a rename. Fails with EAGAIN if either name changed before it was locked. Leaves the
    /// inode that had the new name in `seen`.
    async fn try_to_rename(
        &self,
        caller: &Caller<'_>,
        (from, old): (&Inode, &[u8]),
        (to, new): (&Inode, &[u8]),
        expected: Expected,
        seen: &mut Option<Gfid>,
    ) -> Result<()> {
        let (source, attributes) = self.lookup(caller, from, old).await?;
        let target = match self.lookup(caller, to, new).await {
            Ok(target) => Some(target),
            Err(Errno::NOENT) => None,
            Err(errno) => return Err(errno),
        };
        let (target, names) = target.map_or((None, 0), |(target, found)| (Some(target), found.nlink));
        *seen = target.as_ref().map(|target| target.gfid);
        expected.check(target.as_deref())?;
        match &target {
            // An absent brick may have missed the interrupted rename that gave the file this name.
            Some(target) if target.gfid == source.gfid => {
                return Box::pin(self.blame_disconnected_bricks(to.gfid, new)).await;
            }
            Some(target) if target.is_directory() && !source.is_directory() => return Err(Errno::ISDIR),
            Some(target) if !target.is_directory() && source.is_directory() => return Err(Errno::NOTDIR),
            _ => {}
        }
        let old = self.entry(caller, from, old).await?;
        let new = self.entry(caller, to, new).await?;
        let caller = &self.with_timestamp(caller, CTIME | PARENT_TIMES);
        self.prepare_parent(caller, to, &source).await?;
        if source.is_directory() {
            if let Some(target) = &target {
                self.remove_stale_link_files(caller, target).await?;
            }
            let names = self.namespace().protect_both(&old, &new).await?;
            let done =
                Box::pin(self.rename_directory(caller, &source, &old, &new, target.as_deref(), &names)).await;
            let done = self.namespace().release(names, done);
            if done.is_ok() {
                source.set_name(new.parent, new.name);
                target.inspect(|replaced| replaced.note_unlink(1));
            } else if target.is_some() {
                // This lookup, or a later one, recreates the target on the subvolumes where it was already
                // removed.
                let _ = Box::pin(self.lookup(caller, to, new.name)).await;
            }
            return done;
        }

        if let Some(target) = &target {
            self.keep_open(caller, target).await?;
            self.subvolumes[target.subvolume()].healer().prepare_removal(target, true).await?;
        }

        let files = self.pin_files(&source, target.as_ref()).await?;
        let done = match self.namespace().protect_both(&old, &new).await {
            Ok(names) => {
                let done = self
                    .rename_file(caller, &source, target.as_deref(), (&old, &new), expected, &names)
                    .await;
                if done.is_ok() && source.subvolume() != new.hashed {
                    Box::pin(self.give_away_link_file(caller, new.hashed, &attributes)).await;
                }
                self.namespace().release(names, done)
            }
            Err(errno) => Err(errno),
        };
        files.into_iter().for_each(|(at, held)| self.subvolumes[at].unlock(held));
        done?;

        if let Some(target) = target {
            target.note_unlink(names);
        }
        Ok(())
    }

    /// Locks the source and target of a rename against migration.
    async fn pin_files(
        &self,
        source: &Arc<Inode>,
        target: Option<&Arc<Inode>>,
    ) -> Result<Vec<(usize, HeldLocks<'static>)>> {
        let mut files: Vec<_> =
            std::iter::once(source).chain(target).map(|file| (file.subvolume(), file)).collect();
        // All clients lock in this order, which changes when a file migrates.
        files.sort_by_key(|(at, file)| (self.subvolumes[*at].name(), file.gfid));
        let mut all = Vec::new();
        for (at, file) in files {
            match self.pin_file(file, Some(at)).await {
                Ok(pinned) => all.push(pinned),
                // The target has disappeared, which is no obstacle.
                Err(Errno::NOENT | Errno::STALE) if file.gfid != source.gfid => {}
                Err(errno) => {
                    all.into_iter().for_each(|(at, held)| self.subvolumes[at].unlock(held));
                    return Err(errno);
                }
            }
        }
        Ok(all)
    }

    /// Renames on one subvolume. Fails with ENOTCONN if a reconnect has dropped one of the `held` locks, since
    /// another client may then rely on the names.
    pub(super) async fn rename_at(
        &self,
        caller: &Caller<'_>,
        at: usize,
        old: (Gfid, &[u8]),
        new: (Gfid, &[u8]),
        target: Option<&Inode>,
        held: &HeldNames<'_>,
    ) -> Result<()> {
        if self.subvolumes[at].needs_durable_names() && target.is_some() {
            // A power cut could otherwise leave the source and the target on too few bricks each.
            Box::pin(self.inode_on(at, old.0).sync_directory(old.0)).await?;
        }
        let replaced_directory = target.filter(|target| target.is_directory()).map(|target| target.gfid);
        let holds_names = || self.namespace().holds(held);
        self.subvolumes[at].rename(caller, [old, new], replaced_directory, &holds_names).await
    }

    /// Renames a non-directory. The data stays on its subvolume, and the new name's hashed subvolume gets a
    /// link file if necessary. The new name appears before the old one disappears.
    async fn rename_file(
        &self,
        caller: &Caller<'_>,
        source: &Arc<Inode>,
        target: Option<&Inode>,
        (old, new): (&HashedEntry<'_>, &HashedEntry<'_>),
        expected: Expected,
        held: &HeldNames<'_>,
    ) -> Result<()> {
        // The flush before a dispersed rename must cover the file that is renamed.
        if self.is_distributed()
            || self.subvolumes[source.subvolume()].needs_durable_names() && target.is_some()
        {
            self.confirm_name(caller, old, Some(source)).await?;
        }
        if self.confirms_names(expected) {
            self.confirm_name(caller, new, target).await?;
        }
        self.confirm_layout(new).await?;
        let cached = source.subvolume();
        let target_subvolume = target.map(Inode::subvolume);
        // Retry as root on EPERM: a rename needs no right to link the file (`protected_hardlinks`), and link
        // files may belong to root. The kernel has already checked the sticky bit.
        let root = &Caller { time: caller.time, ..Caller::default() };
        let from = old.parent_and_name();
        let to = new.parent_and_name();
        let rename = async |at| match self.rename_at(caller, at, from, to, target, held).await {
            Err(Errno::PERM) if self.is_distributed() => {
                Box::pin(self.rename_at(root, at, from, to, target, held)).await
            }
            done => done,
        };
        if cached == new.hashed || target_subvolume == Some(cached) {
            rename(cached).await?;
            if cached != new.hashed {
                self.link_renamed_file(caller, new, cached, source.gfid).await?;
            }
        } else if target.is_none() {
            // The link file claims the name first, because a create takes no lock and would make a second
            // file with that name.
            match self.replace_link_file(caller, new, cached, source.gfid).await {
                Err(Errno::BUSY | Errno::EXIST) => return Err(Errno::AGAIN),
                claimed => claimed?,
            }
            let renamed = rename(cached).await;
            // Upstream's lookups remove a dangling link file without taking a lock.
            let link_file = self.inode_on(new.hashed, source.gfid);
            if renamed.is_err() || link_file.has_name(new.parent, new.name).await == Ok(false) {
                // If these fail, the next lookup repairs it.
                if renamed.is_ok() && expected == Expected::Anything {
                    let _ = Box::pin(self.link_renamed_file(caller, new, cached, source.gfid)).await;
                }
                let _ = Box::pin(self.repair_link_file_locked(new.parent, new.name, new.hashed)).await;
            }
            renamed?;
        } else {
            // Renaming a link file replaces the target atomically.
            let old_link_file = self.inode_on(old.hashed, source.gfid);
            if new.hashed != old.hashed || !old_link_file.has_name(old.parent, old.name).await? {
                self.create_link_file(caller, (new.hashed, cached), source.gfid, old.parent, old.name)
                    .await?;
            }
            let uncounted = (old.parent == new.parent).then_some(DONT_ACCOUNT_KEY);
            let keys = [INTERNAL_FOP_KEY, FORCE_REPLACE_KEY].into_iter().chain(uncounted);
            let xdata = keys.map(|key| (key.as_bytes(), Value::text("yes"))).collect();
            let link_as = |caller| self.link_on(caller, cached, source.gfid, new.parent, new.name, &xdata);
            let link = async || match link_as(caller).await {
                Err(Errno::PERM) => Box::pin(link_as(root)).await,
                linked => linked,
            };
            match link().await {
                Err(Errno::EXIST) if !self.namespace().holds(held) => return Err(Errno::NOTCONN),
                // An interrupted rename has left a file there, hidden by the target.
                Err(Errno::EXIST) => {
                    self.unlink_on(caller, cached, new.parent, new.name, Dict::default()).await?;
                    link().await?
                }
                linked => linked?,
            };
            if let Err(errno) = rename(new.hashed).await {
                // After these errors some replicas may have replaced the target.
                if ![Errno::NOTCONN, Errno::IO, Errno::NOENT, Errno::STALE].contains(&errno) {
                    let file = self.inode_on(cached, source.gfid);
                    file.unlink(new.parent, new.name, uncounted.as_slice()).await?;
                }
                return Err(errno);
            }
            self.subvolumes[cached].healer().prepare_removal(source, false).await?;
            let mut xdata = internal_xdata();
            uncounted.into_iter().for_each(|key| xdata.push(key.as_bytes(), Value::text("yes")));
            self.unlink_after_rename((cached, source.gfid), old, xdata, held).await?;
        }
        if let Some((at, target)) = target_subvolume.zip(target)
            && at != new.hashed
            && at != cached
        {
            self.unlink_after_rename((at, target.gfid), new, internal_xdata(), held).await?;
        }
        if old.hashed != cached {
            // If this fails, the next lookup removes it.
            let link_file = self.inode_on(old.hashed, source.gfid);
            let _ = link_file.unlink(old.parent, old.name, &[ONLY_LINK_FILE]).await;
        }
        Ok(())
    }

    /// Removes a name that a rename has taken from the file `gfid`. If a lock was lost, another file may have it by now.
    async fn unlink_after_rename(
        &self,
        (at, gfid): (usize, Gfid),
        entry: &HashedEntry<'_>,
        xdata: Dict<'static>,
        held: &HeldNames<'_>,
    ) -> Result<()> {
        if self.namespace().holds(held) || self.inode_on(at, gfid).has_name(entry.parent, entry.name).await? {
            self.unlink_if_present(&Caller::default(), at, entry, xdata).await?;
        }
        Ok(())
    }
}
