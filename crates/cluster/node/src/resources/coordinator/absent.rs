//! The coordinator's dealings with absent nodes: it pools what the members know, and has unclean ones fenced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use cluster_format::NodeId;
use cluster_resources::{Configuration, Report};

use super::Term;
use crate::node::{AbsenceState, AbsenceStates};
use crate::resources::message::{Absent, CoordinatorMessage};
use crate::resources::unclean::{Accounted, Holds, Situation, left_running};

/// What the coordinator has concluded in its view.
#[derive(Default)]
pub struct Verdict {
    accounted: Accounted,
    holds: Holds,
    /// When it could first act.
    acts_since: Option<Instant>,
    logged: BTreeSet<NodeId>,
}

impl Verdict {
    pub fn holds(&self) -> &Holds {
        &self.holds
    }
}

impl Term<'_> {
    /// Finds the unclean nodes and tells the members. `members` leaves out those that are left over.
    pub(super) fn judge_absent(
        &mut self,
        configuration: &Configuration,
        members: &BTreeMap<String, Report>,
        may_act: bool,
    ) {
        let names: BTreeMap<NodeId, &str> = self.coordinator.node.names().collect();
        let states: AbsenceStates = self.pooled_states(&names, configuration.is_in_maintenance);
        if may_act && !states.is_empty() {
            self.verdict.accounted.observe(configuration, members);
        }
        let situation = Situation {
            configuration,
            absence_states: &states,
            names: &names,
            has_evicted_member: self.followers.values().any(|follower| follower.is_evicted),
            has_write_lease: self.membership.has_write_lease,
        };
        let holds = Holds::new(&situation, &self.verdict.accounted);
        let is_awaited: bool =
            self.membership.may_fence && (holds.affects_resources() || self.membership.waits_for_fencing);
        let mut absent = Absent::default();
        absent.awaited.extend(holds.unclean().iter().filter(|_| is_awaited));
        for node in absent.awaited.difference(&self.verdict.logged).filter(|node| !states[node].is_unseen()) {
            tracing::warn!(
                node = names[node],
                "node is unclean: its resources cannot start elsewhere until it is fenced, or until you power it off and run `lockstep cluster confirm-off`"
            );
        }
        self.verdict.logged.clone_from(&absent.awaited);
        // Before that, a member may not yet know that the others went on without it, and that its knowledge is stale.
        if may_act {
            let has_waited: bool = self.verdict.acts_since.get_or_insert_with(Instant::now).elapsed()
                >= configuration
                    .startup_timeout
                    .unwrap_or(cluster_model::ClusterOptions::default().dc_deadtime);
            let due = holds.unclean().iter().filter(|node| has_waited || !states[node].is_unseen());
            due.for_each(|node| self.coordinator.node.start_fencing(*node));
            let running = |(name, report): (&String, &Report)| {
                (self.coordinator.id_of(name), left_running(configuration, name, report))
            };
            absent.unmanaged = members.iter().map(running).collect();
            absent.absence_states = states;
        }
        self.verdict.holds = holds;
        // A member of an older release sends no fates, and would drop the connection over this order.
        for follower in self.followers.values_mut().filter(|follower| follower.absences.is_some()) {
            if follower.sent_absent.as_ref() != Some(&absent) {
                follower.send(&CoordinatorMessage::Absent(absent.clone()));
                follower.sent_absent = Some(absent.clone());
            }
        }
    }

    fn pooled_states(&self, names: &BTreeMap<NodeId, &str>, is_in_maintenance: bool) -> AbsenceStates {
        let least: AbsenceState =
            if is_in_maintenance { AbsenceState::UnseenInMaintenance } else { AbsenceState::Unseen };
        let best = |node: &NodeId| {
            let known = self.followers.values().filter_map(|follower| follower.absences.as_ref()?.get(node));
            known.fold(&least, Ord::max).clone()
        };
        let absent = names.iter().filter(|(_, name)| !self.followers.contains_key(**name));
        absent.map(|(node, _)| (*node, best(node))).collect()
    }

    /// The unclean nodes by name. The member that is asked adds what it last saw there.
    pub(super) fn unclean(&self) -> BTreeMap<String, Report> {
        let names = self.coordinator.node.names().filter(|(id, _)| self.verdict.holds.unclean().contains(id));
        names.map(|(_, name)| (name.to_owned(), Report::new())).collect()
    }
}
