//! What may be done now.

use std::collections::BTreeMap;

use super::{Command, Wanted};
use crate::configuration::{CloneMode, Configuration, OrderKind};
use crate::report::{Condition, Instance, Operation, Report, Role};

/// `then` is at most below `then_role` while `first` is below `first_role`.
struct Relation {
    first: usize,
    first_role: Role,
    then: usize,
    then_role: Role,
    is_mandatory: bool,
    is_symmetrical: bool,
}

struct Steps<'a> {
    configuration: &'a Configuration,
    nodes: &'a BTreeMap<String, Report>,
    wanted: &'a Wanted<'a>,
    /// By primitive: its unit.
    units: Vec<Option<usize>>,
    relations: Vec<Relation>,
}

/// Everything that may be done at once.
pub fn steps<'a>(
    configuration: &'a Configuration,
    nodes: &'a BTreeMap<String, Report>,
    wanted: &'a Wanted<'a>,
) -> Vec<Command> {
    let mut units = vec![None; configuration.primitives.len()];
    for (index, unit) in configuration.units.iter().enumerate() {
        unit.members.iter().for_each(|&member| units[member] = Some(index));
    }
    let steps = Steps { configuration, nodes, wanted, units, relations: relations(configuration) };
    let down = steps.planned_stops();
    let mut commands = Vec::new();
    for primitive in 0..configuration.primitives.len() {
        for node in nodes.keys() {
            if let Some(operation) = steps.next(primitive, node, &down)
                && steps.has_its_turn(primitive, operation, &commands)
            {
                let resource = configuration.primitives[primitive].id.clone();
                commands.push(Command { node: node.clone(), resource, operation });
            }
        }
    }
    commands.extend(orphans(configuration, nodes));
    commands
}

/// What runs, and is configured no more, ends.
fn orphans(configuration: &Configuration, nodes: &BTreeMap<String, Report>) -> Vec<Command> {
    let all =
        nodes.iter().flat_map(|(node, report)| report.iter().map(move |(id, instance)| (node, id, instance)));
    let is_due = |(node, id, instance): &(&String, &String, &Instance)| {
        let is_up = instance.role > Role::Stopped && instance.condition != Condition::Stuck;
        let is_orphan = configuration.primitive(id).is_none() && !configuration.maintenance.contains(*node);
        is_up && instance.running.is_none() && is_orphan
    };
    let stop = |(node, id, instance): (&String, &String, &Instance)| {
        let operation = if instance.role == Role::Promoted { Operation::Demote } else { Operation::Stop };
        Command { node: node.clone(), resource: id.clone(), operation }
    };
    all.filter(is_due).map(stop).collect()
}

fn relations(configuration: &Configuration) -> Vec<Relation> {
    let mut relations = Vec::new();
    for unit in &configuration.units {
        relations.extend(unit.members.windows(2).map(|pair| Relation {
            first: pair[0],
            first_role: Role::Started,
            then: pair[1],
            then_role: Role::Started,
            is_mandatory: true,
            is_symmetrical: true,
        }));
    }
    for order in &configuration.orders {
        let [first, then] = [order.first, order.then].map(|side| &configuration.units[side.unit].members);
        let last: Option<usize> = order.first.member.or(first.last().copied());
        let begin: Option<usize> = order.then.member.or(then.first().copied());
        if let (Some(last), Some(begin)) = (last, begin) {
            relations.push(Relation {
                first: last,
                first_role: order.first.role,
                then: begin,
                then_role: order.then.role,
                is_mandatory: order.kind == OrderKind::Mandatory,
                is_symmetrical: order.is_symmetrical,
            });
        }
    }
    relations
}

/// What has to come down, and how far.
type Down<'a> = BTreeMap<(usize, &'a str), Role>;

impl<'a> Steps<'a> {
    fn instance(&self, primitive: usize, node: &str) -> Option<&'a Instance> {
        self.nodes.get(node)?.get(&self.configuration.primitives[primitive].id)
    }

    fn goal(&self, primitive: usize, node: &'a str) -> Role {
        self.wanted.get(&(primitive, node)).copied().unwrap_or_default()
    }

    fn copies(&self, primitive: usize) -> CloneMode {
        self.units[primitive].map_or(CloneMode::Single, |unit| self.configuration.units[unit].clone_mode)
    }

    /// The nodes where `of` matters to another resource on `node`: that node, if it has copies on several, of which one is there.
    fn relevant(&self, of: usize, node: &'a str) -> Vec<&'a str> {
        let is_here = self.goal(of, node) > Role::Stopped
            || self.instance(of, node).is_some_and(|here| here.at_most() > Role::Stopped);
        if self.copies(of) != CloneMode::Single && is_here {
            return vec![node];
        }
        self.nodes.keys().map(String::as_str).collect()
    }

    /// Everything that must come down, with what depends on it.
    fn planned_stops(&self) -> Down<'a> {
        let mut down = Down::new();
        for (primitive, definition) in self.configuration.primitives.iter().enumerate() {
            let running =
                |node: &&&'a str| self.instance(primitive, node).is_some_and(|i| i.role > Role::Stopped);
            let nodes: Vec<&'a str> = self.nodes.keys().map(String::as_str).collect();
            // A resource that ran twice may have damaged its data, so both instances are stopped before one
            // is started again.
            let is_twice =
                self.copies(primitive) == CloneMode::Single && nodes.iter().filter(running).count() > 1;
            for node in nodes.into_iter().filter(|node| self.configuration.manages(primitive, node)) {
                let Some(instance) = self.instance(primitive, node) else { continue };
                let goal = self.goal(primitive, node);
                let is_broken = instance.condition == Condition::Failed;
                let is_another = instance.role > Role::Stopped && !instance.is_current(definition);
                if is_broken || (is_twice && instance.role > Role::Stopped) || is_another {
                    down.insert((primitive, node), Role::Stopped);
                } else if instance.role > goal {
                    down.insert((primitive, node), goal);
                }
            }
        }
        while self.propagate_stops(&mut down) {}
        down
    }

    /// What depends on something that comes down does, too. True if there was more.
    fn propagate_stops(&self, down: &mut Down<'a>) -> bool {
        let mut more = Vec::new();
        for relation in
            self.relations.iter().filter(|relation| relation.is_mandatory && relation.is_symmetrical)
        {
            for node in self.nodes.keys().map(String::as_str) {
                let Some(then) = self.instance(relation.then, node) else { continue };
                let planned = down.get(&(relation.then, node)).copied().unwrap_or(then.role);
                let loses = self.relevant(relation.first, node).into_iter().any(|other| {
                    let leaves =
                        down.get(&(relation.first, other)).is_some_and(|to| *to < relation.first_role);
                    leaves
                        && self.instance(relation.first, other).is_some_and(|i| i.role >= relation.first_role)
                });
                if loses && planned >= relation.then_role && self.configuration.manages(relation.then, node) {
                    let below =
                        if relation.then_role == Role::Promoted { Role::Started } else { Role::Stopped };
                    more.push(((relation.then, node), below));
                }
            }
        }
        let is_more = !more.is_empty();
        down.extend(more);
        is_more
    }

    fn next(&self, primitive: usize, node: &'a str, down: &Down<'a>) -> Option<Operation> {
        self.units[primitive]?;
        let Some(instance) = self.instance(primitive, node) else { return Some(Operation::Monitor) };
        if instance.running.is_some() {
            return None;
        }
        match instance.condition {
            Condition::Unknown => return Some(Operation::Monitor),
            _ if !self.configuration.manages(primitive, node) => return None,
            Condition::Stuck | Condition::Absent => return None,
            Condition::Good | Condition::Failed => {}
        }
        if let Some(&to) = down.get(&(primitive, node)) {
            let operation = match (instance.role, instance.condition) {
                (Role::Promoted, Condition::Good) => Operation::Demote,
                _ => Operation::Stop,
            };
            return self.may_go_down(primitive, node, to, down).then_some(operation);
        }
        let (next, operation) = match (instance.role, self.goal(primitive, node)) {
            (Role::Stopped, Role::Started | Role::Promoted) => (Role::Started, Operation::Start),
            (Role::Started, Role::Promoted) => (Role::Promoted, Operation::Promote),
            _ => return None,
        };
        (self.has_free_slot(primitive, node, next) && self.may_go_up(primitive, node, next, down))
            .then_some(operation)
    }

    /// The instances of an ordered clone start and stop one at a time. `given` are this round's commands so far.
    fn has_its_turn(&self, primitive: usize, operation: Operation, given: &[Command]) -> bool {
        let is_ordered = self.units[primitive].is_some_and(|unit| self.configuration.units[unit].is_ordered);
        if !is_ordered || !matches!(operation, Operation::Start | Operation::Stop) {
            return true;
        }
        let id: &str = &self.configuration.primitives[primitive].id;
        let running = self.nodes.values().filter_map(|report| report.get(id)?.running);
        let given = given.iter().filter(|command| command.resource == id).map(|command| command.operation);
        !running.chain(given).any(|other| other == operation)
    }

    /// Whether no dependent resource still needs the role that this instance leaves.
    fn may_go_down(&self, primitive: usize, node: &'a str, to: Role, down: &Down<'a>) -> bool {
        let left = self.relations.iter().filter(|relation| {
            relation.first == primitive && relation.first_role > to && relation.is_symmetrical
        });
        left.into_iter().all(|relation| {
            let mut others = self.nodes.keys().map(String::as_str);
            others.all(|other| {
                let needs = self.relevant(primitive, other).contains(&node);
                let is_up =
                    self.instance(relation.then, other).is_some_and(|i| i.at_most() >= relation.then_role);
                let counts = relation.is_mandatory || down.contains_key(&(relation.then, other));
                !needs || !is_up || !counts
            })
        })
    }

    /// Everything that comes first is there to stay.
    fn may_go_up(&self, primitive: usize, node: &'a str, next: Role, down: &Down<'a>) -> bool {
        let firsts =
            self.relations.iter().filter(|relation| relation.then == primitive && relation.then_role == next);
        firsts.into_iter().all(|relation| {
            let mut relevant = self.relevant(relation.first, node).into_iter();
            relevant.all(|other| {
                let is_wanted = self.goal(relation.first, other) >= relation.first_role;
                let is_there = self.instance(relation.first, other).is_some_and(|first| {
                    first.at_least() >= relation.first_role && !down.contains_key(&(relation.first, other))
                });
                !is_wanted || is_there
            })
        })
    }

    /// Whether the limit on started or promoted instances leaves room for this one.
    fn has_free_slot(&self, primitive: usize, node: &str, next: Role) -> bool {
        let max = match (self.copies(primitive), next) {
            (CloneMode::Single, _) => 1,
            (CloneMode::Promotable(_, promoted), Role::Promoted) => promoted,
            _ => return true,
        };
        let others = self.nodes.keys().filter(|other| *other != node);
        // Of one that has not been looked for anything may be true.
        let taken =
            others.filter(|other| self.instance(primitive, other).is_none_or(|i| i.at_most() >= next));
        taken.count() < max
    }
}
