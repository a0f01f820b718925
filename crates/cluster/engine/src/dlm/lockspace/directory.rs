//! The resource directory: finding a resource's master, answering lookups, and dropping unused entries.

use std::collections::BTreeSet;

use cluster_format::NodeId;
use cluster_format::dlm::{LockState, Message, MessageKind, directory_node, name_hash};

use super::{Effect, Lockspace, Master, Rsb};
use crate::dlm::resource::LockQueues;

/// Fewer new resources than this wait for the periodic scan.
const SURPLUS_MIN: usize = 8192;

impl Lockspace {
    /// Records `master` as the master of `names` in the directory, except for resources that this node
    /// masters.
    pub fn record_masters(&mut self, master: NodeId, names: impl IntoIterator<Item = Vec<u8>>) {
        for name in names {
            if !self.rsbs.get(&name).is_some_and(|rsb| rsb.is_at(self.me)) {
                self.rsbs.insert(name, Rsb::at(master));
            }
        }
    }

    /// Drops resources without locks. For those that this node masters, it notifies their directory nodes.
    ///
    /// A kernel ignores that notice while it still finishes an unlock. With kernel peers, a resource is
    /// therefore dropped only by the second scan that finds it unused.
    pub fn drop_unused_resources(&mut self, out: &mut Vec<Effect>) {
        if !self.is_running() {
            return;
        }
        self.forget_answered_requests();
        let was_idle = std::mem::take(&mut self.idle);
        let me = self.me;
        let members = &self.members;
        let used: BTreeSet<_> = self.locks.values().map(|lkb| &lkb.name).collect();
        self.rsbs.retain(|name, rsb| {
            let hash = name_hash(name);
            let directory = directory_node(hash, members);
            match rsb.master {
                Master::At(master) if !used.contains(name) && (master == me || directory != me) => {
                    if master == me && directory != me {
                        if self.has_kernel_peers && !was_idle.contains(name) {
                            return self.idle.insert(name.clone());
                        }
                        let lock = LockState { hash: hash.into(), ..LockState::default() };
                        let message = Message { kind: MessageKind::Remove, lock, extra: name.clone() };
                        out.push(Effect::Send { to: directory, message });
                    }
                    false
                }
                _ => true,
            }
        });
        self.retained_rsbs = self.rsbs.len();
    }

    /// Scans early if the resources have grown by half, so that memory follows the number of locks and not their
    /// turnover. Kernel peers need the full time between two scans.
    pub fn drop_surplus_resources(&mut self, out: &mut Vec<Effect>) {
        self.retained_rsbs = self.retained_rsbs.min(self.rsbs.len());
        let surplus = self.rsbs.len() - self.retained_rsbs;
        if !self.has_kernel_peers && surplus >= SURPLUS_MIN.max(self.retained_rsbs / 2) {
            self.drop_unused_resources(out);
        }
    }

    /// As the directory node, forgets a resource that its master has dropped. But if this node's own request has
    /// crossed the notice, a kernel creates the resource again and stays its master.
    pub(super) fn receive_remove(&mut self, from: NodeId, name: &[u8]) {
        self.forget_answered_requests();
        let is_crossed = self.directory_requests.iter().any(|number| self.locks[number].name == name);
        if !is_crossed && self.rsbs.get(name).is_some_and(|rsb| rsb.is_at(from)) {
            self.rsbs.remove(name);
        }
    }

    /// The master's side of [`receive_remove`](Self::receive_remove). A kernel would repeat a refused request for ever.
    pub(super) fn recreate_for_directory(&mut self, from: NodeId, name: &[u8]) {
        if self.has_kernel_peers
            && !self.rsbs.contains_key(name)
            && directory_node(name_hash(name), &self.members) == from
        {
            self.rsbs.insert(name.to_vec(), Rsb::at(self.me));
        }
    }

    fn forget_answered_requests(&mut self) {
        let is_open = |lkb: &super::Lkb| lkb.awaiting_reply == Some(MessageKind::Request);
        self.directory_requests.retain(|number| self.locks.get(number).is_some_and(is_open));
    }

    /// Routes a new local request to its master, looking the master up first if it is unknown.
    pub(super) fn send_to_master(&mut self, number: u32, out: &mut Vec<Effect>) {
        let name = &self.locks[&number].name;
        let directory = directory_node(name_hash(name), &self.members);
        let start = match directory == self.me {
            true => Master::At(self.me),
            false => Master::LookupPending { first: number, others: Vec::new() },
        };
        let rsb = self.rsbs.entry(name.clone());
        let rsb = rsb.or_insert_with(|| Rsb { master: start, queues: LockQueues::default() });
        match &mut rsb.master {
            Master::At(master) if *master == self.me => self.request_locally(number, out),
            Master::At(master) => {
                let master = *master;
                self.directory_requests
                    .extend((self.has_kernel_peers && directory == self.me).then_some(number));
                self.send_operation_to(master, number, MessageKind::Request, out);
            }
            Master::LookupPending { first, .. } if *first == number => {
                self.send_operation_to(directory, number, MessageKind::Lookup, out);
            }
            Master::LookupPending { others, .. } => others.push(number),
        }
    }

    /// Handles the directory's reply to a lookup. The master may be this node.
    pub(super) fn receive_lookup_reply(&mut self, number: u32, master: NodeId, out: &mut Vec<Effect>) {
        let Some(lkb) =
            self.locks.get_mut(&number).filter(|lkb| lkb.awaiting_reply == Some(MessageKind::Lookup))
        else {
            return;
        };
        lkb.awaiting_reply = None;
        if master == self.me {
            self.confirm_master(number, master, out);
        } else if self.members.contains(&master) {
            self.send_operation_to(master, number, MessageKind::Request, out);
        }
    }

    /// Records the confirmed master of a lock's resource, and sends the requests that waited for the lookup.
    pub(super) fn confirm_master(&mut self, number: u32, master: NodeId, out: &mut Vec<Effect>) {
        let Some(rsb) = self.rsbs.get_mut(&self.locks[&number].name) else { return };
        let Master::LookupPending { first, others } = &mut rsb.master else { return };
        let first = *first;
        let others = std::mem::take(others);
        rsb.master = Master::At(master);
        let is_first_due = master == self.me;
        for waiting in is_first_due.then_some(first).into_iter().chain(others) {
            self.send_to_master(waiting, out);
        }
    }

    /// Answers a master lookup as the directory node. The requester becomes the master if there is none.
    pub(super) fn receive_lookup(&mut self, from: NodeId, message: &Message, out: &mut Vec<Effect>) {
        let rsb = self.rsbs.entry(message.extra.clone()).or_insert_with(|| Rsb::at(from));
        match rsb.master {
            Master::At(master) if master == self.me => self.receive_request(from, message, out),
            Master::At(master) => {
                let node = (master as i32).into();
                let lock = LockState { node, id: message.lock.id, ..LockState::default() };
                let message = Message { kind: MessageKind::LookupReply, lock, extra: Vec::new() };
                out.push(Effect::Send { to: from, message });
            }
            // A directory node never looks up its own resources.
            Master::LookupPending { .. } => {}
        }
    }

    /// Finds the master again after the presumed master replied that it has dropped the resource.
    pub(super) fn retry_lookup(&mut self, number: u32, from: NodeId, out: &mut Vec<Effect>) {
        let name = self.locks[&number].name.clone();
        if directory_node(name_hash(&name), &self.members) == self.me {
            // If the directory still lists that node, it is about to become the master or to recreate the resource.
            return self.send_to_master(number, out);
        }
        let mut retries = vec![number];
        match self.rsbs.get_mut(&name).map(|rsb| &mut rsb.master) {
            Some(Master::LookupPending { first, others }) if *first == number => retries.append(others),
            Some(Master::At(master)) if *master == from => {}
            // Another lock has already discovered the stale master.
            _ => return self.send_to_master(number, out),
        }
        self.rsbs.remove(&name);
        retries.into_iter().for_each(|number| self.send_to_master(number, out));
    }
}

#[cfg(test)]
mod tests {
    use cluster_api::dlm::{Flags, LVB_BYTES, Mode};

    use super::*;

    #[test]
    fn a_burst_of_short_lived_locks_leaves_few_resources() {
        let mut lockspace = Lockspace::new(1, vec![1]);
        let out = &mut Vec::new();
        let held = lockspace.request(b"held", Mode::Ex, Flags::default(), false, 0, out).unwrap();
        for name in 0..3 * SURPLUS_MIN {
            let lock =
                lockspace.request(&name.to_be_bytes(), Mode::Ex, Flags::default(), false, 0, out).unwrap();
            lockspace.unlock(lock, Flags::default(), [0; LVB_BYTES], 0, out).unwrap();
            lockspace.drop_surplus_resources(out);
            assert!(lockspace.rsbs.len() <= SURPLUS_MIN);
        }
        assert_eq!(lockspace.lock(held).unwrap().granted, Some(Mode::Ex));
    }
}
