//! Resources as `lockstep status` shows them.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_resources::admin::{Reply, Request, Status};
use cluster_resources::{CloneMode, Condition, Instance, Primitive, Report, Role, Unit};
use observe::{Kind, Subject, condition, metric};

use super::{Executor, State};

/// How often the coordinator is asked what runs on the other nodes.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);

/// Surveys in a row that must miss a resource: one may fall between the stop and the start of a move.
const MISSES_MIN: u32 = 2;

/// What is known of the other nodes.
pub struct Survey {
    own_name: String,
    others: BTreeMap<String, Report>,
    /// The same, and the last report of each node that has gone since.
    last_seen: BTreeMap<String, Report>,
    /// By resource: how many surveys in a row have found it below its target role.
    misses: BTreeMap<String, u32>,
}

impl Survey {
    pub fn new(own_name: &str) -> Self {
        let (others, last_seen) = (BTreeMap::new(), BTreeMap::new());
        Self { own_name: own_name.to_owned(), others, last_seen, misses: BTreeMap::new() }
    }

    /// Remembers a status, and adds to it what was last seen on its unclean nodes and has not been taken over.
    pub fn complete(&mut self, status: &mut Status) {
        self.last_seen.extend(status.reports.clone());
        for (node, shown) in &mut status.unclean {
            for (id, instance) in self.last_seen.get(node).into_iter().flatten() {
                if instance.role > Role::Stopped && status.awaiting_fencing.contains(id) {
                    shown.insert(id.clone(), Instance { role: instance.role, ..Instance::default() });
                }
            }
        }
    }
}

impl Executor {
    /// A subject for each primitive. It waits for no other node.
    pub fn report(&self) -> Vec<Subject> {
        self.state().subjects()
    }

    /// Keeps track of what runs on the other nodes, for ever.
    pub fn survey(&self) {
        loop {
            std::thread::sleep(SURVEY_INTERVAL);
            let mut others = match self.handle_request(Request::Status) {
                Reply::Status(status) => status.reports,
                _ => BTreeMap::new(),
            };
            others.remove(self.node.own_name());
            let mut state = self.state();
            state.survey.others = others;
            let missing =
                state.primitives().filter(|(unit, primitive)| state.missing_role(unit, primitive).is_some());
            let count = |id: &str| state.survey.misses.get(id).map_or(1, |count| count.saturating_add(1));
            state.survey.misses =
                missing.map(|(_, primitive)| (primitive.id.clone(), count(&primitive.id))).collect();
            state.publish();
        }
    }
}

impl State {
    pub(super) fn publish(&self) {
        observe::publish_all(Kind::Resource, self.subjects());
    }

    fn subjects(&self) -> Vec<Subject> {
        self.primitives().map(|(unit, primitive)| self.describe(unit, primitive)).collect()
    }

    fn primitives(&self) -> impl Iterator<Item = (&Unit, &Primitive)> {
        let (units, primitives) = (&self.configuration.units, &self.configuration.primitives);
        units.iter().flat_map(move |unit| unit.members.iter().map(move |at| (unit, &primitives[*at])))
    }

    /// A primitive on each member, by the node's name.
    fn instances(&self, id: &str) -> BTreeMap<&str, &Instance> {
        let reports = self.survey.others.iter().chain([(&self.survey.own_name, &self.report)]);
        reports.filter_map(|(node, report)| Some((&**node, report.get(id)?))).collect()
    }

    /// The role that a primitive should have somewhere, if no node has it or is working on it.
    fn missing_role(&self, unit: &Unit, primitive: &Primitive) -> Option<Role> {
        let highest = if matches!(unit.clone_mode, CloneMode::Promotable(_, 1..)) {
            Role::Promoted
        } else {
            Role::Started
        };
        let wanted = primitive.target.min(highest);
        let provides = |instance: &&Instance| instance.at_least() >= wanted || instance.running.is_some();
        (wanted > Role::Stopped && !self.instances(&primitive.id).values().any(provides)).then_some(wanted)
    }

    fn describe(&self, unit: &Unit, primitive: &Primitive) -> Subject {
        let id: &str = &primitive.id;
        let (instances, mut subject) = (self.instances(id), Subject::new(Kind::Resource, id, "stopped"));
        let mut places = Vec::new();
        for (role, word) in [(Role::Promoted, "promoted"), (Role::Started, "started")] {
            let nodes = instances.iter().filter(|(_, instance)| instance.at_least() == role);
            let nodes = nodes.map(|(node, _)| *node).collect::<Vec<_>>().join(" ");
            places.extend((!nodes.is_empty()).then(|| format!("{word} on {nodes}")));
            subject.set(word, nodes);
        }
        if !places.is_empty() {
            subject.state = places.join(", ");
        }
        let is_on_paused_node = |(node, instance): (&&str, &&Instance)| {
            instance.role > Role::Stopped && self.configuration.is_paused(id, node)
        };
        if self.configuration.is_in_maintenance {
            subject.raise(&condition::RESOURCE_UNMANAGED, "the cluster is in maintenance-mode");
        } else if primitive.is_held {
            subject.raise(&condition::RESOURCE_UNMANAGED, "it is held because of an unsupported setting");
        } else if primitive.is_in_maintenance || instances.iter().any(is_on_paused_node) {
            subject.raise(&condition::RESOURCE_UNMANAGED, "it or its node has maintenance=true");
        } else if !primitive.is_managed {
            subject.raise(&condition::RESOURCE_UNMANAGED, "it has is-managed=false");
        } else if let Some(role) = self.missing_role(unit, primitive)
            && self.survey.misses.get(id) >= Some(&MISSES_MIN)
        {
            subject.raise(&condition::RESOURCE_STOPPED, format!("no member has it in the role {role:?}"));
        }
        instances.iter().for_each(|(node, instance)| check_failure(&mut subject, node, instance));
        let own = self.report.get(id);
        subject.measure(&metric::RESOURCE_RUNNING, own.is_some_and(|own| own.at_least() > Role::Stopped));
        subject.measure(&metric::RESOURCE_FAILURES, own.map_or(0, |own| own.failures));
        subject
    }
}

/// Leaves out what the agent said, which may quote secret parameters.
fn check_failure(subject: &mut Subject, node: &str, instance: &Instance) {
    let Some(attempt) = &instance.failure else { return };
    let outcome =
        attempt.status.map_or("timed out".to_owned(), |status| format!("failed with status {status}"));
    let code = match instance.condition {
        Condition::Stuck => &condition::RESOURCE_BLOCKED,
        _ => &condition::RESOURCE_FAILED,
    };
    subject.raise_for(code, node, format!("{} on {node} {outcome}", attempt.operation.name()));
}
