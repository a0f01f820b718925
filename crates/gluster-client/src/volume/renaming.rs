//! Other names for what there is.

use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;
use gluster_format::dict::{Dict, Value};
use gluster_format::fop::{Rename, Request};
use gluster_format::rpc::Caller;

use super::names::{INTERNAL, REPLACES};
use super::{CTIME, PARENT, Volume};
use crate::Errno;
use crate::inode::Inode;
use crate::replicate::{Change, Counter, Held, Lock};

/// `DHT_FILE_MIGRATE_DOMAIN`: who moves a file to another subvolume.
pub(super) const FILES: &str = "dht.file.migrate";

/// A name in a directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Entry<'a> {
    pub parent: Gfid,
    pub name: &'a [u8],
    /// The subvolume where it belongs.
    pub belongs: usize,
}

impl Volume {
    /// Gives something another name, and replaces what has that name.
    ///
    /// # Errors
    /// NOENT, NOTEMPTY, ISDIR, NOTDIR; from the bricks.
    pub async fn rename(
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
            let names = self.protect_both(&old, &new).await?;
            let done = self.rename_directory(caller, &old, &new, target.as_deref()).await;
            self.release_names(names);
            source.set_name(new.parent, new.name);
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

    /// Nobody moves these files to other subvolumes meanwhile.
    async fn protect_files(
        &self,
        source: &Arc<Inode>,
        target: Option<&Arc<Inode>>,
    ) -> Result<Vec<(usize, Held<'static>)>, Errno> {
        let mut files: Vec<&Arc<Inode>> = std::iter::once(source).chain(target).collect();
        // Everybody locks in this order.
        files.sort_by_key(|file| (&self.subvolumes[file.subvolume()].name, file.gfid));
        let mut all = Vec::new();
        for file in files {
            match self.pin(file).await {
                Ok(pinned) => all.push(pinned),
                // Nothing has to be there to be replaced.
                Err(Errno::NOENT | Errno::STALE) if file.gfid != source.gfid => {}
                Err(errno) => {
                    all.into_iter().for_each(|(at, held)| self.subvolumes[at].unlock(held));
                    return Err(errno);
                }
            }
        }
        Ok(all)
    }

    /// Both names, in the order in which everybody locks two (`dht_order_rename_lock`).
    async fn protect_both<'a>(
        &self,
        old: &Entry<'a>,
        new: &Entry<'a>,
    ) -> Result<Vec<(usize, Held<'a>)>, Errno> {
        let order = |entry: &Entry<'a>| (&self.subvolumes[entry.belongs].name, entry.parent, entry.name);
        let [first, second] = if order(old) <= order(new) { [old, new] } else { [new, old] };
        let guard = self.protect(first.belongs, first.parent, first.name).await?;
        match self.protect(second.belongs, second.parent, second.name).await {
            Ok(other) => Ok(vec![(first.belongs, guard), (second.belongs, other)]),
            Err(errno) => {
                self.subvolumes[first.belongs].unlock(guard);
                Err(errno)
            }
        }
    }

    fn release_names(&self, names: Vec<(usize, Held<'_>)>) {
        names.into_iter().rev().for_each(|(at, held)| self.subvolumes[at].unlock(held));
    }

    /// First where the new name belongs; if that works, on the others.
    async fn rename_directory(
        &self,
        caller: &Caller<'_>,
        old: &Entry<'_>,
        new: &Entry<'_>,
        target: Option<&Inode>,
    ) -> Result<(), Errno> {
        let xdata = &Dict::default();
        self.rename_at(caller, new.belongs, old, new, target, xdata).await?;
        let others = (0..self.subvolumes.len()).filter(|at| *at != new.belongs);
        let renamed = others.map(|at| self.rename_at(caller, at, old, new, target, xdata));
        join_all(renamed).await.into_iter().collect()
    }

    pub(super) async fn rename_at(
        &self,
        caller: &Caller<'_>,
        at: usize,
        old: &Entry<'_>,
        new: &Entry<'_>,
        target: Option<&Inode>,
        xdata: &Dict<'static>,
    ) -> Result<(), Errno> {
        let domain = &*self.subvolumes[at].name;
        let lock = |entry: &Entry<'_>| (entry.parent, entry.name.to_vec());
        let mut names = vec![lock(old), lock(new)];
        names.extend(target.filter(|target| target.is_directory()).map(|target| (target.gfid, Vec::new())));
        names.sort_unstable();
        names.dedup();
        let locks = names.iter().map(|(directory, name)| Lock::Name { domain, directory: *directory, name });
        let change = Change {
            counter: Counter::Entry,
            locks: locks.collect(),
            places: vec![(old.parent, old.name), (new.parent, new.name)],
            creates: None,
        };
        let request = |_| {
            Request::Rename(Rename {
                old_parent: old.parent,
                new_parent: new.parent,
                old_name: old.name.into(),
                new_name: new.name.into(),
                xdata: xdata.clone(),
            })
        };
        self.subvolumes[at].change(caller, change, request).await.map(drop)
    }

    /// The contents stay where they are; where the new name belongs there is a link to them, if they are elsewhere. The new name is there
    /// before the old one is gone.
    async fn rename_file(
        &self,
        caller: &Caller<'_>,
        source: &Arc<Inode>,
        target: Option<&Inode>,
        old: &Entry<'_>,
        new: &Entry<'_>,
    ) -> Result<(), Errno> {
        let (has, had) = (source.subvolume(), target.map(Inode::subvolume));
        let internal = || Dict::from_iter([(INTERNAL.as_bytes(), Value::text("yes"))]);
        let renamed = if had == Some(has) {
            if new.belongs != has {
                self.remove_name(&Caller::default(), new.belongs, new.parent, new.name, internal())
                    .await
                    .or_else(gone)?;
            }
            has
        } else {
            if has != new.belongs {
                if new.belongs != old.belongs {
                    self.make_link((new.belongs, has), source.gfid, old.parent, old.name).await?;
                }
                let mut xdata = internal();
                xdata.push(REPLACES.as_bytes(), Value::text("yes"));
                self.add_name(caller, has, source.gfid, new.parent, new.name, &xdata).await?;
            }
            new.belongs
        };
        match self.rename_at(caller, renamed, old, new, target, &Dict::default()).await {
            // Without the link the new name is found all the same, as the contents have it.
            Err(errno) if renamed == has => return Err(errno),
            _ => {}
        }
        if had == Some(has) && new.belongs != has {
            self.make_link((new.belongs, has), source.gfid, new.parent, new.name).await?;
        }
        let caller = &Caller::default();
        if has != new.belongs && had != Some(has) {
            self.remove_name(caller, has, old.parent, old.name, internal()).await.or_else(gone)?;
        }
        if old.belongs != renamed && old.belongs != has {
            self.remove_name(caller, old.belongs, old.parent, old.name, internal()).await.or_else(gone)?;
        }
        if let Some(had) = had.filter(|had| *had != new.belongs && *had != has) {
            self.remove_name(caller, had, new.parent, new.name, internal()).await.or_else(gone)?;
        }
        Ok(())
    }
}

/// What was to be removed is not there.
fn gone(errno: Errno) -> Result<(), Errno> {
    if errno == Errno::NOENT { Ok(()) } else { Err(errno) }
}
