//! Location constraints.

use cluster_model::{
    AttributeTest, Comparison, Discovery, Location, LocationScore, Role, Rule, Score, ValueSource,
};
use regex::Captures;

use super::constraints::Constraints;
use super::reader::Setting;
use super::rules::{self, Condition, Subject};
use crate::dialect::Dialect;
use crate::element::Element;
use crate::value::role;

/// The nodes that a constraint, or one of its rules, gives a score.
enum Place<'a> {
    Node(&'a str, Score),
    Rule { id: &'a str, condition: Condition<'a>, role: Option<Role>, weight: Weight<'a> },
}

enum Weight<'a> {
    Score(Score),
    Attribute(&'a str),
}

/// A constraint apart from the resources that it names.
struct Placing<'a> {
    element: &'a Element,
    places: Vec<Place<'a>>,
    discovery: Discovery,
}

impl<'a> Constraints<'a, '_> {
    pub fn location(&mut self, element: &'a Element) {
        let discovery = match self.reader.choice(element, "resource-discovery") {
            Some("never") => Discovery::Never,
            Some("exclusive") => Discovery::Exclusive,
            _ => Discovery::Always,
        };
        let placing = Placing { element, places: self.places(element), discovery };
        let own_role = self.reader.choice(element, "role").and_then(role);
        if element.child("resource_set").is_some() {
            for set in self.sets(element) {
                let role = self.reader.choice(set.element, "role").and_then(role).or(own_role);
                self.disregard(&set, &["action", "require-all", "ordering", "score", "kind"]);
                set.members.iter().for_each(|member| self.place(&placing, &member.id, role, None));
            }
        } else if element.get("rsc").is_none()
            && let Some(pattern) = self.reader.attribute(element, "rsc-pattern")
        {
            self.place_matching(&placing, pattern, own_role);
        } else {
            self.members(element, "rsc", None)
                .iter()
                .for_each(|member| self.place(&placing, &member.id, own_role, None));
        }
    }

    fn places(&mut self, element: &'a Element) -> Vec<Place<'a>> {
        if element.child("rule").is_none() || element.get("node").is_some() {
            let node = self.reader.required(element, "node");
            let score = self.reader.required(element, "score").and_then(|_| self.reader.score_of(element));
            return node.zip(score).map(|(node, score)| Place::Node(node.value, score)).into_iter().collect();
        }
        self.reader.children(element, "rule").into_iter().filter_map(|rule| self.rule(rule)).collect()
    }

    fn rule(&mut self, reference: &'a Element) -> Option<Place<'a>> {
        let rule = self.reader.resolve(reference)?;
        let condition = Condition::read(self.reader, rule);
        let weight = match rule.get("score-attribute").filter(|_| rule.get("score").is_none()) {
            Some(attribute) => Weight::Attribute(attribute),
            None => {
                Weight::Score(self.reader.required(rule, "score").and_then(|_| self.reader.score_of(rule))?)
            }
        };
        Some(Place::Rule {
            id: rule.id(),
            condition,
            role: self.reader.choice(rule, "role").and_then(role),
            weight,
        })
    }

    /// A pattern is matched against the top-level resources. A leading `!` inverts it.
    fn place_matching(&mut self, placing: &Placing<'a>, setting: Setting<'a>, role: Option<Role>) {
        let inverted = setting.value.strip_prefix('!');
        let pattern = rules::pattern(self.reader, setting, inverted.unwrap_or(setting.value));
        let Some(pattern) = pattern else { return };
        let ids = self.configuration.resources.iter().map(|resource| resource.id());
        let ids = ids.take_while(|id| self.reader.has_room_for(id.len()));
        let matching: Vec<String> =
            ids.filter(|id| pattern.is_match(id) != inverted.is_some()).map(str::to_owned).collect();
        for id in matching {
            self.place(placing, &id, role, pattern.captures(&id).as_ref());
        }
    }

    fn place(
        &mut self,
        placing: &Placing<'a>,
        resource: &str,
        role: Option<Role>,
        submatches: Option<&Captures<'_>>,
    ) {
        let subject = Subject { has_node: true, submatches, ..Subject::default() };
        // An instance passes through these roles on its way to any other, so they do not restrict the constraint.
        let role_of_all = role.filter(|role| !matches!(role, Role::Started | Role::Unpromoted));
        for place in &placing.places {
            let (Place::Node(name, _) | Place::Rule { id: name, .. }) = place;
            if !self.has_room(placing.element, resource, name) {
                return;
            }
            let (score, role) = match place {
                Place::Node(node, score) => {
                    (LocationScore::Node { node: (*node).to_owned(), score: *score }, role_of_all)
                }
                Place::Rule { id, condition, role, weight } => {
                    let id = (*id).to_owned();
                    let rule = condition.bind(self.reader, &subject);
                    let score = match weight {
                        Weight::Score(score) => LocationScore::Rule { id, rule, score: *score },
                        Weight::Attribute(name) if self.reader.has_room_for(name.len()) => {
                            let attribute = subject.expand(self.reader, name);
                            let rule = match self.reader.dialect() {
                                Dialect::V3 => Rule::All(vec![rule, defined(&attribute)]),
                                _ => rule,
                            };
                            LocationScore::Attribute { id, rule, attribute }
                        }
                        Weight::Attribute(_) => return,
                    };
                    (score, role.or(role_of_all).filter(|role| *role != Role::Unpromoted))
                }
            };
            self.configuration.locations.push(Location {
                id: placing.element.id().to_owned(),
                resource: resource.to_owned(),
                role,
                score,
                discovery: placing.discovery,
            });
        }
    }
}

/// Pacemaker 2 bans a node that lacks a rule's `score-attribute`. Pacemaker 3 leaves that node alone.
fn defined(attribute: &str) -> Rule {
    Rule::Attribute(AttributeTest {
        attribute: attribute.to_owned(),
        comparison: Comparison::Defined,
        value: None,
        source: ValueSource::Literal,
        value_type: None,
    })
}
