//! The coordinator's dealings with absent nodes: it pools what the members know, and has unclean ones fenced.

use std::collections::{BTreeMap, BTreeSet};

use cluster_controller::management::is_node_in_maintenance;
use cluster_controller::{Accounted, Holds, Situation, left_running, primitive_id};
use cluster_format::NodeId;
use cluster_manager_api::{Level, Report};
use cluster_model::{Attributes, Configuration, NoQuorumPolicy, Takeover};
use threads::Instant;

use super::Term;
use crate::node::{AbsenceState, AbsenceStates, SbdSlots};
use crate::resources::message::{Absent, CoordinatorMessage};

/// What the coordinator has concluded in its view.
#[derive(Default)]
pub struct Verdict {
    /// Until the verdict is reached, `holds` is empty although a node may have been lost.
    is_reached: bool,
    accounted: Accounted,
    holds: Holds,
    /// When it could first act.
    acts_since: Option<Instant>,
    logged: BTreeSet<String>,
    /// The primitives whose instances have been told that the absent nodes are gone.
    notified: BTreeSet<String>,
    has_notified_all: bool,
}

impl Verdict {
    pub fn holds(&self) -> &Holds {
        &self.holds
    }
}

impl Term<'_> {
    /// Finds the unclean nodes and tells the members. `members` leaves out the evicted ones.
    pub(super) fn judge_absent(
        &mut self,
        configuration: &Configuration,
        members: &BTreeMap<String, Report>,
        has_quorum: bool,
    ) {
        let states = self.pooled_states(configuration.options.is_in_maintenance);
        if self.is_acting && !states.is_empty() {
            self.verdict.accounted.observe(configuration, members);
        }
        let awaits_startup_fencing = self.awaits_startup_fencing(Some(configuration));
        let mut evicted = self.followers.iter().filter(|(_, follower)| follower.is_evicted);
        let has_evicted_member_in_maintenance =
            evicted.any(|(name, _)| is_node_in_maintenance(&self.attributes_of(configuration, name)));
        let situation = Situation {
            configuration,
            absences: &states,
            node_count: self.coordinator.node.names().count(),
            has_evicted_member: self.followers.values().any(|follower| follower.is_evicted),
            has_evicted_member_in_maintenance,
            has_write_lease: self.membership.has_write_lease && !awaits_startup_fencing,
        };
        let holds = Holds::new(&situation, &self.verdict.accounted);
        let is_needed = if self.membership.is_cut_off {
            self.is_acting && would_gain_without_quorum(configuration, &holds)
        } else {
            holds.affects_resources() || self.membership.waits_for_fencing || awaits_startup_fencing
        };
        let awaited: BTreeSet<String> =
            holds.unclean().iter().filter(|_| self.membership.may_fence && is_needed).cloned().collect();
        for node in awaited.difference(&self.verdict.logged).filter(|node| !states[*node].is_unseen()) {
            tracing::warn!(
                node,
                "node is unclean: its resources cannot start elsewhere until it is fenced, or until you power it off and run `lockstep cluster confirm-off`"
            );
        }
        let id_of = |name: &String| -> NodeId { self.coordinator.id_of(name) };
        let mut absent = Absent {
            awaited: awaited.iter().map(id_of).collect(),
            sbd_slots: self.pooled_slots(),
            ..Absent::default()
        };
        self.verdict.logged = awaited;
        if has_quorum || self.awaits_fencing() {
            let has_waited = self.verdict.acts_since.get_or_insert_with(Instant::now).elapsed()
                >= configuration.options.dc_deadtime;
            let due = holds.unclean().iter().filter(|node| has_waited || !states[*node].is_unseen());
            due.for_each(|node| self.coordinator.node.start_fencing(id_of(node)));
        }
        // Without quorum, a member may not know that the others went on without it, and that its knowledge is stale.
        if has_quorum {
            let running = |(name, report): (&String, &Report)| {
                (id_of(name), left_running(configuration, &self.attributes_of(configuration, name), report))
            };
            absent.unmanaged = members.iter().map(running).collect();
            absent.absence_states = states.iter().map(|(name, state)| (id_of(name), state.clone())).collect();
        }
        self.verdict.holds = holds;
        self.verdict.is_reached = true;
        for follower in self.followers.values_mut() {
            if follower.sent_absent.as_ref() != Some(&absent) {
                follower.send(&CoordinatorMessage::Absent(absent.clone()));
                follower.sent_absent = Some(absent.clone());
            }
        }
    }

    fn attributes_of(&self, configuration: &Configuration, member: &str) -> Attributes {
        let transient = self.controller.latest(member).into_iter().flat_map(|latest| &latest.attributes);
        let published =
            transient.filter_map(|(name, attribute)| Some((name.clone(), attribute.published.clone()?)));
        configuration.node_attributes(member, &published.collect(), false)
    }

    /// Without a configuration that all members have, it is not known yet which nodes can be fenced.
    pub(super) fn awaits_startup_fencing(&self, configuration: Option<&Configuration>) -> bool {
        let states =
            self.pooled_states(false).into_iter().map(|(name, state)| (self.coordinator.id_of(&name), state));
        let states: AbsenceStates = states.collect();
        match configuration {
            Some(configuration) => {
                self.coordinator.node.needs_startup_fencing(&configuration.options, &states)
            }
            None => states.values().any(AbsenceState::is_unseen),
        }
    }

    pub(super) fn pooled_states(&self, is_in_maintenance: bool) -> BTreeMap<String, AbsenceState> {
        let least = if is_in_maintenance { AbsenceState::UnseenInMaintenance } else { AbsenceState::Unseen };
        let best = |node: NodeId| {
            let known = self.followers.values().filter_map(|follower| follower.absences.get(&node));
            known.chain(self.membership.absence_states.get(&node)).fold(&least, Ord::max).clone()
        };
        let absent = self.coordinator.node.names().filter(|(_, name)| !self.followers.contains_key(name));
        absent.map(|(node, name)| (name, best(node))).collect()
    }

    pub(super) fn unjudged_nodes(&self) -> BTreeSet<String> {
        // The member that has asked may see the next view before this reply.
        let mut unjudged: BTreeSet<String> = self.membership.members.keys().cloned().collect();
        if !self.verdict.is_reached {
            let states = self.pooled_states(false).into_iter();
            unjudged.extend(states.filter(|(_, state)| *state <= AbsenceState::Lost).map(|(name, _)| name));
        }
        unjudged
    }

    /// Each member speaks for itself. Of an absent node, the report that it reads no slot wins.
    fn pooled_slots(&self) -> SbdSlots {
        let mut pooled = SbdSlots::new();
        for (node, name) in self.coordinator.node.names() {
            let own = self.followers.get(&name);
            let others = self.followers.values().filter(|_| own.is_none());
            let known = own.into_iter().chain(others).filter_map(|follower| follower.sbd_slots.get(&node));
            pooled.extend(known.min().map(|slot| (node, slot.clone())));
        }
        pooled
    }

    /// Tells active clone instances, once, that those on the absent nodes are gone. Pacemaker does this after it has
    /// fenced a node. An instance that needs no fencing is told at once, so that its agent need not find out.
    pub(super) fn notify_absent(&mut self, configuration: &Configuration) {
        if self.verdict.has_notified_all {
            return;
        }
        self.verdict.has_notified_all = self.verdict.holds.unclean().is_empty();
        let waiting = if self.verdict.has_notified_all {
            BTreeSet::new()
        } else {
            Takeover::new(configuration).needing_fencing()
        };
        let notifying =
            configuration.primitives().filter(|own| own.options.notifies && !waiting.contains(&*own.id));
        let due: Vec<&String> =
            notifying.map(|own| &own.id).filter(|id| self.verdict.notified.insert((*id).clone())).collect();
        let absent = self.coordinator.node.names().filter(|(_, name)| !self.followers.contains_key(name));
        let absent: Vec<String> = absent.map(|(_, name)| name).collect();
        for (name, follower) in &mut self.followers {
            let instances = self.controller.latest(name).into_iter().flat_map(|latest| &latest.report);
            let active = instances.filter(|(id, own)| {
                own.level > Level::Stopped && due.iter().any(|due| *due == primitive_id(id))
            });
            for ((resource, _), node) in
                active.flat_map(|instance| absent.iter().map(move |node| (instance, node)))
            {
                let resource = resource.clone();
                let node = node.clone();
                follower.send(&CoordinatorMessage::PeerChanged { resource, node, is_up: false });
            }
        }
    }
}

/// Whether fencing would let a partition without quorum start anything.
fn would_gain_without_quorum(configuration: &Configuration, holds: &Holds) -> bool {
    let on_lease = Takeover::new(configuration).on_leased_storage();
    configuration.options.no_quorum_policy == NoQuorumPolicy::Ignore
        && holds.resources().iter().any(|id| !on_lease.contains(id.as_str()))
}
