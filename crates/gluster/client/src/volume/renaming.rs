//! rename(2), and the locking that it shares with other multi-subvolume operations.

use std::sync::Arc;

use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Rename, Request};
use gluster_format::rpc::Caller;

use super::directories::NAMES;
use super::instance::{ONLY_LINK_FILE, internal, optional};
use super::lookup::ATTEMPTS_MAX;
use super::names::{INTERNAL, REPLACES};
use super::{CTIME, PARENT, Volume};
use crate::Errno;
use crate::inode::Inode;
use crate::replicate::{Change, Counter, Held, Lock, Place};

/// The lock domain that excludes a file's migration (`DHT_FILE_MIGRATE_DOMAIN`).
pub(super) const FILES: &str = "dht.file.migrate";

/// A directory entry together with its hashed subvolume.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Entry<'a> {
    pub parent: Gfid,
    pub name: &'a [u8],
    pub belongs: usize,
}

impl<'a> Entry<'a> {
    pub const fn place(&self) -> (Gfid, &'a [u8]) {
        (self.parent, self.name)
    }
}

impl Volume {
    /// Renames `old` to `new`, each a parent and a name, replacing any existing target.
    ///
    /// # Errors
    /// ENOENT, ENOTEMPTY, EISDIR, ENOTDIR, or the bricks' error.
    pub async fn rename(
        &self,
        caller: &Caller<'_>,
        old: (&Inode, &[u8]),
        new: (&Inode, &[u8]),
    ) -> Result<(), Errno> {
        for _ in 0..ATTEMPTS_MAX {
            match self.try_to_rename(caller, old, new).await {
                Err(Errno::AGAIN) => {
                    for parent in [old.0.gfid, new.0.gfid] {
                        Box::pin(self.find_directory(caller, Place::Inode(parent), parent)).await?;
                    }
                }
                done => return done,
            }
        }
        Err(Errno::STALE)
    }

    /// One attempt at a rename. Fails with EAGAIN if either name changed before it was locked.
    async fn try_to_rename(
        &self,
        caller: &Caller<'_>,
        (from, old): (&Inode, &[u8]),
        (to, new): (&Inode, &[u8]),
    ) -> Result<(), Errno> {
        let (source, _) = self.lookup(caller, from, old).await?;
        let target = match self.lookup(caller, to, new).await {
            Ok(target) => Some(target),
            Err(Errno::NOENT) => None,
            Err(errno) => return Err(errno),
        };
        let (target, names) = target.map_or((None, 0), |(target, found)| (Some(target), found.nlink));
        match &target {
            Some(target) if target.gfid == source.gfid => return Ok(()),
            Some(target) if target.is_directory() && !source.is_directory() => return Err(Errno::ISDIR),
            Some(target) if !target.is_directory() && source.is_directory() => return Err(Errno::NOTDIR),
            _ => {}
        }
        let (old, new) = (self.entry(caller, from, old).await?, self.entry(caller, to, new).await?);
        let caller = &self.at_this_time(caller, CTIME | PARENT);
        if source.is_directory() {
            if let Some(target) = &target {
                self.clear_links(caller, target).await?;
            }
            if to.layout().is_some_and(|layout| layout.parts.contains(&None)) {
                // A newly added subvolume may not have the new parent yet.
                Box::pin(self.complete(caller, to.gfid)).await?;
            }
            let names = self.protect_both(&old, &new).await?;
            let done = Box::pin(self.rename_directory(caller, &source, &old, &new, target.as_deref())).await;
            self.release_names(names);
            if done.is_ok() {
                source.set_name(new.parent, new.name);
            } else if target.is_some() {
                // This lookup, or a later one, recreates the target on the subvolumes where it was already
                // removed.
                let _ = Box::pin(self.lookup(caller, to, new.name)).await;
            }
            return done;
        }
        if let Some(target) = &target {
            self.keep_open(caller, target).await?;
        }
        let files = self.protect_files(&source, target.as_ref()).await?;
        let done = match self.protect_both(&old, &new).await {
            Ok(names) => {
                let done = self.rename_file(caller, &source, target.as_deref(), &old, &new).await;
                self.release_names(names);
                done
            }
            Err(errno) => Err(errno),
        };
        files.into_iter().for_each(|(at, held)| self.subvolumes[at].unlock(held));
        done?;
        if let Some(target) = target {
            target.lose_name(names);
        }
        Ok(())
    }

    pub(super) async fn entry<'a>(
        &self,
        caller: &Caller<'_>,
        parent: &Inode,
        name: &'a [u8],
    ) -> Result<Entry<'a>, Errno> {
        let belongs = self.layout(caller, parent).await?.subvolume(name).ok_or(Errno::IO)?;
        Ok(Entry { parent: parent.gfid, name, belongs })
    }

    /// Locks the source and target of a rename against migration.
    async fn protect_files(
        &self,
        source: &Arc<Inode>,
        target: Option<&Arc<Inode>>,
    ) -> Result<Vec<(usize, Held<'static>)>, Errno> {
        let mut files: Vec<_> =
            std::iter::once(source).chain(target).map(|file| (file.subvolume(), file)).collect();
        // All clients lock in this order, which changes when a file migrates.
        files.sort_by_key(|(at, file)| (&self.subvolumes[*at].name, file.gfid));
        let mut all = Vec::new();
        for (at, file) in files {
            match self.pin_on(file, Some(at)).await {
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

    /// Takes the namespace locks of two names, in the order that all clients use (`dht_order_rename_lock`).
    pub(super) async fn protect_both<'a>(
        &self,
        old: &Entry<'a>,
        new: &Entry<'a>,
    ) -> Result<Vec<(usize, Held<'a>)>, Errno> {
        let order = |entry: &Entry<'a>| (&self.subvolumes[entry.belongs].name, entry.parent, entry.name);
        let [first, second] = if order(old) <= order(new) { [old, new] } else { [new, old] };
        let guard = self.protect(first.belongs, first.parent, first.name).await?;
        let other = if (first.belongs, first.parent) == (second.belongs, second.parent) {
            // A second read lock on the layout would queue behind a writer that waits for the first.
            let lock = Lock::Name { domain: NAMES, directory: second.parent, name: second.name };
            self.subvolumes[second.belongs].lock(vec![lock]).await
        } else {
            self.protect(second.belongs, second.parent, second.name).await
        };
        match other {
            Ok(other) => Ok(vec![(first.belongs, guard), (second.belongs, other)]),
            Err(errno) => {
                self.subvolumes[first.belongs].unlock(guard);
                Err(errno)
            }
        }
    }

    pub(super) fn release_names(&self, names: Vec<(usize, Held<'_>)>) {
        names.into_iter().rev().for_each(|(at, held)| self.subvolumes[at].unlock(held));
    }

    /// Fails with EAGAIN unless a locked name still refers to `expected`, or is still unused if that is
    /// `None`.
    pub(super) async fn confirm(
        &self,
        caller: &Caller<'_>,
        entry: &Entry<'_>,
        expected: Option<&Inode>,
    ) -> Result<(), Errno> {
        let is_so = match expected {
            _ if !self.is_distributed() => true,
            Some(inode) => {
                self.instance(inode.subvolume(), inode.gfid).has_name(entry.parent, entry.name).await?
            }
            None => self.is_free(caller, entry.parent, entry.name).await?,
        };
        if is_so { Ok(()) } else { Err(Errno::AGAIN) }
    }

    /// Fails with EAGAIN if the name now hashes to another subvolume, where other clients would lock and
    /// create it.
    pub(super) async fn confirm_layout(&self, entry: &Entry<'_>) -> Result<(), Errno> {
        if !self.is_distributed() {
            return Ok(());
        }
        let mut layout = self.empty_layout();
        layout.parts[entry.belongs] = self.instance(entry.belongs, entry.parent).lookup().await?.part;
        layout.subvolume(entry.name).map(drop).ok_or(Errno::AGAIN)
    }

    pub(super) async fn rename_at(
        &self,
        caller: &Caller<'_>,
        at: usize,
        old: (Gfid, &[u8]),
        new: (Gfid, &[u8]),
        target: Option<&Inode>,
    ) -> Result<(), Errno> {
        let domain = &*self.subvolumes[at].name;
        let mut names = vec![old, new];
        names.extend(target.filter(|target| target.is_directory()).map(|target| (target.gfid, &[][..])));
        names.sort_unstable();
        names.dedup();
        let locks = names.iter().map(|(directory, name)| Lock::Name { domain, directory: *directory, name });
        let change =
            Change { counter: Counter::Entry, locks: locks.collect(), places: vec![old, new], creates: None };
        let request = |_| {
            Request::Rename(Rename {
                old_parent: old.0,
                new_parent: new.0,
                old_name: old.1.into(),
                new_name: new.1.into(),
                xdata: Dict::default(),
            })
        };
        self.subvolumes[at].change(caller, change, request).await.map(drop)
    }

    /// Renames a non-directory. The data stays on its subvolume, and the new name's hashed subvolume gets a
    /// link file if necessary. The new name appears before the old one disappears.
    async fn rename_file(
        &self,
        caller: &Caller<'_>,
        source: &Arc<Inode>,
        target: Option<&Inode>,
        old: &Entry<'_>,
        new: &Entry<'_>,
    ) -> Result<(), Errno> {
        self.confirm(caller, old, Some(source)).await?;
        self.confirm(caller, new, target).await?;
        self.confirm_layout(new).await?;
        let (has, had) = (source.subvolume(), target.map(Inode::subvolume));
        // Retry as root on EPERM: a rename needs no right to link the file (`protected_hardlinks`), and link
        // files may belong to root. The kernel has already checked the sticky bit.
        let root = &Caller { time: caller.time, ..Caller::default() };
        let rename = async |at| match self.rename_at(caller, at, old.place(), new.place(), target).await {
            Err(Errno::PERM) if self.is_distributed() => {
                Box::pin(self.rename_at(root, at, old.place(), new.place(), target)).await
            }
            done => done,
        };
        if has == new.belongs || had == Some(has) {
            rename(has).await?;
            if has != new.belongs {
                self.replace_link(caller, new, has, source.gfid).await?;
            }
        } else if target.is_none() {
            // The link file claims the name first, because a create takes no lock and would make a second
            // file with that name.
            match self.replace_link(caller, new, has, source.gfid).await {
                Err(Errno::BUSY | Errno::EXIST) => return Err(Errno::AGAIN),
                claimed => claimed?,
            }
            let renamed = rename(has).await;
            // Upstream's lookups remove a dangling link file without taking a lock.
            if renamed.is_err()
                || self.instance(new.belongs, source.gfid).has_name(new.parent, new.name).await == Ok(false)
            {
                // If this fails, the next lookup repairs it.
                let _ = Box::pin(self.repair_protected(new.parent, new.name, new.belongs)).await;
            }
            renamed?;
        } else {
            // Renaming a link file replaces the target atomically.
            if new.belongs != old.belongs
                || !self.instance(old.belongs, source.gfid).has_name(old.parent, old.name).await?
            {
                self.make_link(caller, (new.belongs, has), source.gfid, old.parent, old.name).await?;
            }
            let xdata =
                [INTERNAL, REPLACES].into_iter().map(|key| (key.as_bytes(), Value::text("yes"))).collect();
            let link =
                async || match self.add_name(caller, has, source.gfid, new.parent, new.name, &xdata).await {
                    Err(Errno::PERM) => {
                        Box::pin(self.add_name(root, has, source.gfid, new.parent, new.name, &xdata)).await
                    }
                    linked => linked,
                };
            match link().await {
                // An interrupted rename has left a file there, hidden by the target.
                Err(Errno::EXIST) => {
                    self.remove_name(caller, has, new.parent, new.name, Dict::default()).await?;
                    link().await?
                }
                linked => linked?,
            };
            if let Err(errno) = rename(new.belongs).await {
                // After these errors some replicas may have replaced the target.
                if ![Errno::NOTCONN, Errno::IO, Errno::NOENT, Errno::STALE].contains(&errno) {
                    self.instance(has, source.gfid).unlink(new.parent, new.name, &[]).await?;
                }
                return Err(errno);
            }
            optional(self.remove_name(&Caller::default(), has, old.parent, old.name, internal()).await)?;
        }
        if let Some(had) = had.filter(|had| *had != new.belongs && *had != has) {
            optional(self.remove_name(&Caller::default(), had, new.parent, new.name, internal()).await)?;
        }
        if old.belongs != has {
            // If this fails, the next lookup removes it.
            let _ =
                self.instance(old.belongs, source.gfid).unlink(old.parent, old.name, &[ONLY_LINK_FILE]).await;
        }
        Ok(())
    }

    /// Creates a name's link file, replacing that of the name's previous file. Upstream's bricks do not
    /// always honour `force-replace`.
    pub(super) async fn replace_link(
        &self,
        caller: &Caller<'_>,
        entry: &Entry<'_>,
        has: usize,
        gfid: Gfid,
    ) -> Result<(), Errno> {
        let make = || self.make_link(caller, (entry.belongs, has), gfid, entry.parent, entry.name);
        match make().await {
            Err(Errno::EXIST) => {
                let mut xdata = internal();
                xdata.push(ONLY_LINK_FILE.as_bytes(), Value::Int(1));
                optional(
                    self.remove_name(&Caller::default(), entry.belongs, entry.parent, entry.name, xdata)
                        .await,
                )?;
                make().await
            }
            made => made,
        }
    }
}
