//! One resource on one node: its queue of tasks, the call in progress, and its monitors.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_manager_api::{Condition, Instance, Level, Verb};
use cluster_model::{Agent, Attributes, Call, Configuration, Definition, Outcome, exit_code};
use units::Instant;

use super::Completion;
use super::ledger::{Entry, Ledger};
use super::monitors::Monitors;
use crate::action_type::ActionType;
use crate::task::{Origin, Task, Ticket};
use crate::{Time, management};

/// What all resources of a node share.
pub(super) struct Context {
    node: String,
    configuration: Arc<Configuration>,
    /// The node's attributes as rules see them.
    attributes: Attributes,
    last_call_id: Cell<i64>,
}

impl Context {
    pub fn new(node: &str, configuration: Arc<Configuration>, transient: &Attributes, is_dc: bool) -> Self {
        let attributes = configuration.node_attributes(node, transient, is_dc);
        Self { node: node.to_owned(), configuration, attributes, last_call_id: Cell::new(0) }
    }

    /// The same node with other settings.
    pub fn with(&self, configuration: Arc<Configuration>, transient: &Attributes, is_dc: bool) -> Self {
        Self {
            last_call_id: self.last_call_id.clone(),
            ..Self::new(&self.node, configuration, transient, is_dc)
        }
    }

    pub fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    pub fn is_managed(&self, id: &str) -> bool {
        management::is_managed(&self.configuration, id, &self.attributes)
    }

    pub fn definition(&self, id: &str) -> Option<Definition> {
        Definition::new(&self.configuration, id, &self.attributes)
    }

    fn next_call_id(&self) -> i64 {
        self.last_call_id.update(|id| id + 1);
        self.last_call_id.get()
    }
}

pub(super) struct LocalResource {
    id: String,
    ledger: Ledger,
    monitors: Monitors,
    queue: VecDeque<Queued>,
    running: Option<Running>,
    /// The instance number that the scheduler gave last, for the calls that it does not make.
    clone_number: Option<String>,
    /// It is neither configured nor active.
    is_forgotten: bool,
}

struct Queued {
    /// `None` for a cleanup by an administrator.
    ticket: Option<Ticket>,
    task: Task,
    /// The definition at the time when the task was decided. `None` for an orphan.
    definition: Option<Definition>,
    /// After the operation's `start-delay`.
    due: Instant,
}

struct Running {
    /// `None` for a recurring operation.
    ticket: Option<Ticket>,
    /// The task, if it is a probe.
    probe: Option<Task>,
    call: Call,
    definition: Definition,
    began: Time,
}

pub(super) const OWN_TICKET: Ticket = Ticket { origin: Origin::Executor, number: 0 };

pub(super) fn probe(id: &str) -> Task {
    Task::Run { resource: id.to_owned(), action: ActionType::MONITOR.to_owned(), meta: Attributes::new() }
}

pub(super) fn identity(definition: &Definition) -> (Agent, Attributes) {
    (definition.primitive().agent.clone(), definition.parameters())
}

impl LocalResource {
    pub fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            ledger: Ledger::new(),
            monitors: Monitors::default(),
            queue: VecDeque::new(),
            running: None,
            clone_number: None,
            is_forgotten: false,
        }
    }

    /// Whether the resource may be running with a definition that the configuration no longer has.
    fn is_outdated(&self, context: &Context) -> bool {
        self.ledger.summary().at_most() > Level::Stopped
            && self.started().map(identity) != context.definition(&self.id).as_ref().map(identity)
    }

    /// Whether the resource may be running, and is unmanaged or outdated.
    pub fn would_survive(&self, context: &Context) -> bool {
        let is_active = self.ledger.summary().at_most() > Level::Stopped;
        is_active && (!context.is_managed(&self.id) || self.is_outdated(context))
    }

    /// `None` while a task is outstanding, or the resource runs with a definition that the configuration no longer has.
    pub fn snapshot(&self, context: &Context) -> Option<(Instance, Option<String>)> {
        let is_idle = self.queue.is_empty() && self.tickets().next().is_none();
        (!self.is_outdated(context) && is_idle).then(|| (self.instance(), self.clone_number.clone()))
    }

    pub fn restore(
        id: &str,
        instance: Instance,
        clone_number: Option<String>,
        started: Option<Definition>,
        context: &Context,
        now: Instant,
    ) -> Self {
        let records = instance.history.iter().flat_map(|history| &history.operations);
        context.last_call_id.update(|last| records.map(|record| record.call_id).fold(last, i64::max));
        let ledger = Ledger::restore(instance, started);
        let mut resource = Self { ledger, clone_number, ..Self::new(id) };
        resource.arm_monitors(context, now);
        resource
    }

    pub fn level(&self) -> Level {
        self.ledger.summary().level
    }

    /// Whether the resource was last seen stopped, and no task is about to change or check that.
    pub fn is_stopped(&self) -> bool {
        let summary = self.ledger.summary();
        summary.at_most() == Level::Stopped
            && summary.condition == Condition::Good
            && self.next_verb().is_none()
    }

    pub fn started(&self) -> Option<&Definition> {
        self.ledger.started()
    }

    pub fn expected_code(&self, call: &Call) -> i32 {
        self.ledger.expected_code(call)
    }

    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    pub fn is_forgotten(&self) -> bool {
        self.is_forgotten && self.queue.is_empty() && self.running.is_none()
    }

    pub fn instance(&self) -> Instance {
        Instance { running: self.next_verb(), ..self.ledger.instance() }
    }

    /// The first task, running or queued, that may change the resource's state.
    fn next_verb(&self) -> Option<Verb> {
        let running = self.running.iter().filter(|running| running.ticket.is_some());
        let queued = self.queue.iter().map(|queued| queued.task.action_type().unwrap_or(ActionType::Monitor));
        let mut actions = running.map(|running| ActionType::of(&running.call.action)).chain(queued);
        actions.find(|action| action.affects_state()).map(ActionType::verb)
    }

    pub fn tickets(&self) -> impl Iterator<Item = Ticket> {
        let running = self.running.iter().filter_map(|running| running.ticket);
        running.chain(self.queue.iter().filter_map(|queued| queued.ticket))
    }

    pub fn deadline(&self) -> Option<Instant> {
        let next = self.queue.front().map(|queued| queued.due);
        next.or(self.monitors.deadline()).filter(|_| self.running.is_none())
    }

    pub fn enqueue(&mut self, ticket: Option<Ticket>, task: Task, context: &Context, now: Instant) {
        if ticket.is_none() && self.queue.back().is_some_and(|last| last.task == task) {
            return;
        }
        let definition = context.definition(&self.id);
        let operation = definition.as_ref().zip(task.action());
        let operation = operation.and_then(|(own, action)| own.primitive().operation(action, Duration::ZERO));
        let due = now + operation.map_or(Duration::ZERO, |operation| operation.start_delay);
        self.queue.push_back(Queued { ticket, task, definition, due });
    }

    /// Returns whether any task was dropped.
    pub fn withdraw(&mut self, origin: Origin) -> bool {
        let before = self.queue.len();
        self.queue.retain(|queued| queued.ticket.is_none_or(|ticket| ticket.origin != origin));
        self.queue.len() != before
    }

    /// Begins the next task or the next due monitor.
    pub fn begin(&mut self, context: &Context, now: Time) -> Option<Call> {
        // A hung monitor must not delay a cleanup. Its result is discarded.
        let is_in_task = self.running.as_ref().is_some_and(|running| running.ticket.is_some());
        while !is_in_task
            && let Some(queued) = self.queue.pop_front_if(|queued| queued.task.action().is_none())
        {
            self.forget(&queued.task, context, now.monotonic);
        }
        if self.running.is_some() {
            return None;
        }
        let mut probe = None;
        let (ticket, mut call, definition) =
            match self.queue.pop_front_if(|queued| queued.due <= now.monotonic) {
                Some(queued) => match self.prepare(&queued) {
                    Some((call, definition)) => {
                        probe = (ActionType::of(&call.action) == ActionType::Monitor).then_some(queued.task);
                        (queued.ticket, call, definition)
                    }
                    None => return self.begin(context, now),
                },
                None if self.queue.is_empty() => {
                    let call = self.monitors.take_due(now.monotonic)?;
                    (None, call, context.definition(&self.id).or_else(|| self.started().cloned())?)
                }
                None => return None,
            };
        call.meta.extend(self.clone_number.clone().map(|number| ("clone".to_owned(), number)));
        if ticket.is_some() && ActionType::of(&call.action).affects_state() {
            self.monitors.clear();
        }
        self.running = Some(Running { ticket, probe, call: call.clone(), definition, began: now });
        Some(call)
    }

    fn forget(&mut self, task: &Task, context: &Context, now: Instant) {
        let summary = self.ledger.summary();
        let is_inactive = summary.level == Level::Stopped && summary.condition != Condition::Stuck;
        match (task, context.configuration.primitive(&self.id)) {
            (_, None) if is_inactive => self.is_forgotten = true,
            (_, None) => self.ledger.assume_active(),
            (Task::ClearFailures { .. }, _) => self.ledger.clear_failures(),
            _ => self.ledger.reset(),
        }
        self.arm_monitors(context, now);
    }

    /// `None` if there is nothing to call.
    fn prepare(&mut self, queued: &Queued) -> Option<(Call, Definition)> {
        let Task::Run { action, meta, .. } = &queued.task else { return None };
        let summary = self.ledger.summary();
        let action_type = ActionType::of(action);
        // The coordinator and a local halt may both have asked for it.
        if action_type == ActionType::Demote
            && summary.level == Level::Stopped
            && summary.condition == Condition::Good
        {
            return None;
        }
        let definition = queued.definition.as_ref().or(self.started())?.clone();
        let mut call = definition.call(action, Duration::ZERO);
        // A resource is taken down with the parameters that it was started with, but with today's timeout.
        let keeps_parameters = matches!(
            action_type,
            ActionType::Stop | ActionType::Demote | ActionType::Notify | ActionType::MigrateTo
        );
        let started = self.started().filter(|_| keeps_parameters);
        if let Some(original) = started.map(|started| started.call(action, Duration::ZERO)) {
            call.agent = original.agent;
            call.parameters = original.parameters;
        }
        call.meta.extend(meta.clone());
        self.clone_number = meta.get("clone").cloned().or(self.clone_number.take());
        self.is_forgotten = false;
        Some((call, definition))
    }

    pub fn complete(&mut self, outcome: &Outcome, context: &Context, now: Time) -> Completion {
        let Some(running) = self.running.take() else { return Completion::Unchanged };
        if running.ticket.is_none() && !self.monitors.finish(now.monotonic) {
            return Completion::Unchanged;
        }
        if !ActionType::of(&running.call.action).affects_state() {
            return Completion::Succeeded;
        }
        if let Some(again) = self.probe_as_started(&running, outcome, now.monotonic) {
            self.queue.push_front(again);
            return Completion::Unchanged;
        }
        self.record(&running, outcome, context, now)
    }

    /// A probe with a changed definition does not find the instance that was started with the former one.
    fn probe_as_started(&self, running: &Running, outcome: &Outcome, now: Instant) -> Option<Queued> {
        let task = running.probe.clone()?;
        let started = self.started()?;
        let is_missed = outcome.exit_code == exit_code::NOT_RUNNING
            && self.level() > Level::Stopped
            && identity(started) != identity(&running.definition);
        is_missed.then(|| Queued {
            ticket: running.ticket,
            task,
            definition: Some(started.clone()),
            due: now,
        })
    }

    fn record(&mut self, running: &Running, outcome: &Outcome, context: &Context, now: Time) -> Completion {
        let recorded = self.ledger.record(&Entry {
            call: &running.call,
            definition: &running.definition,
            outcome,
            call_id: context.next_call_id(),
            began_s: running.began.unix_s,
            took: now.monotonic.since(running.began.monotonic),
            is_start_failure_fatal: context.configuration.options.is_start_failure_fatal,
        });
        let Some(has_failed) = recorded else { return Completion::Unchanged };
        self.arm_monitors(context, now.monotonic);
        if has_failed { Completion::Failed } else { Completion::Succeeded }
    }

    pub fn fail(&mut self, context: &Context, now: Time) -> bool {
        let is_idle = self.level() > Level::Stopped && self.next_verb().is_none();
        let Some(definition) = self.started().filter(|_| is_idle).cloned() else { return false };
        let outcome = Outcome {
            exit_code: exit_code::GENERIC,
            reason: "Simulated failure".to_owned(),
            ..Outcome::default()
        };
        let call = definition.call(ActionType::ASYNC_MONITOR, Duration::ZERO);
        self.monitors.clear();
        self.record(
            &Running { ticket: None, probe: None, call, definition, began: now },
            &outcome,
            context,
            now,
        );
        true
    }

    /// That an inactive resource was probed says nothing once it has been removed or has another agent. Returns
    /// whether that is so.
    pub fn discard_stale_probe(&mut self, context: &Context) -> bool {
        let summary = self.ledger.summary();
        let is_inactive = summary.at_most() == Level::Stopped && self.next_verb().is_none();
        let configured = context.configuration.primitive(&self.id).filter(|_| is_inactive);
        let probed = self.started().map(Definition::primitive).filter(|_| is_inactive);
        let is_stale = configured.map(|own| &own.agent) != probed.map(|own| &own.agent);
        if is_stale {
            self.is_forgotten = true;
            self.ledger.reset();
        }
        is_stale
    }

    /// Has a stopped resource probed again, because it may have been started by hand while it was not managed. Returns
    /// whether it was stopped.
    pub fn doubt_inactivity(&mut self) -> bool {
        // A reset would forget the failures, which may be what keeps the resource from this node.
        let is_doubted = self.is_stopped() && self.ledger.summary().failures == 0;
        if is_doubted {
            self.ledger.reset();
        }
        is_doubted
    }

    /// Probes an active instance of a promotable clone, because it may have been promoted or demoted by hand. Nothing related
    /// acts meanwhile. Returns whether it is such an instance.
    pub fn doubt_role(&mut self, context: &Context, now: Instant) -> bool {
        let clone = context.configuration.locate(&self.id).and_then(|(resource, _)| resource.as_clone());
        let is_doubted = clone.is_some_and(|clone| clone.is_promotable)
            && self.level() > Level::Stopped
            && self.ledger.summary().condition == Condition::Good
            && self.next_verb().is_none();
        if is_doubted {
            // With today's definition, the probe would hide a change that calls for a restart.
            self.queue_own_probe(self.started().cloned(), now);
        }
        is_doubted
    }

    /// Probes a stopped resource with the definition that it is losing, with which it may have been started by hand. Returns
    /// whether it is such a resource.
    pub fn probe_former_definition(&mut self, former: &Context, context: &Context, now: Instant) -> bool {
        let Some(definition) = self.is_stopped().then(|| former.definition(&self.id)).flatten() else {
            return false;
        };
        let is_changed = context.definition(&self.id).as_ref().map(identity) != Some(identity(&definition));
        if is_changed {
            self.queue_own_probe(Some(definition), now);
        }
        is_changed
    }

    fn queue_own_probe(&mut self, definition: Option<Definition>, due: Instant) {
        self.queue.push_back(Queued { ticket: Some(OWN_TICKET), task: probe(&self.id), definition, due });
    }

    /// Makes the monitors fit the configuration and the resource's state. Returns whether the history has changed.
    pub fn arm_monitors(&mut self, context: &Context, now: Instant) -> bool {
        if self.running.as_ref().is_some_and(|running| {
            running.ticket.is_some() && ActionType::of(&running.call.action).affects_state()
        }) {
            return false;
        }
        let summary = self.ledger.summary();
        let is_paused = management::is_paused(&context.configuration, &self.id, &context.attributes);
        let is_watched = match summary.condition {
            Condition::Good => !self.ledger.has_migrated(),
            // A monitor that has found a failure goes on, to notice a repair by hand.
            Condition::Failed => self.ledger.has_failed_monitor(),
            Condition::Unknown | Condition::Stuck | Condition::Absent => false,
        };
        let current = context.definition(&self.id).filter(|_| is_watched && !is_paused);
        // Until a restart or a reload, new parameters would describe something that does not run.
        let started = self.started().filter(|_| summary.level > Level::Stopped);
        match (&current, started) {
            (None, _) => self.monitors.clear(),
            (Some(_), _) if summary.condition == Condition::Failed && !self.monitors.is_empty() => {}
            (Some(current), Some(started)) if identity(current) != identity(started) => {
                self.monitors.arm(&started.clone(), summary.level, now)
            }
            (Some(current), _) => self.monitors.arm(current, summary.level, now),
        }
        self.ledger.retain_recurring(|record| self.monitors.has_made(record))
    }
}
