//! Which absent nodes are unclean, and which starts and promotions wait for them.

use std::collections::{BTreeMap, BTreeSet};

use cluster_format::NodeId;
use cluster_resources::{CloneMode, Command, Configuration, Operation, Report, Role, Takeover};

use crate::node::{AbsenceState, AbsenceStates};

/// What the coordinator knows of the nodes that it cannot command.
pub struct Situation<'a> {
    /// What is wanted.
    pub configuration: &'a Configuration,
    /// The best that any member knows of each absent node.
    pub absence_states: &'a AbsenceStates,
    /// All configured nodes.
    pub names: &'a BTreeMap<NodeId, &'a str>,
    /// A member has returned, and is still stopping what was taken over from it.
    pub has_evicted_member: bool,
    /// The leases of all absent nodes have expired.
    pub has_write_lease: bool,
}

/// Primitives in a role, of which all permitted copies were seen on members of this view: no absent node has one.
#[derive(Default)]
pub struct Accounted(BTreeSet<(String, Role)>);

/// What has to wait, and for which nodes.
#[derive(Default)]
pub struct Holds {
    unclean: BTreeSet<NodeId>,
    /// Primitives, and the role that each must not enter.
    held: BTreeSet<(String, Role)>,
    affects_resources: bool,
}

/// What would go on running if a member left now. Fence devices and the lock manager end with its daemon.
pub fn left_running(configuration: &Configuration, node: &str, report: &Report) -> BTreeSet<String> {
    let outliving = configuration.primitives.iter().filter(|p| p.class != "stonith" && !p.is_lock_manager());
    let active = outliving.filter(|p| report.get(&p.id).is_none_or(|here| here.at_most() > Role::Stopped));
    active.filter(|p| !configuration.is_managed(&p.id, node)).map(|p| p.id.clone()).collect()
}

/// Each primitive with each of its roles, and on how many nodes it may have that role.
pub fn limits(configuration: &Configuration) -> impl Iterator<Item = (&str, Role, usize)> {
    configuration.units.iter().flat_map(move |unit| {
        let (started, promoted): (usize, Option<usize>) = match unit.clone_mode {
            CloneMode::Single => (1, None),
            CloneMode::Clone(max) => (max, None),
            CloneMode::Promotable(max, promoted) => (max, Some(promoted)),
        };
        unit.members.iter().flat_map(move |member| {
            let id: &str = &configuration.primitives[*member].id;
            [(id, Role::Started, started)].into_iter().chain(promoted.map(|max| (id, Role::Promoted, max)))
        })
    })
}

impl Accounted {
    /// Takes what the members run now.
    pub fn observe(&mut self, configuration: &Configuration, members: &BTreeMap<String, Report>) {
        for (id, role, max) in limits(configuration) {
            let instances = members.values().filter_map(|report| report.get(id));
            if instances.filter(|instance| instance.at_least() >= role).count() >= max.max(1) {
                self.0.insert((id.to_owned(), role));
            }
        }
    }
}

impl Situation<'_> {
    /// The managed resources that a detached node has left running.
    fn abandoned<'a>(&self, node: NodeId, state: &'a AbsenceState) -> Vec<&'a str> {
        let (AbsenceState::Detached(running), Some(name)) = (state, self.names.get(&node)) else {
            return Vec::new();
        };
        let counts = |id: &&String| {
            self.configuration.primitive(id).is_some_and(|primitive| primitive.requires_fencing)
                && self.configuration.is_managed(id, name)
        };
        running.iter().filter(counts).map(String::as_str).collect()
    }
}

impl Holds {
    /// As Pacemaker does, this assumes that a lost node may run anything: a start may have been under way there.
    pub fn new(situation: &Situation<'_>, accounted: &Accounted) -> Self {
        let configuration: &Configuration = situation.configuration;
        let (mut holds, mut waiting): (Self, BTreeSet<&str>) = (Self::default(), BTreeSet::new());
        let mut may_run_anything: bool = situation.has_evicted_member;
        for (&node, state) in situation.absence_states.iter().filter(|_| !configuration.is_fencing_disabled) {
            let is_unknown: bool =
                *state == AbsenceState::Lost || state.is_unseen() && !configuration.trusts_unseen_nodes;
            let abandoned: Vec<&str> = situation.abandoned(node, state);
            holds.unclean.extend((is_unknown || !abandoned.is_empty()).then_some(node));
            may_run_anything |= is_unknown;
            waiting.extend(abandoned);
            if is_unknown && *state == AbsenceState::UnseenInMaintenance {
                waiting.extend(Takeover::new(configuration).needing_write_lease());
            }
        }
        if may_run_anything {
            waiting.extend(Takeover::new(configuration).needing_fencing());
        }
        holds.affects_resources = !waiting.is_empty();
        let blocked: BTreeSet<&str> = if situation.has_write_lease {
            BTreeSet::new()
        } else {
            Takeover::new(configuration).needing_write_lease()
        };
        for (id, role, max) in limits(configuration) {
            // A clone with a copy for every node takes nothing over by starting one.
            let is_everywhere: bool = role == Role::Started && max >= situation.names.len();
            let key: (String, Role) = (id.to_owned(), role);
            if blocked.contains(id) || waiting.contains(id) && !is_everywhere && !accounted.0.contains(&key) {
                holds.held.insert(key);
            }
        }
        holds
    }

    /// The nodes that have to be fenced.
    pub fn unclean(&self) -> &BTreeSet<NodeId> {
        &self.unclean
    }

    /// Whether any resource depends on that.
    pub fn affects_resources(&self) -> bool {
        self.affects_resources
    }

    /// The primitives whose start or promotion waits.
    pub fn resources(&self) -> BTreeSet<String> {
        self.held.iter().map(|(id, _)| id.clone()).collect()
    }

    /// Whether a command may be given now.
    pub fn allows(&self, command: &Command) -> bool {
        let role: Role = match command.operation {
            Operation::Start => Role::Started,
            Operation::Promote => Role::Promoted,
            _ => return true,
        };
        !self.held.contains(&(command.resource.clone(), role))
    }
}

#[cfg(test)]
mod tests;
