//! Stops a node's resources in their order without a coordinator: when the node lacks quorum, was evicted, or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_manager_api::{Condition, Instance, Level, Report};
use cluster_model::{Configuration, NoQuorumPolicy, Node, OnFail, Primitive, Requires, Resource, Takeover};

use crate::controller::{Controller, MemberReport, Output};
use crate::executor::Executor;
use crate::holds::limits;
use crate::task::{Origin, Task, Ticket};
use crate::{Time, primitive_id};

/// How far a halt takes resources down.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Extent {
    Stop,
    /// `no-quorum-policy=demote`: instances of promotable clones stay active.
    Demote,
}

/// A controller of its own for one node, which sees a configuration in which nothing may run there.
pub struct Halt {
    node: String,
    origin: Origin,
    extent: Extent,
    /// The primitives that stay as they are.
    kept: BTreeSet<String>,
    controller: Controller,
    /// The executor's configuration from which the controller's was made.
    source: Arc<Configuration>,
    received: u64,
}

impl Halt {
    /// `number` must differ from those of this executor's earlier halts.
    pub fn new(node: &str, number: u64, extent: Extent, kept: BTreeSet<String>) -> Self {
        Self {
            node: node.to_owned(),
            origin: Origin::Halt(number),
            extent,
            kept,
            controller: Controller::new(node, [node.to_owned()]),
            source: Arc::default(),
            received: 0,
        }
    }

    /// Submits the tasks that may begin now, and returns them.
    pub fn advance(&mut self, executor: &mut Executor, now: Time) -> Vec<Task> {
        if !Arc::ptr_eq(&self.source, executor.configuration()) {
            self.source = Arc::clone(executor.configuration());
            let held = limits(&self.source).map(|limit| (limit.id.to_owned(), limit.level));
            self.controller.restrict(false, BTreeSet::new(), held.collect());
            self.controller.configure(Arc::new(self.restricted()));
        }
        let mut attributes = executor.attributes();
        attributes.retain(|name, _| !["standby", "terminate"].contains(&name.as_str()));
        let report = MemberReport {
            report: self.without_kept(executor.report()),
            attributes,
            received: self.received,
            pending: executor.pending(self.origin),
            is_leaving: false,
        };
        self.controller.receive(&self.node, report, now);
        let mut tasks: Vec<Task> = Vec::new();
        for output in self.controller.poll(now) {
            if let Output::Task { number, task, .. } = output {
                self.received = number;
                executor.submit(Ticket { origin: self.origin, number }, task.clone(), now);
                tasks.push(task);
            }
        }
        tasks
    }

    /// Whether nothing is left that can be stopped.
    pub fn is_done(&self) -> bool {
        !self.controller.is_in_transition()
    }

    /// Whether a resource is active that this halt should take down, or has failed to.
    pub fn applies_to(&self, executor: &Executor, id: &str, instance: &Instance) -> bool {
        let is_promotable =
            |(resource, _): (&Resource, _)| resource.as_clone().is_some_and(|own| own.is_promotable);
        let may_stay =
            self.extent == Extent::Demote && executor.configuration().locate(id).is_some_and(is_promotable);
        let allowed = if may_stay { Level::Started } else { Level::Stopped };
        let is_stuck = instance.condition == Condition::Stuck;
        (instance.level > allowed || is_stuck)
            && executor.is_managed(id)
            && !self.kept.contains(primitive_id(id))
    }

    /// Withdraws the tasks that have not begun.
    pub fn end(self, executor: &mut Executor) {
        executor.withdraw(self.origin);
    }

    /// Kept resources appear as stopped, so that the scheduler neither touches them nor waits for them.
    fn without_kept(&self, mut report: Report) -> Report {
        let kept = report.iter_mut().filter(|(id, _)| self.kept.contains(primitive_id(id)));
        kept.for_each(|(_, instance)| *instance = Instance::default());
        for id in &self.kept {
            report.entry(id.clone()).or_default();
        }
        report
    }

    fn restricted(&self) -> Configuration {
        let mut configuration = (*self.source).clone();
        configuration.options.is_fencing_enabled = false;
        configuration.options.probes_at_startup = true;
        configuration.options.no_quorum_policy =
            if self.extent == Extent::Demote { NoQuorumPolicy::Demote } else { NoQuorumPolicy::Stop };
        if configuration.node(&self.node).is_none() {
            configuration.nodes.push(Node {
                id: self.node.clone(),
                name: self.node.clone(),
                ..Node::default()
            });
        }
        if self.extent == Extent::Stop {
            for node in configuration.nodes.iter_mut() {
                node.attributes.insert("standby".to_owned(), "true".to_owned());
            }
        }
        for primitive in configuration.resources.iter_mut().flat_map(|resource| resource.primitives_mut()) {
            primitive.options.requires = Some(Requires::Quorum);
            // Other nodes may take over, so a failure must not keep a resource running here.
            for operation in &mut primitive.operations {
                operation.on_fail = operation.on_fail.filter(|on_fail| *on_fail == OnFail::Ignore);
            }
        }
        configuration
    }
}

/// The primitives that stay active on a node without quorum.
///
/// The lock manager and GFS2 wait for the next write lease. Whatever else depends on storage that obeys the lease
/// is stopped under every `no-quorum-policy`, because the quorate nodes take it over without fencing.
pub fn kept_without_quorum(configuration: &Configuration) -> BTreeSet<String> {
    let on_lease = Takeover::new(configuration).on_leased_storage();
    let policy_keeps =
        matches!(configuration.options.no_quorum_policy, NoQuorumPolicy::Freeze | NoQuorumPolicy::Ignore);
    let is_kept = |primitive: &&Primitive| {
        let needs_no_quorum = policy_keeps || primitive.options.requires == Some(Requires::Nothing);
        primitive.is_lock_manager()
            || mounts_gfs2(primitive)
            || needs_no_quorum && !on_lease.contains(primitive.id.as_str())
    };
    configuration.primitives().filter(is_kept).map(|primitive| primitive.id.clone()).collect()
}

fn mounts_gfs2(primitive: &Primitive) -> bool {
    let mut types = primitive.parameters.iter().filter_map(|set| set.values.get("fstype"));
    primitive.agent.class == "ocf"
        && primitive.agent.name == "Filesystem"
        && types.next().is_some_and(|kind| kind == "gfs2")
}
