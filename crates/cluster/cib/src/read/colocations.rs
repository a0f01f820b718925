//! Colocation constraints.

use cluster_model::{Colocation, ConstraintSide, Role, Score};
use support::Risk;

use super::constraints::{Constraints, Member, Set, product};
use crate::element::Element;
use crate::value::role;

/// What the pairs of a constraint, of a set, or of two neighbouring sets have in common.
#[derive(Clone, Copy)]
struct Terms<'a> {
    element: &'a Element,
    score: Score,
    /// Of the dependent and of the primary.
    roles: [Option<Role>; 2],
    node_attribute: Option<&'a str>,
    influence: Option<bool>,
}

impl<'a> Constraints<'a, '_> {
    pub fn colocation(&mut self, element: &'a Element) {
        let score = self.reader.score_of(element);
        if score.is_none() && element.all("resource_set").all(|set| set.get("score").is_none()) {
            self.reader.warn(element, &element.name, "it has no score, and so no effect");
        }
        let influence = self.reader.flag(element, "influence");
        let terms = Terms {
            element,
            score: score.unwrap_or_default(),
            roles: [None; 2],
            node_attribute: None,
            influence,
        };
        if element.child("resource_set").is_some() {
            return self.colocate_sets(terms);
        }
        let roles = ["rsc-role", "with-rsc-role"].map(|name| self.colocated_role(element, name));
        let node_attribute = self.reader.attribute(element, "node-attribute").map(|own| own.value);
        let dependents = self.members(element, "rsc", Some("rsc-instance"));
        let primaries = self.members(element, "with-rsc", Some("with-rsc-instance"));
        if self.names_a_list(element, "rsc") && self.names_a_list(element, "with-rsc") {
            let reason = "only one side may be a tag or template; use resource sets".to_owned();
            return self.reader.invalid(element, &element.name, Risk::Unsafe, reason);
        }
        self.colocate(Terms { roles, node_attribute, ..terms }, product(&dependents, &primaries));
    }

    /// `Started` means any active role.
    fn colocated_role(&mut self, element: &'a Element, name: &'a str) -> Option<Role> {
        self.reader.choice(element, name).and_then(role).filter(|role| *role != Role::Started)
    }

    fn colocate_sets(&mut self, terms: Terms<'a>) {
        let sets = self.sets(terms.element);
        let mut previous: Option<(&Set<'a>, Option<Role>)> = None;
        for set in &sets {
            let role = self.colocated_role(set.element, "role");
            let score = self.reader.score_of(set.element).unwrap_or(terms.score);
            let is_listed = self.reader.choice(set.element, "ordering") == Some("listed");
            self.disregard(set, &["action", "require-all", "kind"]);
            if set.sequential != Some(false) {
                self.colocate_within(Terms { score, roles: [role; 2], ..terms }, &set.members, is_listed);
            }
            if let Some((before, before_role)) = previous.replace((set, role)) {
                let dependents: &[Member] =
                    if before.sequential == Some(false) { &before.members } else { before.first() };
                let primaries: &[Member] =
                    if set.sequential == Some(false) { &set.members } else { set.last() };
                self.colocate(Terms { roles: [before_role, role], ..terms }, product(dependents, primaries));
            }
        }
    }

    /// Each member goes with its neighbour, or stays apart from all members before it.
    fn colocate_within(&mut self, terms: Terms<'a>, members: &[Member], is_listed: bool) {
        if terms.score < Score::ZERO {
            self.colocate(
                terms,
                (1..members.len()).flat_map(|at| product(&members[at..=at], &members[..at])),
            );
        } else {
            self.colocate(
                terms,
                members.windows(2).map(|two| if is_listed { (&two[0], &two[1]) } else { (&two[1], &two[0]) }),
            );
        }
    }

    fn colocate<'m>(&mut self, terms: Terms<'a>, pairs: impl Iterator<Item = (&'m Member, &'m Member)>) {
        let node_attribute = terms.node_attribute.filter(|name| *name != "#uname");
        for (dependent, primary) in pairs {
            if terms.score == Score::ZERO
                || !self.has_room(terms.element, &dependent.id, &primary.id)
                || node_attribute.is_some_and(|name| !self.reader.has_room_for(name.len()))
            {
                return;
            }
            self.configuration.colocations.push(Colocation {
                id: terms.element.id().to_owned(),
                dependent: ConstraintSide { resource: dependent.id.clone(), role: terms.roles[0] },
                primary: ConstraintSide { resource: primary.id.clone(), role: terms.roles[1] },
                score: terms.score,
                node_attribute: node_attribute.map(str::to_owned),
                has_influence: terms.influence.unwrap_or(dependent.is_critical),
            });
        }
    }
}
