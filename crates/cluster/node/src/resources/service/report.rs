//! Resources as `lockstep status` shows them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_controller::{management, primitive_id};
use cluster_manager_api::{Condition, Instance, Level, Reply, Report, Request, Status};
use cluster_model::{Attributes, Configuration, Primitive, Resource, TargetRole};
use observe::{Kind, Subject, condition, metric};

use super::{ResourceService, State};

/// How often the coordinator is asked what runs on the other nodes.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// How long `lockstep status` waits for the coordinator, before it makes do with the last poll.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

/// Polls in a row that must miss a resource: one may fall between the stop and the start of a move.
const MISSES_MIN: u32 = 2;

/// What is known of the other nodes.
#[derive(Default)]
pub struct PolledStatus {
    own_name: String,
    others: BTreeMap<String, Report>,
    /// This node's report, from the same moment as `others`.
    own: Report,
    /// The latest report of each node, also of one that has gone since.
    last_seen: BTreeMap<String, Report>,
    /// The nodes that have been members ever since their report in `last_seen`, or whose absence is not judged yet.
    continuing: BTreeSet<String>,
    obstacles: BTreeMap<String, String>,
    /// By absent node, the primitives that it has left running.
    detached: BTreeMap<String, BTreeSet<String>>,
    /// By silent or unclean node, the primitives that were last seen there.
    unconfirmed: BTreeMap<String, BTreeSet<String>>,
    /// By primitive: how many polls in a row have found it below its target role.
    misses: BTreeMap<String, u32>,
}

/// A primitive's instances on all members, with the nodes' names.
type Instances<'a> = Vec<(&'a str, &'a Instance)>;

impl PolledStatus {
    pub fn new(own_name: &str) -> Self {
        Self { own_name: own_name.to_owned(), ..Self::default() }
    }

    /// Remembers a status, and adds to it what was last seen on its unclean nodes and has not been taken over, and on
    /// the members that do not report.
    fn complete(&mut self, status: &mut Status, is_member: impl Fn(&str) -> bool) {
        self.last_seen.extend(status.reports.clone());
        self.continuing.extend(status.reports.keys().cloned());
        // A status without a coordinator does not say whether a lost node is unclean, so its last report stays.
        if status.coordinator.is_some() {
            self.continuing.retain(|node| is_member(node) || status.unjudged.contains(node));
        }
        for node in self.continuing.iter().filter(|node| !status.reports.contains_key(*node)) {
            status.silent.insert(node.clone(), self.last_seen[node].clone());
        }
        for (node, shown) in &mut status.unclean {
            for (id, Instance { level, fingerprint, .. }) in self.last_seen.get(node).into_iter().flatten() {
                let may_be_active = [&status.awaiting_fencing, &status.unaccounted]
                    .iter()
                    .any(|ids| ids.contains(primitive_id(id)));
                if *level > Level::Stopped && may_be_active {
                    shown.insert(
                        id.clone(),
                        Instance { level: *level, fingerprint: *fingerprint, ..Instance::default() },
                    );
                } else if *level > Level::Stopped {
                    status.superseded.entry(node.clone()).or_default().insert(primitive_id(id).to_owned());
                }
            }
        }
    }

    fn update(
        &mut self,
        Status { mut reports, obstacles, detached, silent, unclean, superseded, .. }: Status,
    ) {
        self.unconfirmed = superseded;
        for (node, report) in silent.into_iter().chain(unclean) {
            let active = report.iter().filter(|(_, instance)| instance.level > Level::Stopped);
            self.unconfirmed
                .entry(node)
                .or_default()
                .extend(active.map(|(id, _)| primitive_id(id).to_owned()));
        }
        self.own = reports.remove(&self.own_name).unwrap_or_default();
        self.others = reports;
        self.obstacles = obstacles;
        self.detached = detached;
    }

    /// The level to show for an instance. If this node has since reached a level that only one node may have, the polled
    /// report of another is outdated.
    fn shown_level(
        &self,
        resource: &Resource,
        own: &Report,
        id: &str,
        (node, instance): (&str, &Instance),
    ) -> Level {
        let level = |report: &Report| report.get(id).map_or(Level::Stopped, Instance::at_least);
        let highest = match resource.as_clone() {
            _ if node == self.own_name || level(own) <= level(&self.own) => Level::Promoted,
            None => Level::Stopped,
            Some(clone) if clone.promoted_max == 1 && level(own) == Level::Promoted => Level::Started,
            Some(_) => Level::Promoted,
        };
        instance.at_least().min(highest)
    }

    fn detached_places(&self, id: &str) -> impl Iterator<Item = String> {
        let detached = self.detached.iter().filter(move |(_, ids)| ids.contains(id));
        detached.map(|(node, _)| format!("left running on {node}"))
    }

    fn unconfirmed_places(&self, id: &str) -> impl Iterator<Item = String> {
        let unconfirmed = self.unconfirmed.iter().filter(move |(_, ids)| ids.contains(id));
        unconfirmed.map(|(node, _)| format!("possibly still on {node}"))
    }

    /// A subject for a primitive that is no longer configured, if it may be active and is not being stopped.
    fn describe_removed(&self, id: &str, instances: &[(&str, &Instance)]) -> Option<Subject> {
        let active = instances.iter().filter(|(_, it)| it.at_most() > Level::Stopped && it.running.is_none());
        let places: Vec<String> =
            active.map(|(node, _)| format!("started on {node}")).chain(self.detached_places(id)).collect();
        if places.is_empty() {
            return None;
        }
        let mut subject = Subject::new(Kind::Resource, id, places.join(", "));
        subject.raise(
            &condition::RESOURCE_UNMANAGED,
            "it has been removed from the configuration, but not stopped",
        );
        instances.iter().for_each(|(node, instance)| check_failure(&mut subject, node, instance));
        Some(subject)
    }

    fn instances<'a>(&'a self, own: &'a Report) -> BTreeMap<&'a str, Instances<'a>> {
        let mut reports: BTreeMap<&str, &Report> =
            self.others.iter().map(|(node, report)| (&**node, report)).collect();
        reports.insert(&self.own_name, own);
        let mut instances: BTreeMap<&str, Instances<'_>> = BTreeMap::new();
        for (node, report) in reports {
            report.iter().for_each(|(id, instance)| {
                instances.entry(primitive_id(id)).or_default().push((node, instance))
            });
        }
        instances
    }
}

impl ResourceService {
    /// A subject for each primitive. It waits only briefly for the coordinator.
    pub fn report(&self) -> Vec<Subject> {
        if let Reply::Status(mut status) = self.forward(Request::Status, REFRESH_TIMEOUT) {
            self.complete_status(&mut status);
            self.state().polled.update(*status);
        }
        self.state().subjects()
    }

    /// Adds what only this node knows to a status.
    pub(super) fn complete_status(&self, status: &mut Status) {
        let members = self.node.membership().members;
        let mut state = self.state();
        state.polled.complete(status, |node| members.contains_key(node));
        // The coordinator may not have this node's latest attributes yet.
        status.attributes.insert(self.node.own_name().to_owned(), state.executor.attributes());
    }

    pub(super) fn publish(&self, state: &State) {
        self.node.host().publish(Kind::Resource, &|| state.subjects());
    }

    /// Keeps track of what runs on the other nodes, for ever.
    pub fn poll_status(self: &Arc<Self>) {
        loop {
            threads::sleep(STATUS_INTERVAL);
            let status = match self.handle_request(Request::Status) {
                Reply::Status(status) => *status,
                _ => Status::default(),
            };
            let mut state = self.state();
            let configuration = Arc::clone(state.cib.configuration());
            self.fencer.set_priorities(priorities(&configuration, &status.reports));
            state.polled.update(status);
            let own = state.executor.report();
            let instances = state.polled.instances(&own);
            let missing = primitives(&configuration).filter(|(resource, primitive)| {
                missing_level(resource, primitive, instances.get(&*primitive.id).map_or(&[], Vec::as_slice))
                    .is_some()
            });
            let count = |id: &str| state.polled.misses.get(id).map_or(1, |count| count.saturating_add(1));
            state.polled.misses =
                missing.map(|(_, primitive)| (primitive.id.clone(), count(&primitive.id))).collect();
            self.publish(&state);
        }
    }
}

impl State {
    fn subjects(&self) -> Vec<Subject> {
        let own = self.executor.report();
        let instances = self.polled.instances(&own);
        let describe = |(resource, primitive): (&Resource, &Primitive)| {
            self.describe(resource, primitive, &own, instances.get(&*primitive.id).map_or(&[], Vec::as_slice))
        };
        let configuration = self.cib.configuration();
        let mut subjects: Vec<Subject> = primitives(configuration).map(describe).collect();
        let detached = self.polled.detached.values().flatten().map(String::as_str);
        let known: BTreeSet<&str> = instances.keys().copied().chain(detached).collect();
        let removed = known.into_iter().filter(|id| configuration.primitive(id).is_none());
        subjects.extend(
            removed.filter_map(|id| {
                self.polled.describe_removed(id, instances.get(id).map_or(&[], Vec::as_slice))
            }),
        );
        subjects
    }

    fn describe(
        &self,
        resource: &Resource,
        primitive: &Primitive,
        own: &Report,
        instances: &[(&str, &Instance)],
    ) -> Subject {
        let id = &primitive.id;
        let configuration = self.cib.configuration();
        let mut subject = Subject::new(Kind::Resource, id, "stopped");
        subject.set("fence_device", primitive.is_fence_device());
        let mut places: Vec<String> = Vec::new();
        for (level, word) in [(Level::Promoted, "promoted"), (Level::Started, "started")] {
            let nodes =
                instances.iter().filter(|it| self.polled.shown_level(resource, own, id, **it) == level);
            let mut nodes: Vec<&str> = nodes.map(|(node, _)| *node).collect();
            nodes.dedup();
            if let Some(max) = instances_max(resource, primitive, level).filter(|max| nodes.len() > *max) {
                let why = format!("it is {word} on {} nodes, and may be on {max}", nodes.len());
                subject.raise(&condition::RESOURCE_DUPLICATED, why);
            }
            places.extend((!nodes.is_empty()).then(|| format!("{word} on {}", nodes.join(" "))));
            subject.set(word, nodes.join(" "));
        }
        places.extend(self.polled.detached_places(id));
        if places.is_empty() {
            places.extend(self.polled.unconfirmed_places(id));
        }
        if !places.is_empty() {
            subject.state = places.join(", ");
        }
        let is_on_paused_node = |(node, instance): &(&str, &Instance)| {
            let attributes = || configuration.node_attributes(node, &Attributes::new(), false);
            instance.level > Level::Stopped && management::is_node_in_maintenance(&attributes())
        };
        if configuration.options.is_in_maintenance {
            subject.raise(&condition::RESOURCE_UNMANAGED, "the cluster is in maintenance-mode");
        } else if primitive.options.is_held {
            subject.raise(&condition::RESOURCE_UNMANAGED, "it is held because of an unsupported setting");
        } else if primitive.options.is_in_maintenance || instances.iter().any(is_on_paused_node) {
            subject.raise(&condition::RESOURCE_UNMANAGED, "it or its node has maintenance=true");
        } else if !primitive.options.is_managed {
            subject.raise(&condition::RESOURCE_UNMANAGED, "it has is-managed=false");
        } else if let Some(level) = missing_level(resource, primitive, instances)
            && self.polled.misses.get(id) >= Some(&MISSES_MIN)
        {
            let why = self.polled.obstacles.get(id).map(|why| format!(": {why}")).unwrap_or_default();
            subject
                .raise(&condition::RESOURCE_STOPPED, format!("no member has it in the role {level:?}{why}"));
        }
        instances.iter().for_each(|(node, instance)| check_failure(&mut subject, node, instance));
        let own = || instances.iter().filter(|(node, _)| *node == self.polled.own_name).map(|(_, own)| own);
        subject.measure(&metric::RESOURCE_RUNNING, own().any(|own| own.at_least() > Level::Stopped));
        subject.measure(&metric::RESOURCE_FAILURES, own().map(|own| own.failures).max().unwrap_or_default());
        subject
    }
}

fn primitives(configuration: &Configuration) -> impl Iterator<Item = (&Resource, &Primitive)> {
    configuration
        .resources
        .iter()
        .flat_map(|resource| resource.primitives().iter().map(move |own| (resource, own)))
}

/// On how many nodes a primitive may have exactly this level, if more would be a danger.
fn instances_max(resource: &Resource, primitive: &Primitive, level: Level) -> Option<usize> {
    match resource.as_clone() {
        _ if primitive.is_fence_device() => None,
        None => Some(1),
        Some(clone) => (level == Level::Promoted).then_some(clone.promoted_max.max(1)),
    }
}

/// The level that a primitive should have somewhere, if no node has it or is working on it.
fn missing_level(
    resource: &Resource,
    primitive: &Primitive,
    instances: &[(&str, &Instance)],
) -> Option<Level> {
    let is_promotable =
        resource.as_clone().is_some_and(|clone| clone.is_promotable && clone.promoted_max > 0);
    let wanted = match primitive.options.target_role {
        TargetRole::Stopped => return None,
        TargetRole::Unrestricted if is_promotable => Level::Promoted,
        TargetRole::Unrestricted | TargetRole::Unpromoted => Level::Started,
    };
    let provides =
        |(_, instance): &(&str, &Instance)| instance.at_least() >= wanted || instance.running.is_some();
    (!instances.iter().any(provides)).then_some(wanted)
}

/// Each member's sum of the priorities of its active resources, which decides `priority-fencing-delay`. A promoted
/// instance with a priority counts one more.
fn priorities(configuration: &Configuration, reports: &BTreeMap<String, Report>) -> BTreeMap<String, i64> {
    let priority = |(id, instance): (&String, &Instance)| {
        let own: i64 =
            configuration.primitive(id).map_or(0, |primitive| primitive.options.priority.value().into());
        own + i64::from(own != 0 && instance.level == Level::Promoted)
    };
    let total =
        |report: &Report| report.iter().filter(|(_, own)| own.level > Level::Stopped).map(priority).sum();
    reports.iter().map(|(node, report)| (node.clone(), total(report))).collect()
}

/// Leaves out the agent's output, which may quote secret parameters.
fn check_failure(subject: &mut Subject, node: &str, instance: &Instance) {
    let Some(failure) = &instance.failure else { return };
    let outcome =
        failure.status.map_or("timed out".to_owned(), |status| format!("failed with status {status}"));
    let code = match instance.condition {
        Condition::Stuck => &condition::RESOURCE_BLOCKED,
        _ => &condition::RESOURCE_FAILED,
    };
    subject.raise_for(code, node, format!("{} on {node} {outcome}", failure.operation.name()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_node_keeps_its_last_report_until_it_is_judged() {
        let mut polled = PolledStatus::new("b");
        let reports =
            BTreeMap::from([("a".to_owned(), Report::from([("db".to_owned(), Instance::default())]))]);
        polled.complete(&mut Status { reports: reports.clone(), ..Status::default() }, |_| true);
        let judged = Status { coordinator: Some("b".to_owned()), ..Status::default() };
        let unjudged = Status { unjudged: ["a".to_owned()].into(), ..judged.clone() };
        let without_coordinator = Status::default();
        for (mut status, is_kept) in [(without_coordinator, true), (unjudged, true), (judged, false)] {
            polled.complete(&mut status, |node| node == "b");
            assert_eq!(status.silent == reports, is_kept, "{status:?}");
        }
    }

    #[test]
    fn a_resource_that_has_started_here_since_the_poll_has_left_its_former_node() {
        let resource = Resource::Primitive(Primitive::default());
        let started = Instance { level: Level::Started, ..Instance::default() };
        let active = Report::from([("db".to_owned(), started.clone())]);
        let shown_on_b = |polled_own: &Report| {
            let mut polled = PolledStatus::new("c");
            let reports = [("b".to_owned(), active.clone()), ("c".to_owned(), polled_own.clone())];
            polled.update(Status { reports: reports.into(), ..Status::default() });
            polled.shown_level(&resource, &active, "db", ("b", &started))
        };
        assert_eq!(shown_on_b(&Report::new()), Level::Stopped);
        assert_eq!(shown_on_b(&active), Level::Started, "one poll has found it on both");
    }
}
