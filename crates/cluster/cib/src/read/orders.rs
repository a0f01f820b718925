//! Order constraints.

use cluster_model::{Order, OrderKind, OrderSide, OrderedAction, Score};
use support::Risk;

use super::constraints::{Constraints, Member, Set, product};
use crate::element::Element;

/// What the pairs of a constraint, of a set, or of two neighbouring sets have in common.
#[derive(Clone, Copy)]
struct Terms<'a> {
    element: &'a Element,
    kind: OrderKind,
    symmetrical: Option<bool>,
    /// Of `first` and of `then`.
    actions: [OrderedAction; 2],
    requires_all: Option<bool>,
}

impl<'a> Constraints<'a, '_> {
    pub fn order(&mut self, element: &'a Element) {
        let terms = Terms {
            element,
            kind: self.kind(element).unwrap_or(OrderKind::Mandatory),
            symmetrical: self.reader.flag(element, "symmetrical"),
            actions: [OrderedAction::Start; 2],
            requires_all: self.reader.flag(element, "require-all"),
        };
        if terms.kind == OrderKind::Serialize && terms.symmetrical == Some(true) {
            self.reader.warn(element, "symmetrical=true", "it has no effect with kind=Serialize");
        }
        if element.child("resource_set").is_some() {
            return self.order_sets(Terms { requires_all: None, ..terms });
        }
        let first_action = self.action(element, "first-action").unwrap_or(OrderedAction::Start);
        let actions = [first_action, self.action(element, "then-action").unwrap_or(first_action)];
        let first = self.members(element, "first", Some("first-instance"));
        let then = self.members(element, "then", Some("then-instance"));
        self.order_pairs(Terms { actions, ..terms }, product(&first, &then));
    }

    fn kind(&mut self, element: &'a Element) -> Option<OrderKind> {
        let score = self.reader.score_of(element);
        match self.reader.choice(element, "kind") {
            Some("Optional") => Some(OrderKind::Optional),
            Some("Serialize") => Some(OrderKind::Serialize),
            Some(_) => Some(OrderKind::Mandatory),
            None => score
                .map(|score| if score == Score::ZERO { OrderKind::Optional } else { OrderKind::Mandatory }),
        }
    }

    fn action(&mut self, element: &'a Element, name: &'a str) -> Option<OrderedAction> {
        self.reader.choice(element, name).map(|word| match word {
            "stop" => OrderedAction::Stop,
            "promote" => OrderedAction::Promote,
            "demote" => OrderedAction::Demote,
            _ => OrderedAction::Start,
        })
    }

    fn order_sets(&mut self, terms: Terms<'a>) {
        let sets = self.sets(terms.element);
        let mut previous: Option<(&Set<'a>, OrderedAction, bool)> = None;
        for set in &sets {
            let action = self.action(set.element, "action").unwrap_or(OrderedAction::Start);
            let requires_all = self.reader.flag(set.element, "require-all") != Some(false)
                || matches!(action, OrderedAction::Stop | OrderedAction::Demote);
            let kind = self.kind(set.element).unwrap_or(terms.kind);
            self.disregard(set, &["role", "ordering"]);
            let within = Terms { kind, actions: [action; 2], ..terms };
            let members = &set.members;
            if kind == OrderKind::Serialize {
                self.order_pairs(
                    within,
                    (1..members.len()).flat_map(|at| product(&members[at - 1..at], &members[at..])),
                );
            } else if set.sequential != Some(false) {
                self.order_pairs(within, members.windows(2).map(|two| (&two[0], &two[1])));
            }
            let Some((before, first_action, needs_all)) = previous.replace((set, action, requires_all))
            else {
                continue;
            };
            let between = Terms { actions: [first_action, action], ..terms };
            if needs_all {
                // Between sets, Pacemaker relates all members unless `sequential` is spelled out.
                let first: &[Member] =
                    if before.sequential == Some(true) { before.last() } else { &before.members };
                let then: &[Member] = if set.sequential == Some(true) { set.first() } else { members };
                self.order_pairs(between, product(first, then));
            } else {
                _ = members.iter().all(|then| self.order_after_any(between, &before.members, then));
            }
        }
    }

    fn order_pairs<'m>(
        &mut self,
        terms: Terms<'a>,
        mut pairs: impl Iterator<Item = (&'m Member, &'m Member)>,
    ) {
        pairs.all(|(first, then)| self.order_after_any(terms, std::slice::from_ref(first), then));
    }

    /// Returns whether there is room for more.
    fn order_after_any(&mut self, terms: Terms<'a>, first: &[Member], then: &Member) -> bool {
        let Terms { element, kind, actions: [first_action, then_action], .. } = terms;
        if first.is_empty() || !first.iter().all(|one| self.has_room(element, &one.id, &then.id)) {
            return false;
        }
        let is_futile = |member: &Member, action: OrderedAction| {
            !member.is_promotable && matches!(action, OrderedAction::Promote | OrderedAction::Demote)
        };
        if first.iter().all(|one| is_futile(one, first_action)) || is_futile(then, then_action) {
            let remark =
                "it has no effect, because it orders the promotion of a resource that is not promotable";
            self.reader.warn(element, &element.name, remark);
        }
        if first_action == then_action && first.iter().all(|one| one.id == then.id) {
            self.reader.invalid(
                element,
                &element.name,
                Risk::Degraded,
                "it orders an action after itself".to_owned(),
            );
            return true;
        }
        let side = |member: &Member, action: OrderedAction| OrderSide { resource: member.id.clone(), action };
        self.configuration.orders.push(Order {
            id: element.id().to_owned(),
            first: first.iter().map(|one| side(one, first_action)).collect(),
            then: side(then, then_action),
            kind,
            is_symmetrical: kind != OrderKind::Serialize && terms.symmetrical != Some(false),
            requires_all: terms.requires_all,
        });
        true
    }
}
