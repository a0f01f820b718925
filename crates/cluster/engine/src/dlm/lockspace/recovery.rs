//! Lockspace recovery after a membership change: rebuilds the directory and remasters the resources of
//! departed nodes.
//!
//! The steps are those of the kernel's `ls_recover`, with a barrier after each. The member with the lowest id
//! polls all others for their progress, and the others poll that member.

use std::collections::{BTreeMap, BTreeSet};

use cluster_api::dlm::{Flags, LVB_BYTES, LockResult, Lvb, Mode};
use cluster_format::NodeId;
use cluster_format::dlm::{
    Message, MessageKind, Rcom, RcomBody, RcomConfig, RcomLock, directory_node, name_hash,
};

use super::weights::{Probe, probes};
use super::wire::{lock_from_record, message};
use super::{Effect, Lkb, Lockspace, Master, Rsb};
use crate::dlm::resource::LockQueues;

/// For each phase of lockspace recovery, the `DLM_RS_…` bits for "this node has finished" and "all nodes have
/// finished". The phases are members, directory, locks and done.
const STEPS: [(u32, u32); 4] = [(0x1, 0x2), (0x4, 0x8), (0x10, 0x20), (0x40, 0x80)];

/// Asks for the slot table in a status reply (`DLM_RSF_NEED_SLOTS`).
const NEEDS_SLOTS: u32 = 1;

/// The result in a status reply from a kernel that has not started the lockspace yet (`-ESRCH`).
const NOT_READY: u32 = -3_i32 as u32;

/// The result of a lookup at a node that is not the name's directory node (`-EINVAL`).
const NOT_THE_DIRECTORY: u32 = -22_i32 as u32;

/// `DLM_LSFL_NODIR`.
const NO_DIRECTORY: u32 = 1;

const WITHOUT_DIRECTORY: &str =
    "uses the lockspace without a resource directory (nodir), which is unsupported";

const WITH_WEIGHTS: &str =
    "divides the resource directory by weights (`master` in dlm.conf), which is unsupported";

/// Marks a master that has left. No node has this id.
const NO_MASTER: NodeId = 0;

/// The state of a lockspace from the time it is stopped until recovery completes.
#[derive(Clone, Debug, Default)]
pub(super) struct Recovering {
    /// The current recovery phase as an index into [`STEPS`], or `None` until the new members are known.
    step: Option<usize>,
    /// The latest recovery progress (`DLM_RS_…` bits) that each other lockspace member has reported.
    reports: BTreeMap<NodeId, u32>,
    /// The DLM recovery messages (RCOM) that this node has sent and that still await a reply, by request id.
    pending: BTreeMap<u64, PendingRcom>,
    /// The ids of the locks that this node masters for nodes that have left. They are tracked by lock instead
    /// of by node, because such a node may rejoin before recovery completes.
    departed_locks: BTreeSet<u32>,
    /// The members that have just joined, or all others if this node has. Their lock messages are from an earlier
    /// membership until the directory is rebuilt: a session outlives a lockspace if the two nodes share another.
    new_peers: BTreeSet<NodeId>,
    /// Lock messages that arrived during recovery, with their senders.
    pub(super) deferred: Vec<(NodeId, Message)>,
    /// Conversions whose master died before replying, to be repeated after recovery.
    conversions: Vec<(u32, Mode, Flags, Lvb)>,
    /// How a member's lockspace differs from this one. Recovery does not proceed with such a member.
    incompatibility: Option<String>,
    /// The members that have asked for this node's resource names.
    directory_nodes: BTreeSet<NodeId>,
}

#[derive(Clone, Debug)]
enum PendingRcom {
    Names {
        node: NodeId,
        after: Vec<u8>,
    },
    /// The resource, and the local locks on it.
    Master(Vec<u8>, Vec<u32>),
    Lock(u32),
    /// A lookup that checks for weights.
    Probe {
        is_accepted: bool,
    },
}

impl Lockspace {
    /// Suspends locking for a membership change, until [`start`](Self::start) and the recovery that follows.
    pub fn stop(&mut self) {
        // Keep the work of an interrupted recovery: a second node may fail during it.
        let Recovering { deferred, conversions, departed_locks, new_peers, .. } =
            self.recovering.take().unwrap_or_default();
        self.recovering =
            Some(Recovering { deferred, conversions, departed_locks, new_peers, ..Recovering::default() });
        self.plocks.stop();
        self.recovery_status = 0;
        self.recovery_sequence += 1;
    }

    /// Whether lock operations are accepted, which is the case unless the lockspace is stopped or recovering.
    pub fn is_running(&self) -> bool {
        self.recovering.is_none()
    }

    /// Why the current recovery cannot complete, if a member's lockspace has another configuration.
    pub fn incompatibility(&self) -> Option<String> {
        self.recovering.as_ref()?.incompatibility.clone()
    }

    /// Begins recovery with a new member list.
    ///
    /// The caller must ensure that all `members` have stopped and that former members can no longer write. A
    /// lost node may rejoin only after the others were started without it. All state about the nodes in `new`
    /// is discarded, and they send their locks again if they have any. Returns the slots that became free.
    pub fn start(&mut self, mut members: Vec<NodeId>, new: &[NodeId], out: &mut Vec<Effect>) -> Vec<u16> {
        members.sort_unstable();
        assert!(members.contains(&self.me), "node {} is not one of {members:?}", self.me);
        let is_new = new.contains(&self.me);
        let is_known = |node: &NodeId| *node == self.me || !is_new && !new.contains(node);
        let known: Vec<NodeId> = members.iter().copied().filter(is_known).collect();
        self.purge_departed(&known);
        self.unweighted.retain(|node| known.contains(node));
        let recovering: &mut Recovering = self.recovering.as_mut().expect("the lockspace was stopped");
        recovering.step = Some(0);
        recovering.new_peers.extend(members.iter().filter(|node| !known.contains(node)));
        self.plocks.start(&members);
        let departed_slots = self.slots.take_departed(&known);
        self.slots.start();
        self.members = members;
        self.clear_directory();
        self.advance(out);
        departed_slots
    }

    /// Discards the mastership and queued messages of nodes outside `members`, and marks their locks for
    /// removal.
    fn purge_departed(&mut self, members: &[NodeId]) {
        let recovering = self.recovering.as_mut().expect("the lockspace was stopped");
        recovering.deferred.retain(|(from, _)| members.contains(from));
        for (number, lkb) in &mut self.locks {
            if !members.contains(&lkb.owner) {
                recovering.departed_locks.insert(*number);
            }
            if !members.contains(&lkb.master) {
                lkb.master = NO_MASTER;
            }
        }
        for rsb in self.rsbs.values_mut() {
            if let Master::At(master) = &mut rsb.master
                && !members.contains(master)
            {
                *master = NO_MASTER;
            }
        }
    }

    /// Repeats unanswered requests for resource names, or asks the members that this node waits for about
    /// their recovery progress. Call it periodically during recovery.
    pub fn retry_recovery(&mut self, out: &mut Vec<Effect>) {
        let Some(Recovering { step: Some(step), reports, pending, .. }) = &self.recovering else { return };
        if !pending.is_empty() {
            // Midcomms retransmits all other recovery requests.
            for (id, request) in pending {
                if let PendingRcom::Names { node, after } = request {
                    self.send_rcom(*node, *id, RcomBody::Names { after: after.clone() }, out);
                }
            }
            return;
        }
        let (own, _) = STEPS[*step];
        let lowest = self.members[0];
        let behind: Vec<NodeId> = match lowest == self.me {
            true => {
                self.others().filter(|node| reports.get(node).is_none_or(|done| done & own == 0)).collect()
            }
            false => vec![lowest],
        };
        let flags = if *step == 0 && lowest != self.me { NEEDS_SLOTS } else { 0 };
        for to in behind {
            self.send_rcom(to, 0, RcomBody::Status { flags }, out);
        }
    }

    /// Handles a recovery request or reply from another member.
    pub fn receive_rcom(&mut self, from: NodeId, rcom: Rcom, out: &mut Vec<Effect>) {
        let is_status = matches!(rcom.body, RcomBody::Status { .. });
        if !is_status && (self.is_running() || !self.members.contains(&from)) {
            return;
        }
        if let (RcomBody::Names { .. }, Some(recovering)) = (&rcom.body, &mut self.recovering) {
            recovering.directory_nodes.insert(from);
        }
        let outcome = |result, body| Rcom {
            result,
            id: rcom.id,
            sequence: self.recovery_sequence,
            reply_sequence: rcom.sequence,
            body,
        };
        let reply = match rcom.body {
            RcomBody::Status { flags } => {
                let are_wanted = flags & NEEDS_SLOTS != 0;
                let status = RcomConfig {
                    lvb_bytes: LVB_BYTES as u32,
                    flags: 0,
                    slot: self.slots.own,
                    generation: self.slots.generation,
                    slots: if are_wanted { self.slots.all.clone() } else { Vec::new() },
                };
                outcome(self.recovery_status, RcomBody::StatusReply(status))
            }
            RcomBody::Names { after } => {
                let is_theirs = |name: &&Vec<u8>| {
                    **name > after && directory_node(name_hash(name), &self.members) == from
                };
                let mine = self.rsbs.iter().filter(|(_, rsb)| rsb.is_at(self.me)).map(|(name, _)| name);
                outcome(0, RcomBody::names_reply(mine.filter(is_theirs)))
            }
            RcomBody::Lookup { name }
                if self.has_kernel_peers && directory_node(name_hash(&name), &self.members) != self.me =>
            {
                outcome(NOT_THE_DIRECTORY, RcomBody::LookupReply)
            }
            RcomBody::Lookup { name } => {
                let reply = outcome(0, RcomBody::LookupReply);
                Rcom { result: self.assign_master(&name, from), ..reply }
            }
            RcomBody::Lock(mut record, value) => {
                let reply = outcome(0, RcomBody::LookupReply);
                record.remote_id = self.receive_recovered_lock(from, &record, &value).into();
                Rcom { body: RcomBody::LockReply(record, value), ..reply }
            }
            _ if rcom.reply_sequence != self.recovery_sequence => return,
            body => return self.receive_rcom_reply(from, rcom.id, rcom.result, body, out),
        };
        out.push(Effect::SendRcom { to: from, rcom: reply });
    }

    fn others(&self) -> impl Iterator<Item = NodeId> {
        let me = self.me;
        self.members.iter().copied().filter(move |node| *node != me)
    }

    fn send_rcom(&self, to: NodeId, id: u64, body: RcomBody, out: &mut Vec<Effect>) {
        let rcom = Rcom { result: 0, id, sequence: self.recovery_sequence, reply_sequence: 0, body };
        out.push(Effect::SendRcom { to, rcom });
    }

    fn send_tracked_rcom(&mut self, to: NodeId, request: PendingRcom, body: RcomBody, out: &mut Vec<Effect>) {
        self.last_rcom_id += 1;
        let id = self.last_rcom_id;
        self.send_rcom(to, id, body, out);
        self.recovering.as_mut().expect("the lockspace is recovering").pending.insert(id, request);
    }

    fn request_names(&mut self, node: NodeId, after: Vec<u8>, out: &mut Vec<Effect>) {
        let body = RcomBody::Names { after: after.clone() };
        self.send_tracked_rcom(node, PendingRcom::Names { node, after }, body, out);
    }

    /// Drops the directory, keeping only the masters of resources on which this node has locks. Marks
    /// requests that may have been lost for resending.
    fn clear_directory(&mut self) {
        let members = &self.members;
        for lkb in self.locks.values_mut().filter(|lkb| lkb.process_copy.is_some() && lkb.remote_id == 0) {
            let is_in_flight =
                lkb.awaiting_reply == Some(MessageKind::Request) && members.contains(&lkb.master);
            lkb.needs_resend = !is_in_flight;
        }
        let used: BTreeSet<_> =
            self.locks.values().filter(|lkb| lkb.remote_id != 0).map(|lkb| &lkb.name).collect();
        let me = self.me;
        // A master may recreate the resource for such a request, after it has listed its names.
        let is_open = |lkb: &&Lkb| lkb.awaiting_reply == Some(MessageKind::Request) && !lkb.needs_resend;
        let requested: BTreeSet<&Vec<u8>> = self
            .directory_requests
            .iter()
            .filter_map(|number| self.locks.get(number))
            .filter(is_open)
            .map(|lkb| &lkb.name)
            .collect();
        self.rsbs.retain(|name, rsb| match rsb.master {
            Master::At(master) if master != NO_MASTER && requested.contains(name) => true,
            // Masters will report this node's directory entries again. An old entry may be stale, because its
            // `Remove` may have been lost.
            Master::At(master) => {
                master == me || used.contains(name) && directory_node(name_hash(name), members) != me
            }
            Master::LookupPending { .. } => false,
        });
    }

    fn receive_rcom_reply(
        &mut self,
        from: NodeId,
        id: u64,
        result: u32,
        body: RcomBody,
        out: &mut Vec<Effect>,
    ) {
        let Some(recovering) = &mut self.recovering else { return };
        if let RcomBody::StatusReply(status) = body {
            if result == NOT_READY {
                return;
            }
            if let Some(difference) = difference(&status) {
                return recovering.incompatibility = Some(format!("node {from} {difference}"));
            }
            recovering.reports.insert(from, result);
            self.slots.record_report(from, status.slot, status.generation);
            self.slots.accept_assignment(self.me, status.generation, &status.slots);
            return self.advance(out);
        }
        match (recovering.pending.remove(&id), body) {
            (Some(PendingRcom::Names { node, .. }), RcomBody::NamesReply { names, is_last }) => {
                let after = names.last().cloned();
                self.record_masters(node, names);
                if let Some(after) = after
                    && !is_last
                {
                    self.request_names(node, after, out);
                }
            }
            (Some(PendingRcom::Probe { is_accepted }), RcomBody::LookupReply)
                if is_accepted == (result == NOT_THE_DIRECTORY) =>
            {
                recovering.incompatibility = Some(format!("node {from} {WITH_WEIGHTS}"));
            }
            (Some(PendingRcom::Master(name, numbers)), RcomBody::LookupReply) => {
                self.recover_locks(&name, &numbers, result, out)
            }
            (Some(PendingRcom::Lock(number)), RcomBody::LockReply(record, _)) => {
                if let Some(lkb) = self.locks.get_mut(&number) {
                    lkb.master = from;
                    lkb.remote_id = record.remote_id.get();
                }
            }
            _ => {}
        }
        self.advance(out);
    }

    /// Advances lockspace recovery through as many phases as the progress of the other members allows.
    pub(super) fn advance(&mut self, out: &mut Vec<Effect>) {
        while let Some(Recovering {
            step: Some(step),
            reports,
            pending,
            directory_nodes,
            incompatibility,
            ..
        }) = &mut self.recovering
        {
            if !pending.is_empty() || incompatibility.is_some() || !self.plocks.is_reclaimed() {
                return;
            }
            let (own, all) = STEPS[*step];
            let just_finished = self.recovery_status & own == 0;
            self.recovery_status |= own;
            let lowest = self.members[0];
            let has_reported = |node: &NodeId, what| reports.get(node).is_some_and(|done| done & what != 0);
            let is_finished = match lowest == self.me {
                true => self.members.iter().all(|node| *node == lowest || has_reported(node, own)),
                false => has_reported(&lowest, all),
            };
            if !is_finished {
                if just_finished {
                    self.retry_recovery(out);
                }
                return;
            }
            // The nodir setting of dlm.conf is in no message. But such a member rebuilds no directory.
            let has_no_directory = |node: &&NodeId| **node != self.me && !directory_nodes.contains(node);
            if *step == 1
                && self.has_kernel_peers
                && let Some(node) = self.members.iter().find(has_no_directory)
            {
                return *incompatibility = Some(format!("node {node} {WITHOUT_DIRECTORY}"));
            }
            if *step == 0 && lowest == self.me {
                self.slots.assign(self.me, &self.members);
            }
            self.recovery_status |= all;
            *step += 1;
            match *step {
                1 => {
                    for node in self.others().collect::<Vec<_>>() {
                        self.request_names(node, Vec::new(), out);
                    }
                }
                2 => {
                    self.plocks.reclaim_locks(out);
                    self.recover_masters(out);
                    self.probe_weights(out);
                }
                3 => {
                    self.unweighted.clone_from(&self.members);
                    self.recover_resources(out);
                }
                _ => return self.finish_recovery(out),
            }
        }
    }

    /// Checks the members that are new to this node. A kernel answers lookups only once it has its directory.
    fn probe_weights(&mut self, out: &mut Vec<Effect>) {
        let is_due = |node: &NodeId| self.has_kernel_peers && !self.unweighted.contains(node);
        for node in self.others().filter(is_due).collect::<Vec<NodeId>>() {
            for Probe { name, is_accepted } in probes(&self.members, self.me, node).collect::<Vec<Probe>>() {
                self.send_tracked_rcom(
                    node,
                    PendingRcom::Probe { is_accepted },
                    RcomBody::Lookup { name },
                    out,
                );
            }
        }
    }

    /// Finds new masters for the resources whose master has left and on which this node has locks.
    fn recover_masters(&mut self, out: &mut Vec<Effect>) {
        let members = self.members.clone();
        let recovering = self.recovering.as_mut().expect("the lockspace is recovering");
        let new_peers = std::mem::take(&mut recovering.new_peers);
        // All earlier messages have arrived by now. Directory messages are obsolete, because lookups are
        // repeated.
        recovering.deferred.retain(|(from, message)| {
            let is_directory =
                matches!(message.kind, MessageKind::Lookup | MessageKind::LookupReply | MessageKind::Remove);
            members.contains(from) && !new_peers.contains(from) && !is_directory
        });
        let mut names = BTreeMap::<Vec<u8>, Vec<u32>>::new();
        let mut ended = Vec::new();
        let masterless =
            self.locks.iter_mut().filter(|(_, lkb)| lkb.remote_id != 0 && !members.contains(&lkb.master));
        for (number, lkb) in masterless {
            let Some(lock) = &mut lkb.process_copy else { continue };
            match lkb.awaiting_reply.take() {
                Some(MessageKind::Unlock) => {
                    ended.push((*number, LockResult::Unlocked));
                    continue;
                }
                Some(MessageKind::Cancel) => {
                    // The grant may have overtaken the cancel, and has then been reported.
                    let is_waiting = lock.requested.take().is_some();
                    ended.push((*number, if is_waiting { LockResult::Cancelled } else { LockResult::NoOp }));
                    if lock.granted.is_none() {
                        continue;
                    }
                }
                Some(MessageKind::Convert) => {
                    if let Some(mode) = lock.requested.take() {
                        recovering.conversions.push((*number, mode, lock.flags, lock.lvb));
                        if matches!(
                            (lock.granted, mode),
                            (Some(Mode::Pr), Mode::Cw) | (Some(Mode::Cw), Mode::Pr)
                        ) {
                            // The old master may have granted others a mode that is compatible only with the
                            // new one.
                            lock.granted = Some(Mode::Cr);
                        }
                    }
                }
                _ => {}
            }
            names.entry(lkb.name.clone()).or_default().push(*number);
        }
        for (number, outcome) in ended {
            // The lock of a client that has gone is released only when its cancel has ended.
            out.extend((outcome == LockResult::NoOp).then_some(Effect::Completion(number, outcome)));
            self.complete(number, outcome, out);
        }
        self.rsbs.retain(|name, rsb| match rsb.master {
            Master::At(master) => members.contains(&master) || names.contains_key(name),
            Master::LookupPending { .. } => true,
        });
        for (name, numbers) in names {
            let directory = directory_node(name_hash(&name), &self.members);
            if directory == self.me {
                let master = self.assign_master(&name, self.me);
                self.recover_locks(&name, &numbers, master, out);
            } else {
                let body = RcomBody::Lookup { name: name.clone() };
                self.send_tracked_rcom(directory, PendingRcom::Master(name, numbers), body, out);
            }
        }
    }

    /// As the directory node, returns a resource's master. If the old one has left, the first requester
    /// becomes the master.
    fn assign_master(&mut self, name: &[u8], requester: NodeId) -> NodeId {
        match self.rsbs.get(name).map(|rsb| &rsb.master) {
            Some(Master::At(master)) if self.members.contains(master) => *master,
            _ => {
                self.rsbs.insert(name.to_vec(), Rsb::at(requester));
                requester
            }
        }
    }

    /// Transfers this node's locks on a resource to the resource's new master.
    fn recover_locks(&mut self, name: &[u8], numbers: &[u32], master: NodeId, out: &mut Vec<Effect>) {
        if !self.rsbs.get(name).is_some_and(|rsb| rsb.is_at(master)) {
            self.rsbs.insert(name.to_vec(), Rsb::at(master));
        }
        for &number in numbers {
            let Some(lkb) = self.locks.get_mut(&number).filter(|lkb| lkb.process_copy.is_some()) else {
                continue;
            };
            if master == self.me {
                lkb.remote_id = 0;
                let lock = lkb.process_copy.take().expect("the lock had a remote master");
                self.queues_mut(number).insert_recovered(lock);
            } else if let Some(lock) = &lkb.process_copy {
                let record = RcomLock::new(&message(number, lkb, lock), name);
                // GFS2's control lock relies on the contents of an invalid value block. But the new master would
                // take a reader's copy for valid.
                let is_reader = matches!(lock.granted, Some(Mode::Pr | Mode::Cw));
                let is_known = lkb.has_lvb && (!lock.is_lvb_invalid || self.has_kernel_peers && !is_reader);
                let value = if is_known { lock.lvb.to_vec() } else { Vec::new() };
                self.send_tracked_rcom(
                    master,
                    PendingRcom::Lock(number),
                    RcomBody::Lock(Box::new(record), value),
                    out,
                );
            }
        }
    }

    /// As the new master, creates the master copy of a recovered lock and returns its id.
    fn receive_recovered_lock(&mut self, from: NodeId, record: &RcomLock, value: &[u8]) -> u32 {
        let name = record.name().to_vec();
        if !self.rsbs.get(&name).is_some_and(|rsb| rsb.is_at(self.me)) {
            self.rsbs.insert(name.clone(), Rsb::at(self.me));
        }
        let is_departed = |number: &u32| {
            self.recovering.as_ref().is_some_and(|recovering| recovering.departed_locks.contains(number))
        };
        let is_known = |number: &u32| {
            self.locks.get(number).is_some_and(|lkb| lkb.remote_id == record.id.get()) && !is_departed(number)
        };
        let theirs = self.rsbs[&name].queues.locks().filter(|lock| lock.id.0 == from);
        if let Some(number) = theirs.map(|lock| lock.id.1).find(is_known) {
            // An interrupted recovery has already transferred this lock.
            return number;
        }
        let number = self.allocate_lock_id();
        let has_lvb = !value.is_empty();
        let lkb = Lkb {
            pid: record.pid.get(),
            remote_id: record.id.get(),
            has_lvb,
            external_flags: record.internal_flags.get() & 0xffff,
            ..Lkb::new(&name, from)
        };
        self.locks.insert(number, lkb);
        self.queues_mut(number).insert_recovered(lock_from_record((from, number), record, value));
        number
    }

    /// Removes the locks of departed nodes, recovers the value blocks, and grants what has become grantable.
    fn recover_resources(&mut self, out: &mut Vec<Effect>) {
        let left = std::mem::take(
            &mut self.recovering.as_mut().expect("the lockspace is recovering").departed_locks,
        );
        let me = self.me;
        let mut all = Vec::new();
        for rsb in self.rsbs.values_mut().filter(|rsb| rsb.is_at(me)) {
            let mut callbacks = Vec::new();
            rsb.queues.finish_recovery(&left, &mut callbacks);
            all.extend(callbacks);
        }
        self.locks.retain(|number, _| !left.contains(number));
        self.send_callbacks(all, out);
    }

    /// Resumes locking: handles the deferred messages first, then resends lost requests and conversions.
    fn finish_recovery(&mut self, out: &mut Vec<Effect>) {
        let recovering = self.recovering.take().expect("the lockspace is recovering");
        self.plocks.resume(out);
        for (from, message) in recovering.deferred {
            match message.kind {
                // Its sender may not have been the directory node, so the resource is not recreated for it.
                MessageKind::Request => self.receive_request(from, &message, out),
                _ => self.receive(from, message, out),
            }
        }
        let lost: Vec<u32> =
            self.locks.iter().filter(|(_, lkb)| lkb.needs_resend).map(|(number, _)| *number).collect();
        for number in lost {
            let lkb = self.locks.get_mut(&number).expect("just found");
            lkb.needs_resend = false;
            lkb.awaiting_reply = None;
            self.send_to_master(number, out);
        }
        for (number, mode, flags, value) in recovering.conversions {
            let pid = self.locks.get(&number).map_or(0, |lkb| lkb.pid);
            if self.convert(number, mode, flags, value, pid, out).is_err() {
                out.push(Effect::Completion(number, LockResult::Cancelled));
            }
        }
    }
}

/// How the configuration in a member's status reply differs from the only one that this node supports.
fn difference(config: &RcomConfig) -> Option<String> {
    if config.lvb_bytes != LVB_BYTES as u32 {
        Some(format!(
            "uses lock value blocks of {} bytes, but only {LVB_BYTES} are supported",
            config.lvb_bytes
        ))
    } else if config.flags & NO_DIRECTORY != 0 {
        Some(WITHOUT_DIRECTORY.to_owned())
    } else {
        (config.flags != 0)
            .then(|| format!("uses the lockspace flags {:#x}, which are unsupported", config.flags))
    }
}

impl Rsb {
    pub(super) fn at(master: NodeId) -> Self {
        Self { master: Master::At(master), queues: LockQueues::default() }
    }

    pub(super) fn is_at(&self, node: NodeId) -> bool {
        matches!(self.master, Master::At(master) if master == node)
    }
}
