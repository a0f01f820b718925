//! Stops removed resources in the order that they had.
//!
//! The scheduler knows no constraints of a resource that is no longer in the configuration. It would unmount a file system
//! while the service on it is still stopping, or start a renamed service beside its former self.

use std::collections::{BTreeMap, BTreeSet};

use cluster_model::{Agent, Configuration, OrderKind, OrderedAction, Resource};
use cluster_scheduler::{Action, ActionKind};

use crate::action_type::ActionType;
use crate::primitive_id;

/// Pairs of primitives, of which the first needs the second while it runs.
type Needs<'a> = Vec<(&'a str, &'a str)>;

/// What the last configuration with a primitive said about it.
struct Former {
    agent: Agent,
    /// The primitives that it needed, also through others.
    providers: BTreeSet<String>,
    /// The primitives that needed it, also through others.
    dependents: BTreeSet<String>,
}

/// The removed primitives that members may still run, by id.
#[derive(Default)]
pub(super) struct Removed(BTreeMap<String, Former>);

fn needs(configuration: &Configuration) -> Needs<'_> {
    let mut needs = Needs::new();
    for resource in &configuration.resources {
        if let Resource::Group(group) = resource.as_clone().map_or(resource, |clone| &clone.child)
            && group.is_ordered
        {
            needs.extend(group.members.array_windows().map(|[first, then]| (&*then.id, &*first.id)));
        }
    }
    let is_rising = |action| matches!(action, OrderedAction::Start | OrderedAction::Promote);
    for order in configuration.orders.iter().filter(|order| order.kind != OrderKind::Serialize) {
        for first in
            order.first.iter().filter(|first| is_rising(first.action) && is_rising(order.then.action))
        {
            for dependent in configuration.primitives_of(&order.then.resource) {
                let providers = configuration.primitives_of(&first.resource).iter();
                needs.extend(providers.map(|provider| (&*dependent.id, &*provider.id)));
            }
        }
    }
    needs
}

/// All that can be reached from `start` in steps of `next`, without `start` itself unless it is on a cycle.
fn reachable<T: Copy + Ord>(start: T, next: impl Fn(T) -> Vec<T>) -> BTreeSet<T> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(at) = pending.pop() {
        pending.extend(next(at).into_iter().filter(|found| reached.insert(*found)));
    }
    reached
}

fn closure(id: &str, needs: &Needs<'_>) -> BTreeSet<String> {
    let next = |at| needs.iter().filter(|(from, _)| *from == at).map(|(_, to)| *to).collect();
    reachable(id, next).into_iter().map(str::to_owned).collect()
}

impl Removed {
    /// Follows a change of the configuration. `is_reported` says whether a member still knows a primitive.
    pub fn update(&mut self, old: &Configuration, new: &Configuration, is_reported: impl Fn(&str) -> bool) {
        let present: BTreeSet<&str> = new.primitives().map(|primitive| &*primitive.id).collect();
        self.0.retain(|id, _| !present.contains(id.as_str()) && is_reported(id));
        let mut gone = old.primitives().filter(|primitive| !present.contains(&*primitive.id)).peekable();
        if gone.peek().is_none() {
            return;
        }
        let needs = needs(old);
        let inverse: Needs<'_> = needs.iter().map(|(dependent, provider)| (*provider, *dependent)).collect();
        for primitive in gone {
            let providers = closure(&primitive.id, &needs);
            let dependents = closure(&primitive.id, &inverse);
            self.0.insert(
                primitive.id.clone(),
                Former { agent: primitive.agent.clone(), providers, dependents },
            );
        }
    }

    /// Whether the action `kind` on the primitive `id` must follow the stop of the primitive `stopped`.
    fn follows_stop(&self, configuration: &Configuration, stopped: &str, id: &str, kind: ActionType) -> bool {
        let first = self.0.get(stopped);
        let then = self.0.get(id);
        match kind {
            ActionType::Stop | ActionType::Demote => {
                first.is_some_and(|former| former.providers.contains(id))
                    || then.is_some_and(|former| former.dependents.contains(stopped))
            }
            ActionType::Start => {
                first.zip(configuration.primitive(id)).is_some_and(|(former, own)| former.agent == own.agent)
            }
            _ => false,
        }
    }

    /// Adds the former order to a transition's actions, except where today's order contradicts it.
    pub fn order(&self, configuration: &Configuration, actions: &mut [Action]) {
        if self.0.is_empty() {
            return;
        }
        let describe = |(index, action): (usize, &Action)| match &action.kind {
            ActionKind::Agent(own) => {
                Some((index, primitive_id(&own.resource).to_owned(), ActionType::of(&own.action)))
            }
            _ => None,
        };
        let calls: Vec<(usize, String, ActionType)> =
            actions.iter().enumerate().filter_map(describe).collect();
        for (stop, stopped, _) in calls.iter().filter(|(_, _, kind)| *kind == ActionType::Stop) {
            let earlier = reachable(*stop, |index| actions[index].inputs.clone());
            for (index, id, kind) in &calls {
                if index != stop
                    && !earlier.contains(index)
                    && self.follows_stop(configuration, stopped, id, *kind)
                {
                    actions[*index].inputs.push(*stop);
                }
            }
        }
    }
}
