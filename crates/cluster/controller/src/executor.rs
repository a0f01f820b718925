//! A node's resources: the queue of tasks for each, its recurring monitors, and the node's attributes.

mod attributes;
mod ledger;
mod monitors;
mod resource;
mod snapshot;
mod survivors;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_manager_api::{AttributeUpdate, Instance, Level, NodeAttributes, Report};
use cluster_model::{Attributes, Call, Configuration, Definition, Outcome, Score};
use units::Instant;

use crate::action_type::ActionType;
use crate::task::{Origin, Task, Ticket};
use crate::{Time, management, primitive_id};
pub use attributes::AttributeError;
use attributes::AttributeStore;
use resource::{Context, LocalResource, OWN_TICKET, probe};
pub use snapshot::ExecutorSnapshot;
pub use survivors::Survivors;

/// Work for the caller, which passes its result back.
#[derive(Clone, Debug)]
pub enum Job {
    /// Answered by [`Executor::complete`].
    Agent(Call),
    /// Answered by [`Executor::complete_unfencing`].
    Unfence,
}

/// What a finished call has meant.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Completion {
    /// A recurring operation had the same result as before, or was cancelled meanwhile.
    Unchanged,
    Succeeded,
    Failed,
}

/// At most one call of each resource runs at a time. Tasks go before recurring operations, in their order.
pub struct Executor {
    context: Context,
    resources: BTreeMap<String, LocalResource>,
    /// What the previous daemon has left running, until it is probed.
    inherited: Survivors,
    attributes: AttributeStore,
    is_coordinator: bool,
    /// The first one is in progress if `is_unfencing`.
    unfencings: Vec<(Ticket, Attributes)>,
    is_unfencing: bool,
    is_changed: bool,
}

impl Executor {
    /// An executor that has not probed anything.
    pub fn new(node: &str, configuration: Arc<Configuration>) -> Self {
        Self {
            context: Context::new(node, configuration, &Attributes::new(), false),
            resources: BTreeMap::new(),
            inherited: Survivors::default(),
            attributes: AttributeStore::default(),
            is_coordinator: false,
            unfencings: Vec::new(),
            is_unfencing: false,
            is_changed: false,
        }
    }

    pub fn configuration(&self) -> &Arc<Configuration> {
        self.context.configuration()
    }

    pub fn configure(&mut self, configuration: Arc<Configuration>, now: Time) {
        let transient = self.attributes.published();
        let context = self.context.with(configuration, &transient, self.is_coordinator);
        let former = std::mem::replace(&mut self.context, context);
        // A resource may have been moved by hand from that node to this one.
        let is_any_node_back =
            management::ends_node_maintenance(former.configuration(), self.context.configuration());
        for (id, resource) in &mut self.resources {
            if !former.is_managed(id) {
                self.is_changed |= resource.probe_former_definition(&former, &self.context, now.monotonic);
            }
            if is_any_node_back || !former.is_managed(id) && self.context.is_managed(id) {
                self.is_changed |= resource.doubt_inactivity();
                self.is_changed |= resource.doubt_role(&self.context, now.monotonic);
            }
            self.is_changed |= resource.discard_stale_probe(&self.context);
            self.is_changed |= resource.arm_monitors(&self.context, now.monotonic);
        }
        self.adopt_outdated(now);
    }

    /// Whether the cluster may start, stop, promote or demote a resource on this node.
    pub fn is_managed(&self, id: &str) -> bool {
        self.context.is_managed(id)
    }

    /// A primitive as the current configuration defines it for this node.
    pub fn definition(&self, id: &str) -> Option<Definition> {
        self.context.definition(id)
    }

    /// Rules may test `#is_dc`.
    pub fn set_coordinator(&mut self, is_coordinator: bool, now: Time) {
        if std::mem::replace(&mut self.is_coordinator, is_coordinator) != is_coordinator {
            self.configure(Arc::clone(self.configuration()), now);
        }
    }

    /// Queues a task. One for an unknown resource ends at once, without effect.
    pub fn submit(&mut self, ticket: Ticket, task: Task, now: Time) {
        self.is_changed = true;
        let id = match task {
            Task::Unfence { attributes } => return self.unfencings.push((ticket, attributes)),
            _ => task.resource().unwrap_or_default().to_owned(),
        };
        if task.action().is_some() && self.configuration().primitive(&id).is_some() {
            self.inherited.remove(&id);
            self.resources.entry(id.clone()).or_insert_with(|| LocalResource::new(&id));
        }
        if let Some(resource) = self.resources.get_mut(&id) {
            resource.enqueue(Some(ticket), task, &self.context, now.monotonic);
        }
    }

    /// Drops the tasks of a controller that have not begun. Its successor decides anew.
    pub fn withdraw(&mut self, origin: Origin) {
        for resource in self.resources.values_mut() {
            self.is_changed |= resource.withdraw(origin);
        }
    }

    /// Forgets the history of the primitives that a name stands for, or of all, so that they are probed again.
    pub fn clean_up(&mut self, name: Option<&str>, now: Time) {
        let configuration = self.context.configuration();
        let members = name.into_iter().flat_map(|name| configuration.primitives_of(name));
        let meant: BTreeSet<&str> = members.map(|primitive| primitive.id.as_str()).chain(name).collect();
        for (id, resource) in &mut self.resources {
            if name.is_none() || meant.contains(id.as_str()) || meant.contains(primitive_id(id)) {
                resource.enqueue(
                    None,
                    Task::DeleteHistory { resource: id.clone() },
                    &self.context,
                    now.monotonic,
                );
            }
        }
        self.is_changed = true;
    }

    /// Probes each stopped resource that is not managed here, because it may have been started by hand.
    pub fn probe_unmanaged(&mut self, now: Time) {
        let may_outlive_daemon = |id: &str| {
            let primitive = self.configuration().primitive(id);
            primitive.is_some_and(|own| !own.is_fence_device() && !own.is_lock_manager())
                && !self.is_managed(id)
        };
        let doubted = self.resources.iter().filter(|(id, own)| own.is_stopped() && may_outlive_daemon(id));
        let doubted: Vec<String> = doubted.map(|(id, _)| id.clone()).collect();
        for id in doubted {
            self.submit(OWN_TICKET, probe(&id), now);
        }
    }

    /// Records a failure that an administrator or an agent has noticed. Returns false unless the resource is
    /// active and idle.
    pub fn fail(&mut self, id: &str, now: Time) -> bool {
        let has_failed = self.resources.get_mut(id).is_some_and(|resource| resource.fail(&self.context, now));
        self.is_changed |= has_failed;
        has_failed
    }

    /// # Errors
    /// If the attribute is malformed, or there is no room for it.
    pub fn set_attribute(&mut self, update: AttributeUpdate, now: Time) -> Result<(), AttributeError> {
        let name = update.name.clone();
        let before = self.attributes.get(&name).cloned();
        self.attributes.update(update, now.monotonic)?;
        if self.attributes.get(&name) != before.as_ref() {
            self.apply_attributes(now);
        }
        Ok(())
    }

    fn apply_attributes(&mut self, now: Time) {
        self.is_changed = true;
        self.configure(Arc::clone(self.configuration()), now);
    }

    /// Returns the work that may begin now.
    pub fn poll(&mut self, now: Time) -> Vec<Job> {
        if self.attributes.publish(now.monotonic) {
            self.apply_attributes(now);
        }
        let mut jobs: Vec<Job> = Vec::new();
        if !self.unfencings.is_empty() && !std::mem::replace(&mut self.is_unfencing, true) {
            jobs.push(Job::Unfence);
        }
        for resource in self.resources.values_mut() {
            let queued = resource.queued();
            jobs.extend(resource.begin(&self.context, now).map(Job::Agent));
            self.is_changed |= resource.queued() != queued;
        }
        self.resources.retain(|_, resource| !resource.is_forgotten());
        jobs
    }

    /// When [`Self::poll`] next has work, if nothing else happens.
    pub fn deadline(&self) -> Option<Instant> {
        self.resources.values().filter_map(LocalResource::deadline).chain(self.attributes.deadline()).min()
    }

    /// The exit code that a running call should have.
    pub fn expected_code(&self, call: &Call) -> Option<i32> {
        self.resources.get(&call.resource).map(|resource| resource.expected_code(call))
    }

    /// Takes the outcome of a resource's running call.
    pub fn complete(&mut self, id: &str, outcome: &Outcome, now: Time) -> Completion {
        let Some(resource) = self.resources.get_mut(id) else { return Completion::Unchanged };
        let is_own_probe = resource.tickets().next() == Some(OWN_TICKET);
        let completion = resource.complete(outcome, &self.context, now);
        if is_own_probe {
            resource.discard_stale_probe(&self.context);
        }
        self.is_changed |= completion != Completion::Unchanged;
        completion
    }

    pub fn complete_unfencing(&mut self, has_succeeded: bool, now: Time) {
        if !std::mem::take(&mut self.is_unfencing) {
            return;
        }
        let (_, mut attributes) = self.unfencings.remove(0);
        attributes.insert("#node-unfenced".to_owned(), now.unix_s.to_string());
        if has_succeeded {
            for (name, value) in attributes {
                let update = AttributeUpdate { name, value: Some(value), delay_ms: None, is_private: false };
                // Without the attribute, the scheduler asks for the unfencing again.
                let _ = self.set_attribute(update, now);
            }
        }
        self.is_changed = true;
    }

    /// Whether the report, the attributes or the pending tasks have changed since the last call of this function.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    pub fn report(&self) -> Report {
        let with_score = |(id, resource): (&String, &LocalResource)| {
            let score =
                self.attributes.get(&format!("master-{id}")).and_then(|score| score.published.as_deref());
            let promotion_score = score.and_then(Score::parse).map(Score::value);
            (id.clone(), Instance { promotion_score, ..resource.instance() })
        };
        self.resources.iter().map(with_score).collect()
    }

    pub fn attributes(&self) -> NodeAttributes {
        self.attributes.all()
    }

    /// The numbers of a controller's tasks that have not ended.
    pub fn pending(&self, origin: Origin) -> BTreeSet<u64> {
        let unfencings = self.unfencings.iter().map(|(ticket, _)| *ticket);
        let tickets = self.resources.values().flat_map(LocalResource::tickets).chain(unfencings);
        tickets.filter(|ticket| ticket.origin == origin).map(|ticket| ticket.number).collect()
    }

    /// The resources of at least this level, with the definitions that they were started with.
    pub fn active(&self, level: Level) -> impl Iterator<Item = (&str, &Definition)> {
        let active = self.resources.iter().filter(move |(_, resource)| resource.level() >= level);
        active.filter_map(|(id, resource)| Some((id.as_str(), resource.started()?)))
    }

    /// A notification outside any transition, for an active resource that wants them. `phase` is `pre` or `post`.
    pub fn notification(&self, id: &str, phase: &str, action: &str, node: &str) -> Option<Call> {
        let (_, definition) = self.active(Level::Started).find(|(own, _)| *own == id)?;
        let mut call = definition.call(ActionType::NOTIFY, Duration::ZERO);
        let meta = [("type", phase), ("operation", action), (&format!("{action}_uname"), node)];
        call.meta.extend(meta.map(|(name, value)| (format!("notify_{name}"), value.to_owned())));
        let primitive = definition.primitive();
        (primitive.options.notifies && primitive.agent.class == "ocf").then_some(call)
    }
}
