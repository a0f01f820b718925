//! The names under which the kernel caches inodes of a shared mount.
//!
//! When another node deletes a file, the kernel here keeps the inode until its dentries are dropped. FUSE can
//! drop those of an open file, and before Linux 6.18 any, only by name.

use std::ffi::{OsStr, OsString};

use fuse::{Answer, Operation, Pruning, Request};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

/// A directory's FUSE node ID, and a name in it.
pub type Dentry = (u64, OsString);

/// Follows the replies that create and move dentries. All inodes are named by their FUSE node IDs.
///
/// Invariant: a name belongs to the inode that the kernel was last told, and is kept only until the kernel
/// forgets that inode, which bounds the memory.
#[derive(Default)]
pub struct DentryNames(Mutex<State>);

#[derive(Default)]
struct State {
    nodes: FxHashMap<u64, Known>,
    owners: FxHashMap<Dentry, u64>,
    pruning: Option<Pruning>,
}

#[derive(Default)]
struct Known {
    lookups: u64,
    names: Vec<Dentry>,
}

impl State {
    /// Takes a name from its inode, and returns that inode.
    fn remove(&mut self, dentry: &Dentry) -> Option<u64> {
        let node = self.owners.remove(dentry)?;
        self.nodes.get_mut(&node)?.names.retain(|other| other != dentry);
        Some(node)
    }

    fn insert(&mut self, dentry: Dentry, node: u64) {
        if self.owners.get(&dentry) != Some(&node) {
            self.remove(&dentry);
            self.nodes.entry(node).or_default().names.push(dentry.clone());
            self.owners.insert(dentry, node);
        }
    }
}

impl DentryNames {
    /// Limits the inodes that the kernel caches from now on. Each keeps its names here, and two glocks.
    pub fn limit(&self, pruning: Pruning) {
        self.0.lock().pruning = Some(pruning);
    }

    /// Records the effect of a successful request, other than READDIRPLUS, on the kernel's dentries.
    pub fn observe(&self, request: &Request<'_>, answer: &Answer) {
        let dir = request.node;
        match (request.operation, answer) {
            (
                Operation::Lookup(name)
                | Operation::Mknod(_, name)
                | Operation::Mkdir(_, name)
                | Operation::Symlink { name, .. }
                | Operation::Link { name, .. },
                Answer::Entry(entry),
            ) => self.add_lookup(dir, name, entry.nodeid),
            (Operation::Create(_, name), Answer::Created(created)) => {
                self.add_lookup(dir, name, created.entry.nodeid)
            }
            (Operation::Unlink(name) | Operation::Rmdir(name), _) => {
                self.0.lock().remove(&(dir, name.to_owned()));
            }
            (Operation::Rename { new_dir, flags, name, new_name }, _) => {
                self.rename(
                    (dir, name.to_owned()),
                    (new_dir, new_name.to_owned()),
                    flags & libc::RENAME_EXCHANGE != 0,
                );
            }
            (Operation::Forget(times), _) => self.forget(request.node, times),
            (Operation::BatchForget(all), _) => {
                all.iter().for_each(|one| self.forget(one.nodeid, one.nlookup))
            }
            _ => {}
        }
    }

    /// Records that the kernel is told that `name` in `dir` is `node`. Node 0 is a negative entry.
    fn add_lookup(&self, dir: u64, name: &OsStr, node: u64) {
        if node != 0 {
            let mut state = self.0.lock();
            state.insert((dir, name.to_owned()), node);
            state.nodes.entry(node).or_default().lookups += 1;
            state.pruning.iter_mut().for_each(|pruning| pruning.looked_up(node));
        }
    }

    fn rename(&self, from: Dentry, to: Dentry, is_exchange: bool) {
        let mut state = self.0.lock();
        let moved = state.remove(&from);
        let replaced = state.remove(&to);
        for (dentry, node) in [(to, moved), (from, replaced.filter(|_| is_exchange))] {
            if let Some(node) = node {
                state.insert(dentry, node);
            }
        }
    }

    fn forget(&self, node: u64, times: u64) {
        let mut state = self.0.lock();
        let Some(known) = state.nodes.get_mut(&node) else { return };
        known.lookups = known.lookups.saturating_sub(times);
        if known.lookups == 0 {
            state.pruning.iter_mut().for_each(|pruning| pruning.forgotten(node));
            for dentry in state.nodes.remove(&node).unwrap_or_default().names {
                state.owners.remove(&dentry);
            }
        }
    }

    /// The names under which the kernel may cache `node`.
    pub fn of(&self, node: u64) -> Vec<Dentry> {
        self.0.lock().nodes.get(&node).map(|known| known.names.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::{Dentry, DentryNames};

    fn dentry(dir: u64, name: &str) -> Dentry {
        (dir, name.into())
    }

    #[test]
    fn a_name_follows_renames_and_new_lookups() {
        let names = DentryNames::default();
        names.add_lookup(1, "a".as_ref(), 10);
        names.add_lookup(1, "b".as_ref(), 11);
        names.rename(dentry(1, "a"), dentry(1, "b"), true);
        assert_eq!([names.of(10), names.of(11)], [[dentry(1, "b")], [dentry(1, "a")]]);
        names.rename(dentry(1, "a"), dentry(1, "b"), false);
        assert_eq!([names.of(10), names.of(11)], [vec![], vec![dentry(1, "b")]]);
        names.add_lookup(1, "b".as_ref(), 12);
        assert_eq!([names.of(11), names.of(12)], [vec![], vec![dentry(1, "b")]]);
    }

    #[test]
    fn the_last_forget_drops_every_name() {
        let names = DentryNames::default();
        for name in ["a", "a", "link"] {
            names.add_lookup(1, name.as_ref(), 10);
        }
        names.forget(10, 2);
        assert_eq!(names.of(10), [dentry(1, "a"), dentry(1, "link")]);
        names.forget(10, 1);
        let state = names.0.lock();
        assert!(state.nodes.is_empty() && state.owners.is_empty());
    }
}
