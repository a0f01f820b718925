//! The xattrs that record usage.
//!
//! Invariant: unless a directory is marked dirty, its size is itself plus the contributions that its entries record
//! for it. A contribution lags behind the inode's usage until the backlog is settled or, after a crash, until a lookup.
//!
//! A sharded file counts with all its blocks where its base file is, so shards and markers contribute nothing.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use gluster_format::quota::{self, Usage};
use gluster_format::{Gfid, ROOT, brick, shard};
use parking_lot::MutexGuard;
use rustix::fs::{FileType, Stat, XattrFlags};
use rustix::io::{Errno, Result};

use super::audit::Audit;
use super::warnings::Warnings;
use crate::attributes;
use crate::handle::{Directory, LINKS_OF_ONE_NAME, is_valid_name, link_count};
use crate::migration::is_link_file;
use crate::object::Object;
use crate::store::Store;
use crate::striped_locks::StripedLocks;

/// The xattr that marks a fragment of a dispersed file, and has the numbers of bricks and of redundant ones.
pub const FRAGMENT_CONFIG: &str = "trusted.ec.config";

pub const EMPTY_DIRECTORY: Usage = Usage { bytes: 0, files: 0, directories: 1 };

/// Guards each directory's size and names, and its entries' contributions and `trusted.pgfid` xattrs for it.
#[derive(Debug)]
pub struct Ledger {
    store: Arc<Store>,
    warnings: Arc<Warnings>,
    directories: StripedLocks,
}

impl Ledger {
    pub fn new(store: &Arc<Store>, warnings: &Arc<Warnings>) -> Self {
        Self {
            store: Arc::clone(store),
            warnings: Arc::clone(warnings),
            directories: StripedLocks::default(),
        }
    }

    /// A thread may have only one guard at a time.
    pub fn lock(&self, version: u32, directories: impl IntoIterator<Item = Gfid>) -> LedgerGuard<'_> {
        LedgerGuard {
            warnings: &self.warnings,
            version,
            audit: Audit::default(),
            _guards: self.directories.lock_all(directories.into_iter()),
        }
    }

    /// Makes an inode's contributions equal to its usage. Returns the directories whose size has changed.
    pub fn settle(&self, version: u32, gfid: &Gfid) -> Result<Vec<Gfid>> {
        let object = self.store.tree().object(gfid)?;
        let stat = object.stat()?;
        let parents = || self.store.parents(&object, gfid, &object.stat()?);
        if *gfid == ROOT {
            self.lock(version, [ROOT]).size(&*self.store.directory(gfid)?)?;
        }
        let settle_in = |parent: Gfid| -> Result<bool> {
            let ledger = self.lock(version, is_directory(&stat).then_some(*gfid).into_iter().chain([parent]));
            // A change of its names meanwhile has entered it where it is now.
            if !parents()?.contains(&parent) {
                return Ok(false);
            }
            let parent = self.store.directory(&parent)?;
            if !is_directory(&stat) {
                return ledger.settle_file(&object, &parent);
            }
            let directory = self.store.directory(gfid)?;
            ledger.enter_directory(&directory.object(), *gfid, ledger.size(&directory)?, &parent)
        };
        let has_changed = |parent: &Gfid| self.warnings.logged(gfid, settle_in(*parent)) == Some(true);
        Ok(parents()?.into_iter().filter(has_changed).collect())
    }
}

/// The right to change what the [`Ledger`] guards of some directories.
pub struct LedgerGuard<'a> {
    warnings: &'a Warnings,
    version: u32,
    audit: Audit,
    _guards: Vec<MutexGuard<'a, ()>>,
}

impl LedgerGuard<'_> {
    /// Adds `change` to [`name_count`].
    pub fn count_name(&self, file: &Object, parent: &Gfid, change: i32) -> Result<()> {
        let key = quota::parent_count(parent);
        let old = name_count(file, parent)?;
        match old.saturating_add_signed(change) {
            new if new == old => Ok(()),
            0 => file.remove_xattr(&key),
            new => file.set_xattr(&key, &new.to_be_bytes(), XattrFlags::empty()),
        }
    }

    /// Makes a file's contribution to `parent` equal to its usage. Returns whether they differed.
    pub fn settle_file(&self, file: &Object, parent: &Directory) -> Result<bool> {
        let usage = file_usage(file, &file.stat()?)?.filter(|_| !shard::is_internal_directory(parent.gfid));
        self.contribute(file, parent, usage.map(|usage| usage.encode(false)))
    }

    /// Enters a directory that is not locked in `parent`, with the size that it has stored. It must then be settled.
    pub fn attach_directory(&self, directory: &Object, gfid: Gfid, parent: &Directory) -> Result<bool> {
        let size = stored_size(directory, self.version)?.unwrap_or(EMPTY_DIRECTORY);
        self.enter_directory(directory, gfid, size, parent)
    }

    fn enter_directory(
        &self,
        directory: &Object,
        gfid: Gfid,
        size: Usage,
        parent: &Directory,
    ) -> Result<bool> {
        self.contribute(directory, parent, Some(contribution_of(gfid, size).encode(true)))
    }

    /// Removes an inode's contribution from `parent`.
    pub fn withdraw(&self, object: &Object, parent: &Directory) -> Result<()> {
        self.contribute(object, parent, None).map(drop)
    }

    /// Replaces an inode's contribution and adjusts the size of `parent`. Returns whether anything changed.
    fn contribute(&self, object: &Object, parent: &Directory, new: Option<Vec<u8>>) -> Result<bool> {
        let key = quota::contribution(&parent.gfid, self.version);
        let old = object.xattr(&key)?;
        if old == new {
            return Ok(false);
        }
        let size = self.size(parent)?;
        mark_dirty(parent, true)?;
        self.audit.note_dirty(parent.gfid, size);
        let stored = match &new {
            Some(value) => object.set_xattr(&key, value, XattrFlags::empty()),
            None => object.remove_xattr(&key),
        };
        if stored.is_ok() {
            self.audit.note_contribution(parent.gfid, old.as_deref(), new.as_deref());
            let decode = |value: Option<Vec<u8>>| value.map_or(Ok(Usage::default()), |v| Usage::decode(&v));
            let size = match (decode(old), decode(new)) {
                (Ok(old), Ok(new)) => size - old + new,
                (Err(error), _) | (_, Err(error)) => {
                    self.warnings.warn(&parent.gfid, format_args!("counting again: {error}"));
                    self.count(parent)?
                }
            };
            self.store_size(parent, size)?;
        }
        self.mark_clean(parent)?;
        stored.map(|()| true)
    }

    /// Reads a directory's size, after creating it if it is missing, or counting again if it is dirty or damaged.
    fn size(&self, directory: &Directory) -> Result<Usage> {
        let object = directory.object();
        if let Some(size) = clean_size(&object, self.version)? {
            return Ok(size);
        }
        let stored = object.xattr(&quota::versioned(quota::SIZE, self.version))?;
        if let Some(Err(error)) = stored.as_deref().map(Usage::decode) {
            self.warnings.warn(&directory.gfid, format_args!("counting again: {error}"));
        }
        let is_dirty = is_dirty(&object)?;
        let size = if is_dirty || stored.is_some() { self.count(directory)? } else { EMPTY_DIRECTORY };
        self.store_size(directory, size)?;
        if is_dirty {
            self.mark_clean(directory)?;
        }
        Ok(size)
    }

    fn mark_clean(&self, directory: &Directory) -> Result<()> {
        self.audit.check_clean(directory.gfid);
        mark_dirty(directory, false)
    }

    fn store_size(&self, directory: &Directory, size: Usage) -> Result<()> {
        self.audit.note_size(directory.gfid, size);
        let key = quota::versioned(quota::SIZE, self.version);
        directory.object().set_xattr(&key, &size.encode(true), XattrFlags::empty())
    }

    /// Adds up the contributions of a directory's entries. A damaged one counts as zero until its inode is looked up.
    fn count(&self, directory: &Directory) -> Result<Usage> {
        let key = quota::contribution(&directory.gfid, self.version);
        // Several names of one file in the same directory share one contribution.
        let mut linked: HashSet<u64> = HashSet::new();
        let mut contribution = |name: &[u8]| -> Result<Usage> {
            let object = Object::within(&directory.fd, name);
            let stat = object.stat()?;
            let is_linked = !is_directory(&stat) && link_count(&stat) > LINKS_OF_ONE_NAME;
            let value = if is_linked && !linked.insert(stat.st_ino) { None } else { object.xattr(&key)? };
            Ok(value.and_then(|value| Usage::decode(&value).ok()).unwrap_or_default())
        };
        let mut sum = Ok(EMPTY_DIRECTORY);
        directory.fd.open_directory(b".")?.list(0, &mut |entry| {
            match is_valid_name(entry.name).then(|| contribution(entry.name)) {
                None | Some(Err(Errno::NOENT)) => {}
                Some(usage) => sum = sum.and_then(|sum| Ok(sum + usage?)),
            }
            if sum.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        sum.inspect(|sum| self.audit.note_count(directory.gfid, *sum))
    }
}

/// What a directory of this size contributes to its parent. Shards keep a contribution from GlusterFS or an earlier
/// release until they are looked up, which must not count on top of their base file's.
fn contribution_of(directory: Gfid, size: Usage) -> Usage {
    if shard::is_internal_directory(directory) { Usage { bytes: 0, files: 0, ..size } } else { size }
}

/// Whether an inode's contributions to `parents` are up to date. Needs no ledger, so the answer is only a hint.
pub fn is_settled(object: &Object, stat: &Stat, parents: &[Gfid], version: u32) -> Result<bool> {
    let usage: Option<Usage> = match is_directory(stat) {
        true => {
            let gfid = object.xattr(brick::GFID)?.and_then(|gfid| gfid.try_into().ok()).unwrap_or_default();
            clean_size(object, version)?.map(|size| contribution_of(gfid, size))
        }
        false => file_usage(object, stat)?,
    };
    if is_directory(stat) && usage.is_none() {
        return Ok(false);
    }
    let expected = usage.map(|usage| usage.encode(is_directory(stat)));
    for parent in parents {
        let counts = is_directory(stat) || !shard::is_internal_directory(*parent);
        if object.xattr(&quota::contribution(parent, version))?.as_ref()
            != expected.as_ref().filter(|_| counts)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// What an inode other than a directory uses. Special files and DHT link files do not count.
pub fn file_usage(file: &Object, stat: &Stat) -> Result<Option<Usage>> {
    let kind = FileType::from_raw_mode(stat.st_mode);
    let counts = kind.is_symlink() || kind.is_file() && !is_link_file(file)?;
    if !counts {
        return Ok(None);
    }
    let own = attributes::iatt(None, stat, None).blocks.saturating_mul(attributes::BLOCK_BYTES);
    let bytes = i64::try_from(own.max(sharded_bytes(file)?)).unwrap_or(i64::MAX);
    Ok(Some(Usage { bytes, files: 1, directories: 0 }))
}

/// This brick's share of the space of a sharded file with all its shards, or 0 for another file. `quotad` multiplies the
/// figures of a disperse set by its number of data bricks.
fn sharded_bytes(file: &Object) -> Result<u64> {
    let Some(blocks) = file.xattr(shard::FILE_SIZE)?.and_then(|value| shard::allocated_blocks(&value)) else {
        return Ok(0);
    };
    Ok(blocks.saturating_mul(attributes::BLOCK_BYTES) / u64::from(data_bricks(file)?))
}

/// The number of bricks among which a file's data is divided: 1, unless it is dispersed.
pub fn data_bricks(file: &Object) -> Result<u8> {
    Ok(match file.xattr(FRAGMENT_CONFIG)?.as_deref() {
        Some(&[_, _, _, bricks, redundancy, _, _, _]) => bricks.saturating_sub(redundancy).max(1),
        _ => 1,
    })
}

pub fn is_directory(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode).is_dir()
}

/// A directory's size, unless it is dirty, missing, damaged, or from before inodes were counted.
fn clean_size(directory: &Object, version: u32) -> Result<Option<Usage>> {
    let size = stored_size(directory, version)?;
    Ok(if is_dirty(directory)? { None } else { size })
}

fn stored_size(directory: &Object, version: u32) -> Result<Option<Usage>> {
    let stored = directory.xattr(&quota::versioned(quota::SIZE, version))?;
    Ok(stored.and_then(|value| Usage::decode(&value).ok()).filter(|size| size.directories > 0))
}

fn is_dirty(directory: &Object) -> Result<bool> {
    Ok(directory.xattr(quota::DIRTY)?.is_some_and(|value| !matches!(value.first(), Some(0 | b'0'))))
}

fn mark_dirty(directory: &Directory, is_dirty: bool) -> Result<()> {
    directory.object().set_xattr(quota::DIRTY, if is_dirty { b"1\0" } else { b"0\0" }, XattrFlags::empty())
}

/// The number of names that a file has in `parent`, according to its `trusted.pgfid` xattr.
pub fn name_count(file: &Object, parent: &Gfid) -> Result<u32> {
    let value = file.xattr(&quota::parent_count(parent))?;
    Ok(value.and_then(|value| value.try_into().ok()).map_or(0, u32::from_be_bytes))
}
