//! The scores that a resource has regardless of other resources.

use cluster_model::{
    Discovery, HealthStrategy, Location, LocationScore, Role, Rule, Score, ValueSource, evaluate,
};

use super::Assigner;
use crate::cluster::{Cause, Cluster, Demand, Kind, NodeId, ResourceId};

impl<'a> Assigner<'_, 'a> {
    pub(super) fn score_nodes(&mut self) {
        for location in self.configuration.locations.iter().rev() {
            self.apply_location(location);
        }
        self.apply_shutdown_locks();
        self.apply_health();
        let primitives = self.all_primitives();
        for &primitive in &primitives {
            self.apply_stickiness(primitive);
        }
        for node in self.node_ids() {
            if !self[node].failures.is_empty() {
                for &primitive in &primitives {
                    self.apply_threshold(primitive, node);
                }
            }
        }
        for resource in self.resource_ids() {
            self.apply_exclusive_discovery(resource);
        }
    }

    fn apply_location(&mut self, location: &'a Location) {
        let Some(resource) = self.find(&location.resource).filter(|_| location.role != Some(Role::Stopped))
        else {
            return;
        };
        let scores = self.evaluate_location(resource, &location.score);
        if location.role == Some(Role::Promoted) {
            let entries = scores.iter().map(|&(node, score)| (resource, node, score, &*location.id));
            return self.promotion_locations.extend(entries);
        }
        for &(node, score) in &scores {
            self.prefer(resource, node, score, Cause::Location(&location.id));
        }
        let nodes = || scores.iter().map(|&(node, _)| node);
        for member in self.family(resource) {
            match location.discovery {
                Discovery::Always => {}
                Discovery::Never => self[member].preferences.undiscovered_on.extend(nodes()),
                Discovery::Exclusive => {
                    self[member].preferences.exclusive_to.get_or_insert_default().extend(nodes())
                }
            }
        }
    }

    fn evaluate_location(&self, resource: ResourceId, score: &LocationScore) -> Vec<(NodeId, Score)> {
        let matching = |rule: &Rule| -> Vec<NodeId> {
            self.node_ids().filter(|&node| self.matches(rule, resource, node)).collect()
        };
        match score {
            LocationScore::Node { node, score } => {
                self.find_node(node).map(|node| (node, *score)).into_iter().collect()
            }
            LocationScore::Rule { rule, score, .. } => {
                matching(rule).into_iter().map(|node| (node, *score)).collect()
            }
            LocationScore::Attribute { rule, attribute, .. } => {
                let score = |node: NodeId| match self[node].attribute(attribute) {
                    Some(value) => self.parse_score(value),
                    None => Score::MINUS_INFINITY,
                };
                matching(rule).into_iter().map(|node| (node, score(node))).collect()
            }
        }
    }

    fn matches(&self, rule: &Rule, resource: ResourceId, node: NodeId) -> bool {
        let own = &self[resource];
        rule.matches(&self[node].attributes, &|source, name| match source {
            ValueSource::Meta => own.options.meta.get(name).cloned(),
            _ => evaluate(&own.primitive()?.parameters, &self[node].attributes).remove(name),
        })
    }

    /// A node attribute as a score. As in Pacemaker, text after a number is ignored.
    pub(super) fn parse_score(&self, value: &str) -> Score {
        let color = ["green", "yellow", "red"].iter().position(|own| value.eq_ignore_ascii_case(own));
        let number = || value.trim().split(|c: char| !c.is_ascii_digit() && !matches!(c, '+' | '-')).next();
        let by_color = color.map(|color| self.configuration.options.health_colors[color]);
        by_color.or_else(|| Score::parse(value)).or_else(|| Score::parse(number()?)).unwrap_or_default()
    }

    /// In a colocated group only the first member gets the score. Otherwise it would count once for each member.
    fn prefer(&mut self, resource: ResourceId, node: NodeId, score: Score, cause: Cause<'a>) {
        self.add_own_score(resource, node, score, cause);
        let is_colocated = matches!(self[resource].kind, Kind::Group(group) if group.is_colocated);
        for index in 0..self[resource].children.len() {
            let share = if is_colocated && index > 0 { Score::ZERO } else { score };
            self.prefer(self[resource].children[index], node, share, cause);
        }
    }

    fn apply_health(&mut self) {
        if self.configuration.options.health_strategy == HealthStrategy::None {
            return;
        }
        for node in self.node_ids() {
            let indicators = self[node].attributes.iter().filter(|(name, _)| name.starts_with("#health"));
            let base = self.configuration.options.health_base;
            let health = indicators.fold(base, |sum, (_, value)| sum + self.parse_score(value));
            for root in self.roots.clone() {
                if health > Score::ZERO || health < Score::ZERO && !self[root].options.allows_unhealthy_nodes
                {
                    self.prefer(root, node, health, Cause::Health);
                }
            }
        }
    }

    fn apply_stickiness(&mut self, primitive: ResourceId) {
        let own = &self[primitive];
        let stickiness = own.options.stickiness.unwrap_or(Score::new(own.instance.is_some().into()));
        if let [node] = own.state.running_on[..]
            && own.state.is_managed
            && stickiness > Score::ZERO
            && own.assignment.scores.get(node).is_some()
        {
            self.add_score(primitive, node, stickiness, Cause::Stickiness);
        }
    }

    fn apply_threshold(&mut self, primitive: ResourceId, node: NodeId) {
        let own = &self[primitive];
        let threshold = own.options.migration_threshold;
        if threshold <= Score::ZERO
            || own.state.is_failure_ignored
            || own.state.demands.contains(&Demand::ClearFailures(node))
        {
            return;
        }
        let contents = own.contents.iter().map(|&content| self.fail_count(content, node));
        let count = contents.fold(self.fail_count(primitive, node), |sum, count| sum + count);
        let scope = self.with_equals(primitive);
        if count >= threshold && self[scope].assignment.scores.get(node) != Some(Score::MINUS_INFINITY) {
            self.ban(scope, node, Cause::Threshold(primitive, count));
        }
    }

    fn apply_exclusive_discovery(&mut self, resource: ResourceId) {
        for node in self.node_ids() {
            if self[resource].assignment.scores.get(node).is_some()
                && self.is_outside_exclusive_nodes(resource, node)
            {
                self.add_own_score(resource, node, Score::MINUS_INFINITY, Cause::ExclusiveDiscovery);
            }
        }
    }
}

impl Cluster<'_> {
    pub fn is_outside_exclusive_nodes(&self, resource: ResourceId, node: NodeId) -> bool {
        self[resource].preferences.exclusive_to.as_ref().is_some_and(|nodes| !nodes.contains(&node))
    }
}
