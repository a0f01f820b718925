//! Tells the instances of a clone with `notify=true` what is about to happen, and what has happened.
//!
//! The milestones exist from the start, so that orders can refer to them. The agents' calls are added last, when it
//! is known which instances take which steps.

use std::rc::Rc;

use cluster_model::{Attributes, Role};

use super::{ActionId, Phase, Plan, START, STOP, Step, Task};
use crate::cluster::{NodeId, ResourceId};
use crate::ordering::Link;

/// The milestones around one round of notifications, and the variables that its calls get.
struct Round {
    phase: Phase,
    step: Step,
    begin: ActionId,
    end: ActionId,
    meta: Vec<Rc<Attributes>>,
}

type Entries = Vec<(ResourceId, Option<NodeId>)>;

impl<'a> Plan<'a> {
    pub(super) fn add_announcements(
        &mut self,
        clone: ResourceId,
        step: Step,
        begin: ActionId,
        end: ActionId,
    ) {
        let (_, before) = self.add_round(clone, Phase::Pre, step, begin);
        self.connect(before, begin, Link::SEQUENCE);
        let (after, _) = self.add_round(clone, Phase::Post, step, end);
        self.connect(end, after, Link::REQUIRES_THEN);
        self.connect(before, after, Link::SEQUENCE);
    }

    fn add_round(
        &mut self,
        resource: ResourceId,
        phase: Phase,
        step: Step,
        event: ActionId,
    ) -> (ActionId, ActionId) {
        let [begin, end] = [Task::Announce(phase, step), Task::Announced(phase, step)].map(|task| {
            let milestone = self.add_milestone(resource, task, self[event].is_required);
            self[milestone].is_runnable = self[event].is_runnable;
            milestone
        });
        self.connect(begin, end, if phase == Phase::Pre { Link::SEQUENCE } else { Link::REQUIRES_THEN });
        (begin, end)
    }

    /// If an order blocks the clone's stop, the surviving instances still learn what fencing has stopped.
    fn announce_fencing(&mut self, clone: ResourceId, primitives: &[ResourceId], node: NodeId) {
        let fence = self.node_action(node, Task::Fence);
        let mut lost = self.takers(primitives, Step::Stop);
        lost.retain(|&(_, host)| host == Some(node));
        if lost.is_empty() || !self[fence].is_required {
            return;
        }
        let milestones = self.add_round(clone, Phase::Post, Step::Stop, fence);
        self.connect(fence, milestones.0, Link::SEQUENCE);
        let mut variables = self.variables(clone, primitives);
        self.list(&mut variables, "stop", lost);
        let round = Round::new(Phase::Post, Step::Stop, milestones, &Rc::new(variables));
        for &primitive in primitives {
            self.notify(primitive, &round);
        }
    }

    pub fn add_notifications(&mut self) {
        for clone in self.cluster.roots.clone() {
            if self.cluster[clone].is_clone() && self.cluster[clone].options.notifies {
                self.notify_clone(clone);
            }
        }
    }

    fn notify_clone(&mut self, clone: ResourceId) {
        let primitives = self.cluster.primitives(clone);
        let variables = Rc::new(self.variables(clone, &primitives));
        for &step in self.steps(clone) {
            for &primitive in &primitives {
                for action in self.all(primitive, Task::Do(step)).collect::<Vec<ActionId>>() {
                    self[action].meta.push(Rc::clone(&variables));
                }
            }
            let is_taken = !self.takers(&primitives, step).is_empty();
            for phase in [Phase::Pre, Phase::Post] {
                let find = |task: Task<'a>| self.find(clone, task, None);
                let Some((begin, end)) =
                    find(Task::Announce(phase, step)).zip(find(Task::Announced(phase, step)))
                else {
                    continue;
                };
                self[begin].is_required |= is_taken;
                self[end].is_required |= is_taken;
                if is_taken || step == Step::Stop {
                    let round = Round::new(phase, step, (begin, end), &variables);
                    for &primitive in &primitives {
                        self.notify(primitive, &round);
                    }
                }
            }
        }
        if self
            .find(clone, Task::Announce(Phase::Post, Step::Stop), None)
            .is_some_and(|own| !self[own].is_runnable)
        {
            for node in self.cluster[clone].state.running_on.clone() {
                self.announce_fencing(clone, &primitives, node);
            }
        }
    }

    /// An instance is notified wherever it is active at the time.
    fn notify(&mut self, primitive: ResourceId, round: &Round) {
        let own = &self.cluster[primitive];
        let required = |task: Task<'a>| self.find(primitive, task, None).filter(|&own| self[own].is_required);
        let is_fenced = |node: NodeId| {
            self.cluster[node].is_unclean()
                && self.find(primitive, STOP, None).is_some_and(|stop| self[stop].is_pseudo)
        };
        let nodes: Vec<NodeId> = match (round.phase, round.step) {
            (Phase::Post, Step::Stop) if required(STOP).is_some() => Vec::new(),
            (Phase::Pre, Step::Start) if required(START).is_some() => Vec::new(),
            (_, Step::Stop | Step::Demote) => {
                own.state.running_on.iter().copied().filter(|&node| !is_fenced(node)).collect()
            }
            (_, Step::Start | Step::Promote) => own
                .assignment
                .node
                .filter(|_| own.assignment.next_role != Some(Role::Stopped))
                .into_iter()
                .collect(),
        };
        for node in nodes {
            if self.cluster[node].is_online && self[round.begin].is_runnable {
                let call = self.add(Some(primitive), Task::Notify(round.phase, round.step), Some(node));
                self[call].is_required = self[round.begin].is_required;
                self[call].is_runnable = !self.cluster[node].is_pending;
                self[call].meta = round.meta.clone();
                self.connect(round.begin, call, Link::SEQUENCE);
                self.connect(call, round.end, Link::SEQUENCE);
            }
            if round.phase == Phase::Post {
                for action in self.actions_of(primitive).to_vec() {
                    if matches!(self[action].task, Task::Recurring(..)) {
                        self.connect(round.end, action, Link::SEQUENCE);
                    }
                }
            }
        }
    }

    /// The instances that will take the step, with their nodes.
    fn takers(&self, primitives: &[ResourceId], step: Step) -> Entries {
        let happens = |action: ActionId, node: NodeId| {
            self[action].is_required
                && (self[action].is_runnable || step == Step::Stop && self.cluster[node].is_unclean())
        };
        let actions =
            primitives.iter().flat_map(|&one| self.all(one, Task::Do(step)).map(move |action| (one, action)));
        actions
            .filter(|&(_, action)| self[action].node.is_some_and(|node| happens(action, node)))
            .map(|(primitive, action)| (primitive, self[action].node))
            .collect()
    }

    fn variables(&self, clone: ResourceId, primitives: &[ResourceId]) -> Attributes {
        let mut variables = Attributes::new();
        for step in [Step::Start, Step::Stop, Step::Promote, Step::Demote] {
            self.list(&mut variables, Task::Do(step).name(), self.takers(primitives, step));
        }
        let in_roles = |roles: &[Role]| -> Entries {
            let matching = primitives.iter().filter(|&&one| roles.contains(&self.cluster[one].state.role));
            matching.map(|&one| (one, self.cluster[one].state.running_on.first().copied())).collect()
        };
        self.list(&mut variables, "inactive", in_roles(&[Role::Stopped]));
        variables.remove("notify_inactive_uname");
        self.list(&mut variables, "active", in_roles(&[Role::Started, Role::Unpromoted, Role::Promoted]));
        for (name, role) in [
            ("promoted", Role::Promoted),
            ("master", Role::Promoted),
            ("unpromoted", Role::Unpromoted),
            ("slave", Role::Unpromoted),
        ] {
            self.list(&mut variables, name, in_roles(&[role]));
        }
        let allowed = self.cluster[clone].assignment.scores.iter().map(|(node, _)| self.cluster[node].name);
        variables.insert("notify_available_uname".to_owned(), words(allowed));
        variables
            .insert("notify_all_uname".to_owned(), words(self.cluster.nodes.iter().map(|node| node.name)));
        variables
    }

    /// Sets `notify_NAME_resource` and `notify_NAME_uname`, whose words correspond by position.
    fn list(&self, variables: &mut Attributes, name: &str, mut entries: Entries) {
        entries.sort_by_key(|&(resource, node)| {
            (&self.cluster[resource].id, node.map(|node| self.cluster[node].id))
        });
        entries.dedup_by_key(|&mut (resource, _)| resource);
        let resources = entries.iter().map(|&(resource, _)| &*self.cluster[resource].id);
        variables.insert(format!("notify_{name}_resource"), words(resources));
        let nodes = entries.iter().filter_map(|&(_, node)| Some(self.cluster[node?].name));
        variables.insert(format!("notify_{name}_uname"), words(nodes));
    }
}

impl Round {
    fn new(phase: Phase, step: Step, (begin, end): (ActionId, ActionId), variables: &Rc<Attributes>) -> Self {
        let own = [
            ("notify_type", phase.name()),
            ("notify_operation", Task::Do(step).name()),
            ("notify_key_type", phase.name()),
            ("notify_key_operation", phase.milestone(step).name()),
        ];
        let own: Attributes = own.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        Self { phase, step, begin, end, meta: vec![Rc::clone(variables), Rc::new(own)] }
    }
}

/// Agents expect a single space for an empty list.
fn words<'w>(words: impl Iterator<Item = &'w str>) -> String {
    let text = words.collect::<Vec<&str>>().join(" ");
    if text.is_empty() { " ".to_owned() } else { text }
}
