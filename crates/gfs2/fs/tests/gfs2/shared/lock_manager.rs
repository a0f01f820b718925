//! An in-process lock manager, which can fail a node.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use gfs2_fs::{FileSystem, LockKind, LockMode, LockModule, LockName};
use rustix::io::Errno;

/// An in-process lock manager shared by all test nodes.
#[derive(Default)]
pub struct LockManager {
    pub state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
pub struct State {
    holders: BTreeMap<LockName, BTreeMap<usize, LockMode>>,
    /// The mounted nodes, which receive blocking callbacks.
    pub nodes: BTreeMap<usize, Arc<FileSystem>>,
    /// The numbers of the nodes that the test has made fail.
    pub failed: BTreeSet<usize>,
    /// A failed node's journal is being recovered.
    is_recovering: bool,
    /// A node that fails as soon as the recovering thread requests an inode glock.
    pub fails_during_recovery: Option<usize>,
    /// A node whose requests take effect at once, but return only after a delay.
    pub slow: Option<usize>,
    /// Requests in progress. A lock manager accepts only one at a time for each node and lock.
    pending: BTreeSet<(usize, LockName)>,
}

impl LockManager {
    /// Fails the node `gone` and has `survivor` recover its journal before its locks are released.
    pub fn fail_node(self: &Arc<Self>, gone: usize, survivor: &FileSystem) {
        let mut state = self.state.lock().unwrap();
        state.nodes.remove(&gone);
        state.failed.insert(gone);
        state.is_recovering = true;
        drop(state);
        RECOVERS.set(true);
        survivor.recover_journals().unwrap();
        RECOVERS.set(false);
        let mut state = self.state.lock().unwrap();
        for holders in state.holders.values_mut() {
            holders.remove(&gone);
        }
        state.is_recovering = false;
        drop(state);
        self.changed.notify_all();
    }
}

thread_local! {
    /// Set while this thread recovers a journal, so that the test lock manager lets it take the locks of
    /// failed nodes.
    pub static RECOVERS: Cell<bool> = const { Cell::new(false) };
}

/// One node's connection to the in-process lock manager, with its node number.
pub struct LockClient(pub Arc<LockManager>, pub usize);

impl LockModule for LockClient {
    fn journal_id(&self) -> u32 {
        self.1 as u32 - 1
    }

    fn is_recovered(&self) -> bool {
        RECOVERS.get() || !self.0.state.lock().unwrap().is_recovering
    }

    fn wait_for_recovery(&self) {
        drop(self.0.changed.wait_while(self.0.state.lock().unwrap(), |state| state.is_recovering));
    }

    fn lock_async(&self, name: LockName) -> Result<(), Errno> {
        let client = Self(Arc::clone(&self.0), self.1);
        std::thread::spawn(move || {
            while let Ok(is_granted) = client.set_mode(name, Some(LockMode::Exclusive), true) {
                if is_granted {
                    let node = client.0.state.lock().unwrap().nodes.get(&client.1).cloned();
                    return node.into_iter().for_each(|node| node.lock_granted(name));
                }
                client.wait_for_recovery();
            }
        });
        Ok(())
    }

    fn set_mode(&self, name: LockName, mode: Option<LockMode>, waits: bool) -> Result<bool, Errno> {
        let request = (self.1, name);
        assert!(
            self.0.state.lock().unwrap().pending.insert(request),
            "{request:?} while another request for the lock is pending"
        );
        let is_slow = self.0.state.lock().unwrap().slow == Some(self.1);
        let done = self.execute(name, mode, waits);
        if is_slow {
            std::thread::sleep(Duration::from_millis(300));
        }
        self.0.state.lock().unwrap().pending.remove(&request);
        done
    }
}

impl LockClient {
    fn execute(&self, name: LockName, mode: Option<LockMode>, waits: bool) -> Result<bool, Errno> {
        let Self(manager, node) = self;
        let mut state = manager.state.lock().unwrap();
        loop {
            if state.failed.contains(node) {
                return Err(Errno::SHUTDOWN);
            }
            if RECOVERS.get() && name.kind == LockKind::Inode {
                let dead = state.fails_during_recovery.take();
                state.failed.extend(dead);
            }
            let State { holders, nodes, failed, is_recovering, .. } = &mut *state;
            let holders = holders.entry(name).or_default();
            let conflicts = |(other, theirs): &(&usize, &LockMode)| {
                *other != node
                    && !(RECOVERS.get() && failed.contains(other))
                    && mode.is_some_and(|mode| mode.max(**theirs) == LockMode::Exclusive)
            };
            let others: Vec<usize> = holders.iter().filter(conflicts).map(|(other, _)| *other).collect();
            if others.is_empty() {
                match mode {
                    Some(mode) => drop(holders.insert(*node, mode)),
                    None => drop(holders.remove(node)),
                }
                manager.changed.notify_all();
                return Ok(true);
            }
            // A failure cancels the waiting requests, because recovery may need their glocks.
            if !waits || *is_recovering && !RECOVERS.get() {
                return Ok(false);
            }
            let mut blockers = Vec::new();
            for other in others {
                blockers.extend(nodes.get(&other).cloned());
            }
            drop(state);
            blockers.iter().for_each(|node| node.request_demote(name, mode.unwrap()));
            state = manager.state.lock().unwrap();
            // Wait with a timeout, because a change while the mutex was released would be missed.
            state = manager.changed.wait_timeout(state, Duration::from_millis(1)).unwrap().0;
        }
    }
}
