//! The operations that are a single transaction on names, attributes and extended attributes.

use gfs2_format::xattr::Namespace;
use rustix::io::Errno;

use super::FileRequest;
use crate::error::{Abort, Error};
use crate::glock::name::{LockMode, LockName};
use crate::inode::attributes::{AttributeChanges, Attributes, Inode, NewInode};
use crate::inode::directory::Directory;
use crate::inode::directory::listing::DirectoryEntry;
use crate::inode::namespace::{DirectoryTree, EntryName, RenameMode};
use crate::inode::xattr::{SetXattrMode, Xattrs};
use crate::rgrp::allocate::Allocator;
use crate::transaction::Transaction;

impl FileRequest<'_> {
    /// Returns the attributes of `ino`, which must be an allocated inode.
    pub fn attributes(&self, ino: u64) -> Result<Attributes, Error> {
        self.runner.run(|tx| Inode::new(tx, ino).attributes())
    }

    /// Like `attributes`, for a caller that is about to change the inode. It takes the glock in exclusive mode at once,
    /// which saves a conversion.
    pub fn attributes_for_change(&self, ino: u64) -> Result<Attributes, Error> {
        self.runner.run(|tx| {
            tx.require_glocks(&[(LockName::inode(ino), LockMode::Exclusive)])?;
            Inode::new(tx, ino).attributes()
        })
    }

    /// Resolves the inode number of a file handle, which may be any number. The caller compares the generation.
    ///
    /// # Errors
    /// ESTALE if there is no such inode, or it has lost its last link.
    pub fn lookup_by_number(&self, ino: u64) -> Result<Attributes, Error> {
        self.unlinked.announce_lookup(ino);
        self.runner.run(|tx| Inode::new(tx, ino).lookup_by_number())
    }

    /// Resolves `..` in the directory `dir`, which was reached through a file handle.
    ///
    /// # Errors
    /// ESTALE if the directory has been removed; ENOTDIR.
    pub fn lookup_parent(&self, dir: u64) -> Result<Attributes, Error> {
        let parent = |tx: &mut Transaction<'_>| match Inode::new(tx, dir).attributes()?.nlink {
            // The entry of a removed directory may name a block that has been reused.
            0 => Err(Abort::Refused(Errno::STALE)),
            _ => DirectoryTree::new(tx).lookup(dir, b".."),
        };
        self.lookup_by_number(self.runner.run(parent)?.ino)
    }

    /// Resolves `name` in the directory `dir` and returns the inode's attributes.
    ///
    /// # Errors
    /// ENOENT, ENOTDIR, ENAMETOOLONG.
    pub fn lookup(&self, dir: u64, name: &[u8]) -> Result<Attributes, Error> {
        self.runner.run(|tx| DirectoryTree::new(tx).lookup(dir, name))
    }

    /// Lists a directory from the cookie `from`, including `.` and `..`. Returns at least `max` entries
    /// unless it reaches the end. The order is stable, so an entry that exists throughout a listing appears
    /// exactly once.
    ///
    /// # Errors
    /// ENOTDIR.
    pub fn list(&self, dir: u64, from: u64, max: usize) -> Result<Vec<DirectoryEntry>, Error> {
        self.runner.run(|tx| Directory::new(tx, dir).list(from, max))
    }

    /// Lists a directory like `list`, with the attributes of every entry but `.` and `..`. The dinodes are
    /// read in one batch.
    ///
    /// Beside kernel nodes, it omits the attributes of inodes whose glocks this node lacks. A kernel node takes up to
    /// 200 ms to hand over a glock that it is using.
    ///
    /// # Errors
    /// ENOTDIR.
    pub fn list_with_attributes(
        &self,
        dir: u64,
        from: u64,
        max: usize,
    ) -> Result<Vec<(DirectoryEntry, Option<Attributes>)>, Error> {
        let waits_for_glocks = !self.state.has_kernel_peers();
        self.runner.run(|tx| {
            let entries = Directory::new(tx, dir).list(from, max)?;
            let described = |entry: &DirectoryEntry| {
                let is_dot = matches!(&entry.name[..], b"." | b"..");
                (!is_dot && (waits_for_glocks || tx.has_inode_glocks(entry.ino))).then_some(entry.ino)
            };
            let inodes: Vec<Option<u64>> = entries.iter().map(described).collect();
            tx.prefetch_inodes(&inodes.iter().flatten().copied().collect::<Vec<u64>>())?;
            let with_attributes = entries.into_iter().zip(inodes).map(|(entry, ino)| {
                let inode = ino.map(|ino| Inode::new(tx, ino).attributes()).transpose()?;
                Ok((entry, inode))
            });
            with_attributes.collect()
        })
    }

    /// Creates an inode of the type in `new.mode` and links it into `dir` as `name`.
    ///
    /// # Errors
    /// EEXIST, ENOSPC, EDQUOT, EMLINK, ENAMETOOLONG; ENOENT if `dir` has been removed.
    pub fn create(&self, dir: u64, name: &[u8], new: &NewInode<'_>) -> Result<Attributes, Error> {
        self.runner
            .run(|tx| DirectoryTree::new(tx).create_inode(dir, name, new))
            .inspect(|inode| self.prepare_next_creates(inode.ino))
    }

    /// Creates the hard link `name` in `dir` to the inode `ino`.
    ///
    /// # Errors
    /// EEXIST, ENOSPC; EPERM if `ino` is a directory.
    pub fn link(&self, ino: u64, dir: u64, name: &[u8]) -> Result<Attributes, Error> {
        self.runner.run(|tx| DirectoryTree::new(tx).link(ino, dir, name))
    }

    /// Removes a directory entry. Returns the inode number and whether that was its last link; if so, call
    /// `UnlinkedInodes::add`, or `delete_unlinked` once the inode is no longer open.
    ///
    /// # Errors
    /// ENOENT, EISDIR, ENOTDIR, ENOTEMPTY, EPERM.
    pub fn unlink(&self, dir: u64, name: &[u8], is_directory: bool) -> Result<(u64, bool), Error> {
        self.runner.run(|tx| DirectoryTree::new(tx).unlink(dir, name, is_directory))
    }

    /// Moves an entry. Returns the replaced inode if it lost its last link.
    ///
    /// # Errors
    /// ENOENT, EEXIST, ENOTEMPTY, EISDIR, ENOTDIR, ENOSPC; EINVAL for moving a directory into itself.
    pub fn rename(
        &self,
        from: EntryName<'_>,
        to: EntryName<'_>,
        how: RenameMode,
    ) -> Result<Option<u64>, Error> {
        // The kernel takes this glock for files too, and fails with ESTALE if it races for the directories.
        let is_serialized = from.dir != to.dir && self.state.has_kernel_peers();
        self.runner.run(|tx| {
            tx.require_glocks(is_serialized.then_some((LockName::RENAME, LockMode::Exclusive)).as_slice())?;
            DirectoryTree::new(tx).rename(from, to, how)
        })
    }

    /// Returns the target of a symbolic link.
    ///
    /// # Errors
    /// EINVAL if `ino` is not a symbolic link.
    pub fn read_link(&self, ino: u64) -> Result<Vec<u8>, Error> {
        self.runner.run(|tx| Inode::new(tx, ino).read_link())
    }

    /// Changes an inode's mode, owner or times, and returns the new attributes. Use `resize` to change the
    /// size.
    ///
    /// # Errors
    /// EPERM, EDQUOT.
    pub fn set_attributes(&self, ino: u64, changes: &AttributeChanges) -> Result<Attributes, Error> {
        self.runner.run(|tx| Inode::new(tx, ino).set_attributes(changes))
    }

    /// Updates the access time after a read: once after each change and once a day (`relatime`), or always if
    /// `is_strict` is set. Returns whether it was updated, which it is not while read-only or frozen.
    pub fn update_atime(&self, ino: u64, is_strict: bool) -> Result<bool, Error> {
        self.runner.run(|tx| Inode::new(tx, ino).update_atime(is_strict))
    }

    /// Returns the value of an extended attribute. `name` excludes the namespace prefix.
    ///
    /// # Errors
    /// ENODATA if the attribute does not exist.
    pub fn xattr(&self, ino: u64, space: Namespace, name: &[u8]) -> Result<Vec<u8>, Error> {
        self.runner.run(|tx| Xattrs::new(tx, ino).xattr(space, name))?.ok_or(Error::Refused(Errno::NODATA))
    }

    /// Returns the SELinux label of the directory `dir`, for a caller that is about to create an inode in it. It takes
    /// the glock in exclusive mode at once, which saves a conversion.
    pub fn label_for_create(&self, dir: u64) -> Result<Option<Vec<u8>>, Error> {
        self.runner.run(|tx| {
            tx.require_glocks(&[(LockName::inode(dir), LockMode::Exclusive)])?;
            Xattrs::new(tx, dir).label()
        })
    }

    /// Lists the names of an inode's extended attributes, including their namespace prefixes.
    pub fn xattr_names(&self, ino: u64) -> Result<Vec<Vec<u8>>, Error> {
        self.runner.run(|tx| Xattrs::new(tx, ino).xattr_names())
    }

    /// Creates or replaces an extended attribute. Setting the access ACL also updates the mode.
    ///
    /// # Errors
    /// EEXIST, ENODATA, ERANGE, ENOSPC, EPERM.
    pub fn set_xattr(
        &self,
        ino: u64,
        space: Namespace,
        name: &[u8],
        value: &[u8],
        how: SetXattrMode,
    ) -> Result<(), Error> {
        self.runner.run(|tx| Xattrs::new(tx, ino).set_xattr(space, name, value, how))
    }

    /// Removes an extended attribute and frees the blocks of its value.
    ///
    /// # Errors
    /// ENODATA, EPERM.
    pub fn remove_xattr(&self, ino: u64, space: Namespace, name: &[u8]) -> Result<(), Error> {
        self.runner.run(|tx| Xattrs::new(tx, ino).remove_xattr(space, name))
    }

    /// Counts a kernel lookup of an inode that the last operation returned. No node deletes the
    /// inode until `UnlinkedInodes::forget` has balanced all lookups.
    pub fn inc_lookup_count(&self, ino: u64) {
        if !self.state.is_shared() {
            return;
        }
        if let Some(glocks) = self.state.core_unchecked().glocks.as_mut() {
            glocks.add_lookup(ino);
        }
    }

    /// Prepares another window in the background if the new inode `ino` has left no room in the current one.
    fn prepare_next_creates(&self, ino: u64) {
        if !self.state.is_shared() {
            return;
        }
        let mut core = self.state.core_unchecked();
        let rgrp = core.rgrps.group_of_bitmap(ino);
        let has_window = core
            .rgrps
            .reservations
            .window(rgrp)
            .is_some_and(|window| (window.start..window.end - 1).contains(&ino));
        let Some(blocks) = core.rgrps.creates.add(rgrp, has_window) else { return };
        drop(core);
        self.background.queue_work(move |fs| {
            let runner = fs.runner();
            let free = runner.run(|tx| Allocator::new(tx).move_dinode_window(ino, blocks));
            // A create that needs these blocks reports a failed read itself.
            fs.glocks().acquire_new_inode_glocks(&free.unwrap_or_default())?;
            runner.state().core()?.rgrps.creates.end_preparation();
            Ok(())
        });
    }
}
