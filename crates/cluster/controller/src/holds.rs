//! Which absent nodes are unclean, and which starts and promotions wait for them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cluster_manager_api::{History, Instance, Level, Report};
use cluster_model::{Attributes, Configuration, Primitive, Requires, Takeover};
use serde::{Deserialize, Serialize};

use crate::{management, primitive_id};

/// What is known about a node outside the cluster. If members disagree, the greater variant is the better
/// informed and wins.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum AbsenceState {
    /// The node's departure was not observed, so it may be running any resource.
    Unseen,
    /// The node's departure was not observed, and the cluster is in maintenance mode. The node may have left
    /// DRBD running without a write lease.
    UnseenInMaintenance,
    /// The node stopped answering and has not been fenced.
    Lost,
    /// The node left cleanly, or another node fenced it.
    Left,
    /// The node left cleanly while these unmanaged resources kept running on it. DRBD on that node can now
    /// write without a write lease.
    Detached(BTreeSet<String>),
    /// The node was fenced, or an administrator confirmed that it is powered off.
    #[serde(rename = "Off")]
    Fenced,
}

impl AbsenceState {
    /// Whether the node is outside the cluster without any current member having seen it leave or fail.
    pub fn is_unseen(&self) -> bool {
        *self < Self::Lost
    }
}

/// What the coordinator knows of the nodes that it cannot command.
pub struct Situation<'a> {
    pub configuration: &'a Configuration,
    /// The best that any member knows of each absent node, by its name.
    pub absences: &'a BTreeMap<String, AbsenceState>,
    /// The number of nodes in the membership configuration.
    pub node_count: usize,
    /// A member has returned, and is still stopping what was taken over from it.
    pub has_evicted_member: bool,
    /// Such a member is in maintenance. It stops nothing, and may have left a mirror promoted that needs no lease.
    pub has_evicted_member_in_maintenance: bool,
    /// The leases of all absent nodes have expired.
    pub has_write_lease: bool,
}

/// How many instances of a primitive may have a level.
#[derive(Clone, Copy, Debug)]
pub struct Limit<'a> {
    pub id: &'a str,
    pub level: Level,
    pub max: usize,
    /// Whether the instances are interchangeable, and each node has at most one.
    pub is_anonymous: bool,
}

/// Primitives at a level, of which all permitted instances were seen on members of this view. No absent node has one.
#[derive(Default)]
pub struct Accounted(BTreeSet<(String, Level)>);

/// What has to wait, and for which nodes.
#[derive(Default)]
pub struct Holds {
    unclean: BTreeSet<String>,
    held: BTreeSet<(String, Level)>,
    unaccounted: BTreeSet<String>,
    /// The levels that wait for a node that has left something running, and the node. It is not fenced.
    suspended: BTreeMap<(String, Level), String>,
    affects_resources: bool,
}

/// What would go on running if a member left now. Fence devices and the lock manager end with its daemon.
pub fn left_running(configuration: &Configuration, node: &Attributes, report: &Report) -> BTreeSet<String> {
    let mut is_active: HashMap<&str, bool> = HashMap::new();
    for (id, instance) in report {
        *is_active.entry(primitive_id(id)).or_default() |= instance.at_most() > Level::Stopped;
    }
    let outliving = configuration.primitives().filter(|own| !own.is_fence_device() && !own.is_lock_manager());
    let active = outliving.filter(|own| is_active.get(own.id.as_str()) != Some(&false));
    let ids = active.map(|own| own.id.as_str()).chain(awaiting_removal(configuration, report));
    ids.filter(|id| !management::is_managed(configuration, id, node)).map(str::to_owned).collect()
}

/// The active resources that have been removed from the configuration, and that the cluster is to stop.
fn awaiting_removal<'a>(configuration: &Configuration, report: &'a Report) -> impl Iterator<Item = &'a str> {
    let outlives_daemon = |History { agent, .. }: &History| {
        let primitive = Primitive { agent: agent.clone(), ..Primitive::default() };
        !primitive.is_fence_device() && !primitive.is_lock_manager()
    };
    let active = report.iter().filter(move |(_, instance)| {
        instance.level > Level::Stopped && instance.history.as_ref().is_none_or(outlives_daemon)
    });
    let ids = active.map(|(id, _)| primitive_id(id));
    ids.filter(|id| configuration.primitive(id).is_none() && configuration.stops_orphans())
}

/// The limits of each primitive. A clone without `clone-max` has none but the number of nodes.
pub fn limits(configuration: &Configuration) -> impl Iterator<Item = Limit<'_>> {
    configuration.resources.iter().flat_map(|resource| {
        let clone = resource.as_clone();
        let started = clone.map_or(1, |clone| clone.max.unwrap_or(usize::MAX));
        let promoted = clone.filter(|clone| clone.is_promotable).map(|clone| clone.promoted_max);
        let is_anonymous = clone.is_none_or(|clone| !clone.is_unique);
        resource.primitives().iter().flat_map(move |Primitive { id, .. }| {
            let levels =
                [(Level::Started, started)].into_iter().chain(promoted.map(|max| (Level::Promoted, max)));
            levels.map(move |(level, max)| Limit { id, level, max, is_anonymous })
        })
    })
}

impl Limit<'_> {
    /// Whether these reports have as many such instances as there may be.
    pub fn is_reached<'a>(
        &self,
        reports: impl Iterator<Item = &'a Report>,
        counts: impl Fn(&Instance) -> bool,
    ) -> bool {
        let own = reports.flat_map(|report| {
            let candidates = report.range(self.id.to_owned()..).take_while(|(id, _)| id.starts_with(self.id));
            candidates.filter(|(id, _)| primitive_id(id) == self.id)
        });
        own.filter(|(_, instance)| counts(instance)).count() >= self.max.max(1)
    }
}

impl Accounted {
    /// Takes in what the members run now. A resource that migrates live can be active on both ends.
    pub fn observe(&mut self, configuration: &Configuration, members: &BTreeMap<String, Report>) {
        let migrating: BTreeSet<&str> = configuration
            .primitives()
            .filter(|own| own.options.allows_migration)
            .map(|own| own.id.as_str())
            .collect();
        for limit in limits(configuration).filter(|limit| !migrating.contains(limit.id)) {
            if limit.is_reached(members.values(), |instance| instance.at_least() >= limit.level) {
                self.0.insert((limit.id.to_owned(), limit.level));
            }
        }
    }
}

impl Situation<'_> {
    /// The managed resources that a detached node has left running.
    fn abandoned<'a>(&self, node: &str, state: &'a AbsenceState) -> Vec<&'a str> {
        let AbsenceState::Detached(running) = state else { return Vec::new() };
        let attributes = self.configuration.node_attributes(node, &Attributes::new(), false);
        let requires_fencing =
            |own: &Primitive| own.options.requires.is_none_or(|requires| requires >= Requires::Fencing);
        let counts = |id: &&String| {
            self.configuration.primitive(id).is_some_and(requires_fencing)
                && management::is_managed(self.configuration, id, &attributes)
        };
        running.iter().filter(counts).map(String::as_str).collect()
    }

    fn is_left_running(&self, id: &str) -> bool {
        self.absences
            .values()
            .any(|state| matches!(state, AbsenceState::Detached(running) if running.contains(id)))
    }

    /// The detached node that has left a resource running, if only the maintenance of that node makes it unmanaged.
    fn keeper_of(&self, id: &str) -> Option<&String> {
        let is_managed = |node: &Attributes| management::is_managed(self.configuration, id, node);
        let keeps = |(node, state): &(&String, &AbsenceState)| {
            matches!(state, AbsenceState::Detached(running) if running.contains(id))
                && is_managed(&Attributes::new())
                && !is_managed(&self.configuration.node_attributes(node, &Attributes::new(), false))
        };
        self.absences.iter().find(keeps).map(|(node, _)| node)
    }

    /// The detached node that has left running a resource that has been removed. Any other may be that service under a new id.
    fn keeper_of_predecessor(&self, id: &str) -> Option<&String> {
        let configuration = self.configuration;
        let keeps = |(_, state): &(&String, &AbsenceState)| matches!(state, AbsenceState::Detached(running) if running.iter().any(|id| configuration.primitive(id).is_none()));
        let (node, _) = self.absences.iter().find(keeps)?;
        let is_service = configuration.primitive(id).is_some_and(|own| !own.is_fence_device());
        (is_service && configuration.stops_orphans()).then_some(node)
    }
}

impl Holds {
    /// As Pacemaker does, this assumes that a lost node may run anything: a start may have been under way there.
    pub fn new(situation: &Situation<'_>, accounted: &Accounted) -> Self {
        let configuration = situation.configuration;
        let mut holds = Self::default();
        let mut waiting = BTreeSet::new();
        let mut may_run_anything = situation.has_evicted_member;
        if configuration.options.is_fencing_enabled {
            for (node, state) in situation.absences.iter() {
                let is_unknown = *state == AbsenceState::Lost
                    || state.is_unseen() && configuration.options.fences_unseen_nodes;
                let abandoned = situation.abandoned(node, state);
                holds.unclean.extend((is_unknown || !abandoned.is_empty()).then(|| node.clone()));
                may_run_anything |= is_unknown;
                waiting.extend(abandoned);
                if is_unknown && *state == AbsenceState::UnseenInMaintenance {
                    waiting.extend(Takeover::new(configuration).needing_write_lease());
                }
            }
        }
        if may_run_anything {
            waiting.extend(Takeover::new(configuration).needing_fencing());
        }
        if situation.has_evicted_member_in_maintenance {
            waiting.extend(Takeover::new(configuration).needing_write_lease());
        }
        holds.affects_resources = !waiting.is_empty();
        let blocked = if situation.has_write_lease {
            BTreeSet::new()
        } else {
            Takeover::new(configuration).on_leased_storage()
        };
        for Limit { id, level, max, is_anonymous } in limits(configuration) {
            // A clone with an instance for every node takes nothing over by starting one.
            let is_everywhere = level == Level::Started && is_anonymous && max >= situation.node_count;
            let key = || (id.to_owned(), level);
            // A member's record may be from before a move or a switchover by hand, which nothing monitors in maintenance.
            let is_elsewhere = (max == 1 || level == Level::Promoted) && situation.is_left_running(id);
            let is_accounted = accounted.0.contains(&key()) && !is_elsewhere;
            let is_unaccounted = waiting.contains(id) && !is_accounted;
            holds.unaccounted.extend(is_unaccounted.then(|| id.to_owned()));
            if blocked.contains(id) || is_unaccounted && !is_everywhere {
                holds.held.insert(key());
            } else if let Some(node) = situation.keeper_of(id).or_else(|| situation.keeper_of_predecessor(id))
                && !is_everywhere
                && !is_accounted
            {
                holds.suspended.insert(key(), node.clone());
            }
        }
        holds
    }

    /// The nodes that have to be fenced.
    pub fn unclean(&self) -> &BTreeSet<String> {
        &self.unclean
    }

    /// The primitives that may still run on them, and do not end with their write leases.
    pub fn unaccounted(&self) -> &BTreeSet<String> {
        &self.unaccounted
    }

    /// Whether any resource depends on their fencing.
    pub fn affects_resources(&self) -> bool {
        self.affects_resources
    }

    /// Primitives, and the level that each must not enter.
    pub fn held(&self) -> BTreeSet<(String, Level)> {
        self.held.iter().chain(self.suspended.keys()).cloned().collect()
    }

    /// The absent nodes for which a start or promotion waits without a fencing.
    pub fn keepers(&self) -> BTreeSet<&str> {
        self.suspended.values().map(String::as_str).collect()
    }

    /// The primitives whose start or promotion waits for a fencing or a lease.
    pub fn resources(&self) -> BTreeSet<String> {
        self.held.iter().map(|(id, _)| id.clone()).collect()
    }
}

#[cfg(test)]
mod tests;
