//! This node's side of SBD: it vouches for itself to `sbd watch`, and promises the other members to be reset when its
//! write lease ends.
//!
//! *Invariant:* once this incarnation has made that promise, it reports no deadline beyond its write lease, unless it
//! is stopping in a view without quorum, from which all others that had the promise have left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::fencing::{Action, EventState};
use cluster_engine::WriteLease;
use cluster_format::{Member, NodeId, WITNESS};
use cluster_sbd::protocol::{Report, Request};
use observe::{Subject, condition};

use super::Fencer;
use super::peers::{PeerReply, PeerRequest};
use super::slots::SbdSlot;
use crate::clock::now;
use crate::membership::is_lease_valid;
use crate::node::{AbsenceState, Node, State};
use crate::shutdown::Shutdown;
use crate::witness_disk;

const INTERVAL_MAX: Duration = Duration::from_millis(200);

/// The longest pause between two announcements to a member that does not answer.
const ANNOUNCEMENT_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Members have exchanged their promises this long after their view has got a write lease.
const SETTLING_TIME: Duration = Duration::from_secs(2);

impl Node {
    /// Reports to `sbd watch`, whenever that runs, until the shutdown flag is set. `is_stopping` tells whether the
    /// daemon was told to end. It also keeps the reports from being sent while the resource manager hangs.
    pub fn report_to_sbd(self: &Arc<Self>, is_stopping: impl Fn() -> bool, shutdown: &Shutdown) {
        // Corosync's votes are no leases, so they do not say when a lost node has noticed its loss.
        let Some(me) = self.state().backend.builtin().map(|own| own.me()) else { return };
        let mut is_announcing = false;
        let mut is_urgent = false;
        while !shutdown.is_set() {
            let is_stopping = is_stopping();
            let (report, may_promise) = self.state().health(is_stopping);
            let status = self.host.call_sbd(Request::Report(report));
            if status.is_some() && self.settings().is_real_time && !std::mem::replace(&mut is_urgent, true) {
                self.host.raise_priority();
            }
            let mut state = self.state();
            let mut promises = std::mem::take(&mut state.fencing.promises);
            let timeout = status.as_ref().and_then(|status| status.resets_after).filter(|_| may_promise);
            timeout.into_iter().for_each(|timeout| promises.insert(me, timeout));
            promises.retain(|member| state.is_member_or_lost(member));
            if promises.of(me).is_some() && !std::mem::replace(&mut is_announcing, true) {
                let node = Arc::clone(self);
                let shutdown = shutdown.clone();
                // A hung peer can block it for longer than the watchdog waits, so it is not awaited.
                threads::spawn(move || node.announce_promise(&shutdown));
            }
            // A watcher that stops answering has left its watchdog armed, so its slot still counts.
            let slot = state.fencing.slots.entry(me.node).or_default();
            status.iter().for_each(|status| *slot = SbdSlot::of(status));
            state.fencing.promises = promises;
            state.fencing.sbd = status;
            drop(state);
            threads::sleep(self.heartbeat_interval().min(INTERVAL_MAX));
        }
    }

    /// Every message between fencers carries the sender's promise. This one is known to all releases, and has no effect.
    fn announce_promise(&self, shutdown: &Shutdown) {
        let mut informed = BTreeSet::new();
        let mut members = Vec::new();
        let mut pause = INTERVAL_MAX;
        let mut due = now();
        while !shutdown.is_set() {
            if members != self.members() {
                members = self.members();
                pause = INTERVAL_MAX;
                due = now();
                informed.retain(|member| members.contains(member));
            }
            if now() >= due {
                let others =
                    members.iter().filter(|member| member.node != self.id && !informed.contains(*member));
                let sent: Vec<_> =
                    others.map(|peer| (*peer, self.send(*peer, PeerRequest::Claim(self.id)))).collect();
                for (peer, reply) in sent {
                    let Some(reply) = self.receive(reply) else { continue };
                    informed.insert(peer);
                    if let PeerReply::Promise(Some(timeout)) = reply {
                        self.state().fencing.promises.insert(peer, timeout);
                    }
                }
                due = now() + pause;
                pause = (pause * 2).min(ANNOUNCEMENT_PAUSE_MAX);
            }
            threads::sleep(INTERVAL_MAX / 4);
        }
    }

    /// How long this node may be without a report to `sbd watch`, if that would reset it.
    pub fn watchdog_timeout(&self) -> Option<Duration> {
        self.state().fencing.sbd.as_ref()?.resets_after
    }
}

impl Fencer {
    /// Has `sbd watch` reset this node now.
    pub(super) fn reset_self(&self, action: Action) {
        // The member that has asked sees whether this node disappears.
        self.node.host.call_sbd(Request::Fence { powers_off: action == Action::Off });
    }
}

impl State {
    /// The report, and whether it follows a write lease that another partition could take over.
    fn health(&self, is_stopping: bool) -> (Report, bool) {
        let me = self.backend.me();
        let own_name = self.name_of(self.id());
        let now = now();
        let lease = self.granted_lease();
        let has_had_quorum = lease != WriteLease::default();
        // When the whole cluster stops, the slowest node is the one that loses quorum.
        let is_last = is_stopping && !self.backend.may_fence() && self.former_members().next().is_none();
        // A node that merely has the sbd package must not be reset for want of quorum.
        let is_expected =
            self.fencing.devices.watchdog_of(&own_name).is_some() && !self.backend.waits_for_fencing();
        let is_bound = has_had_quorum && !is_last && (is_expected || self.fencing.promises.of(me).is_some());
        let is_alone_in_pair = self.backend.waits_for_fencing() && self.backend.view().members.len() == 1;
        let is_target = self.fencing.dying.contains_key(&me)
            || self.fencing.history.events().iter().any(|event| {
                event.state == EventState::Pending && event.action != Action::On && event.target == own_name
            });
        let is_quorate = is_lease_valid(self.backend.view(), now, &lease) && !is_alone_in_pair && !is_target;
        let until = if is_bound || is_quorate { lease.until } else { now + self.backend.token() };
        let report = Report { incarnation: me.incarnation, healthy_until_ns: until.0, is_quorate };
        (report, is_bound && is_expected)
    }

    /// Whether another member would be reset if this node gave no vote for a while.
    pub(in crate::node) fn keeps_others_alive(&self) -> bool {
        let others = || self.backend.view().members.iter().filter(|member| member.node != self.id());
        let witness = self.backend.has_witness(now()).then_some(WITNESS);
        others().any(|member| self.fencing.promises.of(*member).is_some())
            && !self.backend.rule().is_quorum(others().map(|member| member.node).chain(witness))
    }

    /// Raises what keeps SBD from fencing as the configuration expects.
    pub(in crate::node) fn check_sbd(&self, subject: &mut Subject) {
        let devices = &self.fencing.devices;
        let status = self.fencing.sbd.as_ref();
        for (item, why) in status.iter().flat_map(|status| &status.problems) {
            subject.raise_for(&condition::CLUSTER_SBD_DEGRADED, item, why.clone());
        }
        if let Some(msgwait) = status.and_then(|status| status.msgwait) {
            let timeouts = devices.sbd_timeouts(self.options.fence_action, self.options.fence_timeout);
            for (id, timeout) in timeouts.filter(|(_, timeout)| *timeout <= msgwait) {
                let why = format!(
                    "{id} times out after {} s, before the msgwait of {} s is over",
                    timeout.as_secs(),
                    msgwait.as_secs()
                );
                subject.raise_for(&condition::CLUSTER_SBD_TIMEOUT_SHORT, id, why);
            }
        }
        let slot_name = status.and_then(|status| status.slot_name.as_deref());
        for (id, name) in self.names() {
            let Some(watchdog) = devices.watchdog_of(name) else { continue };
            let member = self.backend.view().members.iter().copied().find(|member| member.node == id);
            let unfenced = || self.absences.incarnation(id).filter(|lost| self.absences.may_be_active(*lost));
            let Some(latest) = member.or_else(unfenced) else { continue };
            let is_settled = now().since(self.installed_at) > self.backend.token() * 2 + SETTLING_TIME
                && is_lease_valid(self.backend.view(), now(), &self.granted_lease());
            let why = match self.fencing.promises.of(latest) {
                Some(timeout) if watchdog.is_shorter_than(timeout) => format!(
                    "stonith-watchdog-timeout is shorter than the {} s of {name}'s watchdog, so twice that is waited",
                    timeout.as_secs()
                ),
                Some(timeout)
                    if witness_disk::device(&self.settings).is_some() && timeout < self.quorum_patience() =>
                {
                    format!(
                        "{name} may be reset while it claims the quorum disk: give its watchdog a timeout of at least {} s",
                        self.quorum_patience().as_secs_f64().ceil()
                    )
                }
                Some(_) => continue,
                None if self.backend.builtin().is_none() => {
                    format!("{name} cannot be fenced by its watchdog while Corosync provides the membership")
                }
                None if self.backend.waits_for_fencing() => {
                    format!(
                        "{name} cannot be fenced by its watchdog: of two nodes without a witness, both would be reset"
                    )
                }
                None if id == self.id() && status.is_none() => format!("sbd is not running on {name}"),
                None if id == self.id() && slot_name.is_some() => {
                    format!("{name} has SBD_DEVICE, so it is not reset when it loses quorum")
                }
                None if member.is_none() => {
                    format!("{name} is not known to have had an armed watchdog when it went away")
                }
                None if is_settled => format!("{name} has announced no armed watchdog"),
                None => continue,
            };
            subject.raise_for(&condition::CLUSTER_WATCHDOG_UNUSABLE, name, why);
        }
    }

    /// Whether a node that stops now may already count as reset.
    pub(in crate::node) fn is_reset_due(&self) -> bool {
        self.fencing.promises.of(self.backend.me()).is_some()
            && self.health(true).0.healthy_until_ns <= now().0
    }

    /// The latest lease that the votes have granted. It excludes other partitions even before its view is on disk, and
    /// a slow disk must not get this node reset.
    pub(super) fn granted_lease(&self) -> WriteLease {
        self.pending_lease.unwrap_or(self.write_lease)
    }

    /// A node that has left cleanly has released its watchdog.
    pub(super) fn is_member_or_lost(&self, member: Member) -> bool {
        self.backend.view().members.contains(&member)
            || self.absences.incarnation(member.node) == Some(member)
                && self.absences.states().get(&member.node) == Some(&AbsenceState::Lost)
    }

    /// The nodes outside the view whose daemons may still be running, and may have received this node's promise.
    pub(in crate::node) fn former_members(&self) -> impl Iterator<Item = NodeId> {
        let was_member = |node: &NodeId| self.times.get(node).is_some_and(|times| times.joined_s != 0);
        let unclean = self.absences.states().into_iter().filter(|(_, absence)| *absence < AbsenceState::Left);
        unclean.map(|(node, _)| node).filter(was_member)
    }
}
