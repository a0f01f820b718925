//! Where things are to run.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::Wanted;
use crate::configuration::{
    CloneMode, Colocation, Configuration, ConstraintSide, INFINITY, Location, OrderKind, Unit,
};
use crate::report::{Condition, Instance, Report, Role};

/// What one unit is to be on each node where it is to run.
type Assignments<'a> = BTreeMap<&'a str, Assignment>;

/// A unit on a node. Members are counted from the first.
#[derive(Clone, Copy, Eq, PartialEq)]
struct Assignment {
    role: Role,
    /// So many members are to run.
    running: usize,
    /// So many stay as they are, because the last of them is active and unmanaged.
    pinned: usize,
}

struct Placement<'a> {
    configuration: &'a Configuration,
    nodes: &'a BTreeMap<String, Report>,
    /// By unit; none before it is placed.
    places: Vec<Option<Assignments<'a>>>,
    is_visited: Vec<bool>,
}

/// Places everything.
pub fn place<'a>(configuration: &'a Configuration, nodes: &'a BTreeMap<String, Report>) -> Wanted<'a> {
    let count: usize = configuration.units.len();
    let mut placement =
        Placement { configuration, nodes, places: vec![None; count], is_visited: vec![false; count] };
    let mut order: Vec<usize> = (0..count).collect();
    order.sort_by_key(|unit| Reverse(configuration.units[*unit].priority));
    order.into_iter().for_each(|unit| placement.visit(unit));
    placement.drop_unsatisfied_dependents();
    let mut wanted = Wanted::new();
    for (unit, places) in configuration.units.iter().zip(&placement.places) {
        for (&node, place) in places.iter().flatten() {
            for (at, &member) in unit.members.iter().enumerate().take(place.running.max(place.pinned)) {
                let is_free = at < place.running && configuration.manages(member, node);
                let role: Role = if is_free { place.role } else { placement.role(member, node) };
                wanted.extend((role > Role::Stopped).then_some(((member, node), role)));
            }
        }
    }
    wanted
}

/// Sums as Pacemaker does: what is forbidden stays so.
fn add(a: i32, b: i32) -> i32 {
    if a <= -INFINITY || b <= -INFINITY { -INFINITY } else { a.saturating_add(b).min(INFINITY) }
}

impl<'a> Placement<'a> {
    /// Places a unit, after those that it is to be with.
    fn visit(&mut self, unit: usize) {
        // In a ring of colocations, the unit that closes the ring is placed first, and the others follow it.
        if std::mem::replace(&mut self.is_visited[unit], true) {
            return;
        }
        let configuration = self.configuration;
        for colocation in configuration.colocations.iter().filter(|colocation| colocation.what.unit == unit) {
            self.visit(colocation.with.unit);
        }
        self.places[unit] = Some(self.choose(unit));
    }

    fn choose(&self, index: usize) -> Assignments<'a> {
        let unit = &self.configuration.units[index];
        let nodes = || self.nodes.keys().map(String::as_str);
        let mut places: Assignments<'a> =
            nodes().filter_map(|node| Some((node, self.pinned(index, node)?))).collect();
        let mut fit: Vec<&str> =
            nodes().filter(|node| !places.contains_key(node) && self.running(index, node) > 0).collect();
        fit.sort_by_key(|&node| {
            let followers = self.followers(index, node, Role::Started);
            let stays =
                add(self.score(index, node, Role::Started), self.stickiness(unit, node, Role::Started));
            Reverse((
                followers.0,
                self.runnable_members(index, node),
                add(stays, followers.1),
                self.runs(unit, node, Role::Started),
                Reverse((self.load(node), node)),
            ))
        });
        let max: usize = match unit.clone_mode {
            CloneMode::Single => 1,
            CloneMode::Clone(max) | CloneMode::Promotable(max, _) => max,
        };
        fit.truncate(max.saturating_sub(places.len()));
        let place = |node: &str| Assignment {
            role: Role::Started,
            running: self.runnable_members(index, node),
            pinned: 0,
        };
        places.extend(fit.into_iter().map(|node| (node, place(node))));
        let forbids = |member: &usize| self.configuration.primitives[*member].target == Role::Started;
        if let CloneMode::Promotable(_, max) = unit.clone_mode
            && !unit.members.iter().any(forbids)
        {
            let promoted: usize = places.values().filter(|place| place.role == Role::Promoted).count();
            for node in self.best_to_promote(index, &places).into_iter().take(max.saturating_sub(promoted)) {
                places.entry(node).and_modify(|place| place.role = Role::Promoted);
            }
        }
        places
    }

    /// Nodes whose agents say that they can be promoted, the best first.
    fn best_to_promote(&self, index: usize, places: &Assignments<'a>) -> Vec<&'a str> {
        let unit = &self.configuration.units[index];
        let worth = |node: &str| {
            let scores =
                unit.members.iter().filter_map(|&member| self.instance(member, node)?.promotion_score);
            scores.reduce(add).filter(|score| *score >= 0)
        };
        let mut fit: Vec<_> = places
            .iter()
            .filter(|(_, place)| place.pinned == 0)
            .filter_map(|(&node, _)| Some((add(worth(node)?, self.score(index, node, Role::Promoted)), node)))
            .filter(|(score, _)| *score >= 0)
            .collect();
        fit.sort_by_key(|&(score, node)| {
            let followers = self.followers(index, node, Role::Promoted);
            let stays = add(score, self.stickiness(unit, node, Role::Promoted));
            Reverse((
                followers.0,
                add(stays, followers.1),
                self.runs(unit, node, Role::Promoted),
                Reverse(node),
            ))
        });
        fit.into_iter().map(|(_, node)| node).collect()
    }

    /// The place of a unit on a node where one of its members is active and unmanaged.
    fn pinned(&self, index: usize, node: &str) -> Option<Assignment> {
        let members: &[usize] = &self.configuration.units[index].members;
        let unmanaged = |member: &usize| match self.configuration.manages(*member, node) {
            true => Role::Stopped,
            false => self.role(*member, node),
        };
        let last: usize = members.iter().rposition(|member| unmanaged(member) > Role::Stopped)?;
        let role: Role = members.iter().map(unmanaged).max()?;
        Some(Assignment { role, running: self.running(index, node), pinned: last + 1 })
    }

    fn role(&self, primitive: usize, node: &str) -> Role {
        self.instance(primitive, node).map_or(Role::Stopped, |instance| instance.role)
    }

    /// How many members would run on a node, if the unit were placed there.
    fn running(&self, index: usize, node: &str) -> usize {
        let unit: &Unit = &self.configuration.units[index];
        let inertia: i32 = self.stickiness(unit, node, Role::Started).max(0);
        let score: i32 = add(self.score(index, node, Role::Started), inertia);
        // An advisory colocation alone never keeps a resource from running.
        let is_allowed = score >= 0 || score > -INFINITY && add(self.preference(index, node), inertia) >= 0;
        if is_allowed && self.is_enabled(index, node) { self.runnable_members(index, node) } else { 0 }
    }

    fn is_enabled(&self, unit: usize, node: &str) -> bool {
        !self.configuration.is_opt_in || self.locations(unit, node, Role::Started).next().is_some()
    }

    fn instance(&self, primitive: usize, node: &str) -> Option<&'a Instance> {
        self.nodes.get(node)?.get(&self.configuration.primitives[primitive].id)
    }

    /// How many of its members can run there, from the first on.
    fn runnable_members(&self, index: usize, node: &str) -> usize {
        let unit: &Unit = &self.configuration.units[index];
        if self.configuration.standby.contains(node) {
            return 0;
        }
        let is_able = |&&member: &&usize| {
            if !self.configuration.manages(member, node) {
                return self.role(member, node) > Role::Stopped;
            }
            let mut weights = self.weights(index, node, Role::Started);
            if self.configuration.primitives[member].target == Role::Stopped
                || weights.any(|(side, score)| side.member == Some(member) && score <= -INFINITY)
            {
                return false;
            }
            let limit = match self.configuration.primitives[member].migration_threshold {
                0 => INFINITY as u32,
                threshold => threshold,
            };
            let here = self.instance(member, node);
            let can_here = here.is_none_or(|instance| {
                !matches!(instance.condition, Condition::Absent | Condition::Stuck)
                    && instance.failures < limit
            });
            // What cannot be stopped runs nowhere else.
            let others = self.nodes.keys().filter_map(|other| self.instance(member, other));
            let is_stuck = others.into_iter().any(|instance| instance.condition == Condition::Stuck);
            can_here && !(is_stuck && unit.clone_mode == CloneMode::Single)
        };
        unit.members.iter().take_while(is_able).count()
    }

    fn locations(&self, unit: usize, node: &str, role: Role) -> impl Iterator<Item = &'a Location> {
        self.configuration.locations.iter().filter(move |location| {
            location.what.unit == unit && location.what.role == role && location.nodes.contains(node)
        })
    }

    /// The score that each constraint gives a unit on a node in a role.
    fn weights(&self, unit: usize, node: &str, role: Role) -> impl Iterator<Item = (ConstraintSide, i32)> {
        let bound = self.configuration.colocations.iter();
        let bound =
            bound.filter(move |colocation| colocation.what.unit == unit && colocation.what.role == role);
        let liked = self.locations(unit, node, role).map(|location| (location.what, location.score));
        liked.chain(bound.map(move |colocation| (colocation.what, self.colocation_score(colocation, node))))
    }

    /// A ban of a group's member cuts the group short there (`able`), and does not ban the members before it.
    fn sum(weights: impl Iterator<Item = (ConstraintSide, i32)>) -> i32 {
        let is_whole = |side: &ConstraintSide| side.member.is_none() || side.role == Role::Promoted;
        let weights = weights.filter(|(side, score)| is_whole(side) || *score > -INFINITY);
        weights.fold(0, |sum, (_, score)| add(sum, score))
    }

    /// What constraints say of it there in this role.
    fn score(&self, unit: usize, node: &str, role: Role) -> i32 {
        Self::sum(self.weights(unit, node, role))
    }

    /// What location constraints alone say of starting it there.
    fn preference(&self, unit: usize, node: &str) -> i32 {
        Self::sum(self.locations(unit, node, Role::Started).map(|location| (location.what, location.score)))
    }

    /// A mandatory colocation only excludes nodes: adding its score would drown the preferences among the others.
    fn colocation_score(&self, colocation: &Colocation, node: &str) -> i32 {
        let is_mandatory = colocation.score >= INFINITY;
        if self.places[colocation.with.unit].is_none() {
            return 0;
        }
        match (self.is_there(colocation.with, node, is_mandatory), is_mandatory) {
            (true, false) => colocation.score,
            (false, true) => -INFINITY,
            _ => 0,
        }
    }

    /// The position in its unit of the member that a constraint names.
    fn position(&self, side: ConstraintSide) -> Option<usize> {
        self.configuration.units[side.unit].members.iter().position(|member| Some(*member) == side.member)
    }

    /// Whether a constraint's end is placed on a node. Of a group that is the first member, or with `whole` the last.
    fn is_there(&self, side: ConstraintSide, node: &str, whole: bool) -> bool {
        let last: usize = self.configuration.units[side.unit].members.len().saturating_sub(1);
        let position: usize = self.position(side).unwrap_or(if whole { last } else { 0 });
        let place = self.places[side.unit].as_ref().and_then(|places| places.get(node));
        place.is_some_and(|place| place.role >= side.role && place.running.max(place.pinned) > position)
    }

    /// Of those that must be with it how many can be there, and how much they like it.
    fn followers(&self, unit: usize, node: &str, role: Role) -> (usize, i32) {
        let mut seen = vec![unit];
        let mut sum = (0, 0);
        let mut next = 0;
        while let Some(&leader) = seen.get(next) {
            let role = if next == 0 { role } else { Role::Started };
            next += 1;
            let bound = self.configuration.colocations.iter().filter(|colocation| {
                colocation.with.unit == leader && colocation.with.role <= role && colocation.score >= INFINITY
            });
            for colocation in bound {
                let follower = colocation.what.unit;
                let who = &self.configuration.units[follower];
                // A promoted one is looked at again as such.
                let is_new =
                    !seen.contains(&follower) && (role == Role::Started || colocation.with.role == role);
                if !is_new || who.target == Role::Stopped {
                    continue;
                }
                seen.push(follower);
                let liked = [Role::Started, Role::Promoted].map(|role| self.locations(follower, node, role));
                let score = liked.into_iter().flatten().fold(0, |sum, location| add(sum, location.score));
                let stays = add(score, self.stickiness(who, node, Role::Started));
                if stays >= 0 && self.is_enabled(follower, node) && self.runnable_members(follower, node) > 0
                {
                    sum = (sum.0 + 1, add(sum.1, stays));
                }
            }
        }
        sum
    }

    /// It is there in this role, or was until it broke down.
    fn holds(&self, primitive: usize, node: &str, role: Role) -> bool {
        let Some(here) = self.instance(primitive, node) else { return false };
        let is_elsewhere = || {
            let mut others = self.nodes.keys().filter_map(|other| self.instance(primitive, other));
            others.any(|other| other.role > Role::Stopped)
        };
        here.role >= role || here.is_recovering && !is_elsewhere()
    }

    fn runs(&self, unit: &Unit, node: &str, role: Role) -> bool {
        unit.members.iter().any(|&member| self.holds(member, node, role))
    }

    /// What a move away would have to gain.
    fn stickiness(&self, unit: &Unit, node: &str, role: Role) -> i32 {
        let running = unit.members.iter().filter(|&&member| self.holds(member, node, role));
        running.fold(0, |sum, &member| add(sum, self.configuration.primitives[member].stickiness))
    }

    /// How much has been given to a node already.
    fn load(&self, node: &str) -> usize {
        self.places.iter().flatten().filter(|places| places.contains_key(node)).count()
    }

    /// What must come after something that is nowhere is nowhere, and so is what must be with it.
    fn drop_unsatisfied_dependents(&mut self) {
        let configuration = self.configuration;
        let nodes: Vec<&'a str> = self.nodes.keys().map(String::as_str).collect();
        loop {
            let mut changed = false;
            for order in configuration.orders.iter().filter(|order| order.kind == OrderKind::Mandatory) {
                let is_somewhere: bool = nodes.iter().any(|node| self.is_there(order.first, node, true));
                let is_local: bool = configuration.units[order.then.unit].is_interleaved
                    && configuration.units[order.first.unit].clone_mode != CloneMode::Single;
                let begin =
                    order.then.member.or(configuration.units[order.then.unit].members.first().copied());
                for node in &nodes {
                    // With interleaving, the first clone must be on this node. Its promotion may be on any.
                    let started = ConstraintSide { role: Role::Started, ..order.first };
                    if is_somewhere && (!is_local || self.is_there(started, node, true)) {
                        continue;
                    }
                    // An asymmetrical order says nothing about stopping.
                    let is_up = begin.is_some_and(|member| self.role(member, node) >= order.then.role);
                    changed |= (order.is_symmetrical || !is_up) && self.withdraw(order.then, node);
                }
            }
            for colocation in
                configuration.colocations.iter().filter(|colocation| colocation.score >= INFINITY)
            {
                for node in &nodes {
                    changed |=
                        !self.is_there(colocation.with, node, true) && self.withdraw(colocation.what, node);
                }
            }
            if !changed {
                return;
            }
        }
    }

    /// Takes a constraint's end out of its role on a node, as far as it is managed. True if that changes anything.
    fn withdraw(&mut self, side: ConstraintSide, node: &str) -> bool {
        let position: usize = self.position(side).unwrap_or_default();
        let Some(place) = self.places[side.unit].as_mut().and_then(|places| places.get_mut(node)) else {
            return false;
        };
        let before: Assignment = *place;
        match side.role {
            Role::Promoted if place.pinned == 0 => place.role = Role::Started,
            Role::Promoted => {}
            _ => place.running = place.running.min(position),
        }
        *place != before
    }
}
