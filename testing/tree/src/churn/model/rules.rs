//! The kernel's permission checks, in its order (`fs/namei.c`, `fs/attr.c` and `fs/xattr.c` of Linux). The
//! caller is root, so only file types and chattr(1) flags matter.

use rustix::fs::IFlags;
use rustix::io::Errno;

use super::{Body, Id, Model, Node, TOP};
use crate::churn::operation::RenameMode;

impl Node {
    /// Returns whether the inode is immutable or append-only; either protects its metadata and links.
    fn is_protected(&self) -> bool {
        self.has(IFlags::IMMUTABLE) || self.has(IFlags::APPEND)
    }
}

impl Model {
    /// Resolves `path` in the model of the test tree. Fails with EPERM if the inode is immutable or
    /// append-only.
    pub(super) fn changeable(&self, path: &str) -> Result<Id, Errno> {
        let id = self.find(path)?;
        if self.node(id).is_protected() { Err(Errno::PERM) } else { Ok(id) }
    }

    /// Fails with EPERM if the inode's flags forbid opening it for writing, or for appending if `appends` is
    /// set.
    pub(in super::super) fn may_write(&self, id: Id, appends: bool) -> Result<(), Errno> {
        let node = self.node(id);
        let refused = node.has(IFlags::IMMUTABLE) || (node.has(IFlags::APPEND) && !appends);
        if refused { Err(Errno::PERM) } else { Ok(()) }
    }

    pub(super) fn link(&mut self, from: &str, to: &str) -> Result<(), Errno> {
        let id = self.find(from)?;
        let (parent, name) = self.split_parent(to)?;
        if self.find(to).is_ok() {
            return Err(Errno::EXIST);
        }
        let node = self.node(id);
        if node.is_protected() || node.is_directory() {
            return Err(Errno::PERM);
        }
        self.node_mut(id).links += 1;
        self.add_entry(parent, name, id);
        Ok(())
    }

    /// Checks that an entry for this inode may be removed (`may_delete`).
    fn may_delete(&self, id: Id, as_directory: bool) -> Result<(), Errno> {
        let node = self.node(id);
        match (node.is_directory(), as_directory) {
            _ if node.is_protected() => Err(Errno::PERM),
            (true, false) => Err(Errno::ISDIR),
            (false, true) => Err(Errno::NOTDIR),
            _ => Ok(()),
        }
    }

    fn is_empty(&self, id: Id) -> bool {
        self.names(id).is_none_or(std::collections::BTreeMap::is_empty)
    }

    pub(super) fn remove(&mut self, path: &str, as_directory: bool) -> Result<(), Errno> {
        let (parent, name) = self.split_parent(path)?;
        let id = self.find(path)?;
        self.may_delete(id, as_directory)?;
        if !self.is_empty(id) {
            return Err(Errno::NOTEMPTY);
        }
        self.names_mut(parent).remove(name);
        self.node_mut(parent).mtime = None;
        self.drop_link(parent, id);
        Ok(())
    }

    /// Updates link counts after the inode's entry in `parent` was removed, and drops the inode if it is
    /// unused.
    fn drop_link(&mut self, parent: Id, id: Id) {
        if self.node(id).is_directory() {
            self.node_mut(parent).links -= 1;
            self.nodes.remove(&id);
            return;
        }
        self.node_mut(id).links -= 1;
        if self.node(id).links == 0 && !self.held.contains(&id) {
            self.nodes.remove(&id);
        }
    }

    /// Returns whether `id` is the directory `below` or one of its ancestors.
    fn contains(&self, id: Id, mut below: Id) -> bool {
        loop {
            if below == id {
                return true;
            }
            match &self.node(below).body {
                Body::Directory { parent, .. } if below != TOP => below = *parent,
                _ => return false,
            }
        }
    }

    pub(super) fn rename(&mut self, from: &str, to: &str, how: RenameMode) -> Result<(), Errno> {
        let (old_parent, old_name) = self.split_parent(from)?;
        let (new_parent, new_name) = self.split_parent(to)?;
        let id = self.find(from)?;
        let taken = self.find(to).ok();
        match (how, taken) {
            (RenameMode::NoReplace, Some(_)) => return Err(Errno::EXIST),
            (RenameMode::Exchange, None) => return Err(Errno::NOENT),
            _ => {}
        }
        if self.contains(id, new_parent) {
            return Err(Errno::INVAL);
        }
        if taken.is_some_and(|taken| self.contains(taken, old_parent)) {
            return Err(if how == RenameMode::Exchange { Errno::INVAL } else { Errno::NOTEMPTY });
        }
        if taken == Some(id) {
            return Ok(());
        }
        let is_directory = self.node(id).is_directory();
        self.may_delete(id, is_directory)?;
        if let Some(taken) = taken {
            let exchanges = how == RenameMode::Exchange;
            self.may_delete(taken, if exchanges { self.node(taken).is_directory() } else { is_directory })?;
            if exchanges {
                self.move_to(id, old_parent, new_parent, new_name);
                self.move_to(taken, new_parent, old_parent, old_name);
                return Ok(());
            }
            if !self.is_empty(taken) {
                return Err(Errno::NOTEMPTY);
            }
            self.names_mut(new_parent).remove(new_name);
            self.drop_link(new_parent, taken);
        }
        self.names_mut(old_parent).remove(old_name);
        self.node_mut(old_parent).mtime = None;
        self.move_to(id, old_parent, new_parent, new_name);
        Ok(())
    }

    fn move_to(&mut self, id: Id, old_parent: Id, new_parent: Id, name: &str) {
        if self.node(id).is_directory() {
            self.node_mut(old_parent).links -= 1;
            self.node_mut(new_parent).links += 1;
        }
        self.add_entry(new_parent, name, id);
    }
}
