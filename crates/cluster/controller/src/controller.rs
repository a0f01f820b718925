//! Runs the scheduler on the members' reports, and executes its transitions.
//!
//! Anything unforeseen aborts the transition, and a new one is computed at once. Where Pacemaker would first wait
//! for all actions in progress, only the resources that are related to such an action wait here. One slow agent
//! therefore does not delay the recovery of another service.

mod gate;
mod member;
mod progress;
mod removed;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_manager_api::{
    Level, Report, ShutdownLocks, Verb, absent_status, add_shutdown_locks, as_scheduled,
};
use cluster_model::{Attributes, Configuration, Node, NodeStatus, Primitive, Status, components, exit_code};
use cluster_scheduler::{Action, ActionKind, AgentAction, FenceAction, Transition, schedule};
use units::Instant;

use crate::action_type::ActionType;
use crate::task::Task;
use crate::{Time, management, primitive_id};
use gate::{Components, Gate};
pub use member::MemberReport;
use member::{Issued, Member, News};
use progress::Progress;
use removed::Removed;

/// The pause before an action is tried again whose failure has changed nothing.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// A transition may leave work that only the next one sees, so the scheduler runs again after it. This many such
/// runs in a row bound a placement that oscillates.
const FOLLOW_UPS_MAX: u32 = 4;

/// Agents change their promotion scores when they start and stop. If each change aborted the transition, a restart
/// could be abandoned halfway again and again. After this many such aborts behind a stop, transitions run to their end.
const INTERRUPTIONS_MAX: u32 = 8;

/// The longest time for which a changed attribute then stays unheeded.
const DEFERRAL_MAX: Duration = Duration::from_secs(30);

/// What the controller's caller must do.
#[derive(Clone, Debug)]
pub enum Output {
    /// Send a task to a member.
    Task { node: String, number: u64, task: Task },
    /// Fence a member. It then leaves the view, which ends this controller; otherwise call
    /// [`Controller::fencing_failed`].
    Fence(FenceAction),
    /// Log a problem that the scheduler has worked around.
    Warn(String),
}

/// The controller of one membership view.
pub struct Controller {
    coordinator: String,
    configuration: Arc<Configuration>,
    components: Components,
    removed: Removed,
    members: BTreeMap<String, Member>,
    /// Members that the scheduler must take for offline.
    excluded: BTreeSet<String>,
    has_quorum: bool,
    /// Primitives, and the level that each must not enter.
    held: BTreeSet<(String, Level)>,
    /// The same, and what may be active on a member that the current transition fences.
    waiting: BTreeSet<(String, Level)>,
    shutdown_locks: ShutdownLocks,
    current: Option<Progress>,
    /// Aborted transitions that may still have notifications to send.
    aborted: Vec<Progress>,
    transitions: u64,
    /// The components that were busy when the current transition was computed. It does not apply to them.
    frozen: HashSet<usize>,
    is_outdated: bool,
    /// A report has arrived during a transition. Only the next poll tells whether more actions follow.
    awaits_poll: bool,
    /// The current transition has issued a task.
    has_acted: bool,
    /// The current transition has issued a stop.
    has_stopped: bool,
    /// The number of transitions since the last unforeseen event.
    follow_ups: u32,
    /// The number of transitions that changed attributes have aborted behind a stop, since any other unforeseen event.
    interruptions: u32,
    /// When the scheduler runs again although nothing has changed.
    recheck: Option<Instant>,
    /// The members that are being fenced.
    fencing: BTreeSet<String>,
    obstacles: BTreeMap<String, String>,
    warnings: Vec<String>,
}

impl Controller {
    pub fn new(coordinator: &str, members: impl IntoIterator<Item = String>) -> Self {
        Self {
            coordinator: coordinator.to_owned(),
            configuration: Arc::default(),
            components: Components::default(),
            removed: Removed::default(),
            members: members.into_iter().map(|name| (name, Member::default())).collect(),
            excluded: BTreeSet::new(),
            has_quorum: true,
            held: BTreeSet::new(),
            waiting: BTreeSet::new(),
            shutdown_locks: ShutdownLocks::new(),
            current: None,
            aborted: Vec::new(),
            transitions: 0,
            frozen: HashSet::new(),
            is_outdated: true,
            awaits_poll: false,
            has_acted: false,
            has_stopped: false,
            follow_ups: 0,
            interruptions: 0,
            recheck: None,
            fencing: BTreeSet::new(),
            obstacles: BTreeMap::new(),
            warnings: Vec::new(),
        }
    }

    pub fn configure(&mut self, configuration: Arc<Configuration>) {
        let reports = self.members.values().filter_map(Member::latest);
        let reported: BTreeSet<&str> =
            reports.flat_map(|own| own.report.keys()).map(|id| primitive_id(id)).collect();
        self.removed.update(&self.configuration, &configuration, |id| reported.contains(id));
        self.components = Components::new(components(&configuration));
        self.configuration = configuration;
        self.abort();
    }

    /// Says what the membership allows: which members to leave out, and which starts and promotions must wait.
    pub fn restrict(
        &mut self,
        has_quorum: bool,
        excluded: BTreeSet<String>,
        held: BTreeSet<(String, Level)>,
    ) {
        if (self.has_quorum, &self.excluded, &self.held) != (has_quorum, &excluded, &held) {
            self.has_quorum = has_quorum;
            self.excluded = excluded;
            self.held = held;
            self.abort();
        }
    }

    pub fn set_shutdown_locks(&mut self, locks: &ShutdownLocks) {
        if self.shutdown_locks != *locks {
            self.shutdown_locks.clone_from(locks);
            self.abort();
        }
    }

    /// Forgets a member's report and tasks, because its connection was lost or replaced.
    pub fn reset_member(&mut self, node: &str) {
        if let Some(member) = self.members.get_mut(node) {
            *member = Member::default();
            self.abort();
        }
    }

    pub fn receive(&mut self, node: &str, report: MemberReport, now: Time) {
        let was_idle = !self.is_in_transition();
        let Some(member) = self.members.get_mut(node) else { return };
        let News { succeeded, is_surprising, has_new_attributes, is_futile } = member.receive(report);
        self.awaits_poll = !was_idle;
        for (number, index) in succeeded {
            let transition =
                self.current.iter_mut().chain(&mut self.aborted).find(|own| own.number() == number);
            transition.into_iter().for_each(|transition| transition.succeed(index));
        }
        if is_futile {
            // What depends on the failed action stays blocked until then.
            self.follow_ups = FOLLOW_UPS_MAX;
            self.recheck_by(now.monotonic + RETRY_DELAY);
        } else if is_surprising || has_new_attributes && was_idle {
            self.abort();
        } else if has_new_attributes && self.interruptions < INTERRUPTIONS_MAX {
            self.interruptions += u32::from(self.current.is_some() && self.has_stopped);
            self.reschedule();
        } else if has_new_attributes {
            self.recheck_by(now.monotonic + DEFERRAL_MAX);
        }
        self.check_invariants();
    }

    /// Counts a message other than a task that changes a member's state, and returns its number. Nothing is
    /// decided until the member's report reflects it.
    pub fn count_message(&mut self, node: &str) -> Option<u64> {
        self.abort();
        self.members.get_mut(node).map(Member::next_number)
    }

    pub fn fencing_failed(&mut self, node: &str, now: Time) {
        self.fencing.remove(node);
        self.recheck_by(now.monotonic + RETRY_DELAY);
    }

    fn recheck_by(&mut self, latest: Instant) {
        self.recheck = Some(self.recheck.map_or(latest, |earlier| earlier.min(latest)));
    }

    fn abort(&mut self) {
        self.interruptions = 0;
        self.reschedule();
    }

    fn reschedule(&mut self) {
        self.is_outdated = true;
        self.follow_ups = 0;
        if let Some(mut transition) = self.current.take() {
            transition.abort();
            self.aborted.push(transition);
        }
    }

    /// When [`Self::poll`] next has work, if nothing else happens.
    pub fn deadline(&self) -> Option<Instant> {
        self.recheck
    }

    /// Schedules if necessary, and returns what may begin now. Call it only while this view may act.
    pub fn poll(&mut self, now: Time) -> Vec<Output> {
        self.awaits_poll = false;
        if self.members.values().any(|member| member.latest().is_none()) {
            return Vec::new();
        }
        let mut outputs: Vec<Output> = Vec::new();
        for mut transition in std::mem::take(&mut self.aborted) {
            self.issue(&mut transition, &HashSet::new(), &mut outputs);
            let mut issued = self.members.values().flat_map(Member::issued);
            if issued.any(|issued| issued.action.is_some_and(|(number, _)| number == transition.number()))
                || !transition.ready().is_empty()
            {
                self.aborted.push(transition);
            }
        }
        if self.recheck.take_if(|recheck| *recheck <= now.monotonic).is_some() {
            self.abort();
        } else if !self.frozen.is_subset(&self.busy_components()) {
            self.reschedule();
        }
        self.advance(now, &mut outputs);
        let is_finished = self.has_acted && !self.is_in_transition();
        if is_finished && self.follow_ups < FOLLOW_UPS_MAX {
            self.is_outdated = true;
            self.follow_ups += 1;
            self.advance(now, &mut outputs);
        }
        self.check_invariants();
        outputs
    }

    /// These concern only what the controller itself has decided, so no report can break them.
    fn check_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        let current = self.current.as_ref().map(Progress::number);
        assert_eq!(
            current,
            (!self.is_outdated).then_some(self.transitions),
            "only the latest transition can be current"
        );
        assert!(self.aborted.iter().map(Progress::number).chain(current).is_sorted_by(|a, b| a < b));
        assert!(current.is_none() || self.held.is_subset(&self.waiting), "the transition ignores a hold");
        assert!(self.follow_ups <= FOLLOW_UPS_MAX && self.interruptions <= INTERRUPTIONS_MAX);
        for Issued { task, action, .. } in self.members.values().flat_map(Member::issued) {
            let Some((number, _)) = *action else { continue };
            if current == Some(number) {
                let is_frozen =
                    task.resource().is_some_and(|id| self.frozen.contains(&self.components.of(id)));
                assert!(!is_frozen, "{task:?} was decided while a related action was in progress");
            } else {
                assert!(
                    self.aborted.iter().any(|own| own.number() == number),
                    "{task:?} has lost its transition"
                );
            }
        }
    }

    fn advance(&mut self, now: Time, outputs: &mut Vec<Output>) {
        if self.is_outdated && self.members.values().all(Member::is_current) {
            self.schedule(now, outputs);
        }
        if let Some(mut transition) = self.current.take() {
            let before = outputs.len();
            self.issue(&mut transition, &self.frozen.clone(), outputs);
            self.has_acted |= outputs.len() > before;
            let is_stop = |output: &Output| matches!(output, Output::Task { task, .. } if task.action_type() == Some(ActionType::Stop));
            self.has_stopped |= outputs[before..].iter().any(is_stop);
            self.current = Some(transition);
        }
    }

    fn busy_components(&self) -> HashSet<usize> {
        let included = self.members.iter().filter(|(name, _)| !self.excluded.contains(*name));
        included.flat_map(|(_, member)| member.busy_resources()).map(|id| self.components.of(id)).collect()
    }

    /// After a cleanup, the scheduler takes a resource for stopped unless a probe follows. `resource-discovery` and
    /// `enable-startup-probes` must not prevent that probe where the resource was active.
    fn probe_forgotten(&mut self, outputs: &mut Vec<Output>) {
        for (node, member) in self.members.iter_mut().filter(|(name, _)| !self.excluded.contains(*name)) {
            for resource in
                member.forgotten().into_iter().filter(|id| self.configuration.primitive(id).is_some())
            {
                let task =
                    Task::Run { resource, action: ActionType::MONITOR.to_owned(), meta: Attributes::new() };
                let issued = Issued { task: task.clone(), expected_code: exit_code::SUCCESS, action: None };
                outputs.push(Output::Task { node: node.clone(), number: member.issue(issued), task });
            }
        }
    }

    /// Pacemaker does not wait for a member's fencing before it moves a resource with `requires=quorum`. Here that
    /// setting relies on the write lease, which a member still has.
    fn active_on_condemned(&self, actions: &[Action]) -> BTreeSet<(String, Level)> {
        let condemned = actions.iter().filter_map(|action| match &action.kind {
            ActionKind::Fence(fence) if !fence.is_unfencing() => self.latest(&fence.node),
            _ => None,
        });
        let mut active: BTreeSet<(String, Level)> = BTreeSet::new();
        for (id, instance) in condemned.flat_map(|member| &member.report) {
            let is_exempt = self.configuration.primitive(id).is_none_or(Primitive::is_fence_device);
            let levels = [Level::Started, Level::Promoted]
                .into_iter()
                .filter(|level| !is_exempt && instance.at_most() >= *level);
            active.extend(levels.map(|level| (primitive_id(id).to_owned(), level)));
        }
        active
    }

    fn schedule(&mut self, now: Time, outputs: &mut Vec<Output>) {
        self.probe_forgotten(outputs);
        let configuration = as_scheduled(&self.configuration);
        let Transition { mut actions, placements, recheck_s, warnings, .. } =
            schedule(&configuration, &self.status(&configuration), now.unix_s);
        self.removed.order(&configuration, &mut actions);
        let new = warnings.iter().filter(|warning| !self.warnings.contains(warning));
        outputs.extend(new.cloned().map(Output::Warn));
        self.warnings = warnings;
        self.obstacles =
            placements.into_iter().rev().filter_map(|own| Some((own.name, own.obstacle?))).collect();
        self.fencing.retain(|node| {
            actions
                .iter()
                .any(|action| matches!(&action.kind, ActionKind::Fence(fence) if fence.node == *node))
        });
        let timer = recheck_s
            .map(|at_s| Duration::from_secs(at_s.saturating_sub(now.unix_s).clamp(1, 86_400) as u64));
        let interval = Some(configuration.options.recheck_interval).filter(|interval| !interval.is_zero());
        self.recheck = timer.into_iter().chain(interval).min().map(|delay| now.monotonic + delay);
        self.waiting = &self.held | &self.active_on_condemned(&actions);
        self.transitions += 1;
        self.current = Some(Progress::new(self.transitions, actions));
        self.frozen = self.busy_components();
        self.is_outdated = false;
        self.has_acted = false;
        self.has_stopped = false;
    }

    /// Absent nodes appear as cleanly down. What may still run on them is in `held`.
    fn status(&self, configuration: &Configuration) -> Status {
        let node_status = |node: &Node| -> NodeStatus {
            let member = self.members.get(&node.name).filter(|_| !self.excluded.contains(&node.name));
            member
                .and_then(|member| member.status(configuration, node))
                .unwrap_or_else(|| absent_status(node))
        };
        let mut status = Status {
            has_quorum: self.has_quorum,
            dc_id: configuration.node(&self.coordinator).map(|node| node.id.clone()),
            has_lost_quorum: false,
            nodes: configuration.nodes.iter().map(node_status).collect(),
        };
        add_shutdown_locks(&mut status, configuration, &self.shutdown_locks);
        status
    }

    /// Issues the ready actions of a transition, except those in the `frozen` components.
    fn issue(&mut self, transition: &mut Progress, frozen: &HashSet<usize>, outputs: &mut Vec<Output>) {
        let mut gate = Gate::new(&self.configuration.options, &self.components, &self.waiting);
        for (node, member) in &self.members {
            member.issued().for_each(|issued| gate.count(node, &issued.task));
        }
        let mut ready = transition.ready();
        ready.sort_by_key(
            |index| !matches!(transition.kind(*index), ActionKind::Agent(own) if ActionType::of(&own.action) == ActionType::Monitor),
        );
        for index in ready {
            let Some((node, task, expected_code)) = as_task(transition.kind(index)) else {
                if let ActionKind::Fence(fence) = transition.kind(index) {
                    outputs.extend(
                        self.fencing.insert(fence.node.clone()).then(|| Output::Fence(fence.clone())),
                    );
                }
                transition.take(index);
                continue;
            };
            // The end of an unfencing that is in progress ends this transition.
            let is_unfencing = |task: &Task| matches!(task, Task::Unfence { .. });
            let mut issued = self.members.get(&node).into_iter().flat_map(Member::issued);
            let is_repeated = is_unfencing(&task) && issued.any(|own| is_unfencing(&own.task));
            drop(issued);
            if self.exceeds_promoted_max(&node, &task) || self.undermines_unmanaged(&node, &task) {
                continue;
            }
            let is_frozen =
                is_repeated || task.resource().is_some_and(|id| frozen.contains(&self.components.of(id)));
            if is_frozen || !gate.admits(&node, &task) {
                continue;
            }
            let Some(member) = self.members.get_mut(&node) else { continue };
            transition.take(index);
            gate.count(&node, &task);
            let action = Some((transition.number(), index));
            let number = member.issue(Issued { task: task.clone(), expected_code, action });
            outputs.push(Output::Task { node, number, task });
        }
    }

    /// Pacemaker stops a resource under an unmanaged one that an order constraint ties to it. Without quorum that is right,
    /// because another partition may take over.
    fn undermines_unmanaged(&self, node: &str, task: &Task) -> bool {
        let left = match task.action_type() {
            Some(ActionType::Stop) => Level::Started,
            Some(ActionType::Demote) => Level::Promoted,
            _ => return false,
        };
        if !self.has_quorum {
            return false;
        }
        let Some(id) = task.resource() else { return false };
        let Some(member) = self.latest(node) else { return false };
        // The node's maintenance would have prevented the task.
        let is_managed = |id: &str| management::is_managed(&self.configuration, id, &Attributes::new());
        management::is_needed_by_unmanaged(&self.configuration, &member.report, (id, left), is_managed)
    }

    /// After a failed demotion and a failed stop, the history no longer tells the scheduler that an instance is promoted.
    fn exceeds_promoted_max(&self, node: &str, task: &Task) -> bool {
        let Some(resource) = task.resource().filter(|_| task.action_type() == Some(ActionType::Promote))
        else {
            return false;
        };
        let max = self
            .configuration
            .locate(resource)
            .and_then(|(top, _)| top.as_clone())
            .map(|clone| clone.promoted_max);
        let mut promoted: usize = 0;
        for (name, member) in self.members.iter().filter(|(name, _)| !self.excluded.contains(*name)) {
            for (id, instance) in member.outlook().into_iter().flatten() {
                let is_sibling =
                    primitive_id(&id) == primitive_id(resource) && (name != node || id != resource);
                let is_promoted =
                    instance.level == Level::Promoted || instance.running == Some(Verb::Promote);
                promoted += usize::from(is_sibling && is_promoted);
            }
        }
        max.is_some_and(|max| promoted >= max)
    }

    /// Whether more will happen without a new event.
    pub fn is_in_transition(&self) -> bool {
        self.is_outdated || self.awaits_poll || self.members.values().any(Member::is_busy)
    }

    /// Why primitives do not run or are not promoted, by their ids.
    pub fn obstacles(&self) -> &BTreeMap<String, String> {
        &self.obstacles
    }

    /// The primitives whose start or promotion is held, or follows one that is.
    pub fn blocked_by_holds(&self) -> BTreeSet<String> {
        let is_held = |action: &AgentAction| {
            gate::is_held(&self.waiting, &action.resource, ActionType::of(&action.action))
        };
        let blocked =
            self.current.iter().filter(|_| !self.waiting.is_empty()).flat_map(|own| own.downstream(is_held));
        let raising = blocked.filter(|action| ActionType::of(&action.action).entered_level().is_some());
        raising.map(|action| primitive_id(&action.resource).to_owned()).collect()
    }

    pub fn latest(&self, node: &str) -> Option<&MemberReport> {
        self.members.get(node)?.latest()
    }

    /// A member's report, with the tasks that are on their way to it.
    pub fn outlook(&self, node: &str) -> Option<Report> {
        self.members.get(node)?.outlook()
    }
}

/// An action's node, its task and the expected exit code. `None` if no executor carries it out.
fn as_task(kind: &ActionKind) -> Option<(String, Task, i32)> {
    let (node, task) = match kind {
        ActionKind::Agent(AgentAction { resource, node, action, expected_code, meta, .. }) => {
            let task = Task::Run { resource: resource.clone(), action: action.clone(), meta: meta.clone() };
            return Some((node.clone(), task, *expected_code));
        }
        ActionKind::ClearFailures { resource, node } => {
            (node, Task::ClearFailures { resource: resource.clone() })
        }
        ActionKind::DeleteHistory { resource, node } => {
            (node, Task::DeleteHistory { resource: resource.clone() })
        }
        ActionKind::Fence(fence) if fence.is_unfencing() => {
            (&fence.node, Task::Unfence { attributes: fence.attributes.clone() })
        }
        _ => return None,
    };
    Some((node.clone(), task, exit_code::SUCCESS))
}
