//! How a dependent follows a primary that has been assigned.

use cluster_model::{CloneSet, Role, Score};

use super::Assigner;
use crate::cluster::{Cause, Cluster, Kind, NodeId, Note, ResourceId, Stage};

impl<'a> Assigner<'_, 'a> {
    /// Applies a colocation to a primitive or a clone's instance. `primary` is the colocation's, or a part of it.
    pub(super) fn follow(&mut self, dependent: ResourceId, primary: ResourceId, link: usize) {
        let is_mandatory = self.colocations[link].score == Score::INFINITY;
        if let Kind::Group(group) = self[dependent].kind {
            let count: usize = if group.is_colocated { 1 } else { usize::MAX };
            for member in self[dependent].children.clone().into_iter().take(count) {
                self.follow(member, primary, link);
            }
            return;
        }
        if !self.is_placed(primary) {
            return;
        }
        match self[primary].kind {
            Kind::Primitive(_) | Kind::Removed(_) => self.follow_primitive(dependent, primary, link),
            Kind::Clone(set) => self.follow_clone(dependent, primary, set, link),
            // A mandatory colocation needs the whole group to run.
            Kind::Group(group) if group.is_colocated => {
                let members: &[ResourceId] = &self[primary].children;
                if let Some(&member) = if is_mandatory { members.last() } else { members.first() } {
                    self.follow(dependent, member, link);
                }
            }
            Kind::Group(_) if is_mandatory => {
                let warning = format!(
                    "nothing can be colocated with {}, whose members are not colocated",
                    self[primary].name
                );
                self.warn(warning);
            }
            Kind::Group(_) => {
                for member in self[primary].children.clone() {
                    self.follow(dependent, member, link);
                }
            }
        }
    }

    pub(super) fn is_placed(&self, resource: ResourceId) -> bool {
        self[resource].assignment.stage == Stage::Assigned
    }

    /// Whether the roles that the colocation names let it affect the dependent's node.
    pub(super) fn roles_apply(&self, dependent: ResourceId, primary: ResourceId, link: usize) -> bool {
        let colocation = &self.colocations[link];
        [(colocation.dependent_role, dependent), (colocation.primary_role, primary)]
            .into_iter()
            .all(|(role, resource)| role.is_none() || role == self[resource].assignment.next_role)
    }

    fn follow_primitive(&mut self, dependent: ResourceId, primary: ResourceId, link: usize) {
        let colocation = self.colocations[link];
        if self.is_placed(dependent) {
            if self.root(dependent).is_promotable() && colocation.dependent_role >= Some(Role::Unpromoted) {
                self.follow_in_role(dependent, primary, link);
            }
            return;
        }
        let target = self[primary].assignment.node;
        if !self.roles_apply(dependent, primary, link) || target.is_none() && colocation.score < Score::ZERO {
            return;
        }
        let mut scores = self[dependent].assignment.scores.clone();
        for (node, _) in self[dependent].assignment.scores.iter() {
            let is_together = target.is_some_and(|target| self.are_alike(colocation.attribute, node, target));
            if is_together && colocation.score < Score::INFINITY {
                scores.add(node, colocation.score);
            } else if !is_together && (target.is_none() || colocation.score == Score::INFINITY) {
                scores.add(node, -colocation.score);
            }
        }
        if colocation.score.is_infinite() || self.has_usable_node(&scores) {
            self.replace_scores(dependent, scores, Cause::Primary(link));
        }
    }

    /// Changes an assigned instance's preference for promotion.
    fn follow_in_role(&mut self, instance: ResourceId, primary: ResourceId, link: usize) {
        let colocation = self.colocations[link];
        let Some(own) = self[instance].assignment.node else { return };
        let is_for_promoted = colocation.dependent_role == Some(Role::Promoted);
        if colocation.primary_role.is_some() && colocation.primary_role != self[primary].assignment.next_role
        {
            return;
        }
        if !self[primary]
            .assignment
            .node
            .is_some_and(|other| self.are_alike(colocation.attribute, own, other))
        {
            if is_for_promoted && colocation.score == Score::INFINITY {
                self.add_priority(instance, Score::MINUS_INFINITY, Cause::Primary(link));
            }
        } else {
            let score = if is_for_promoted { colocation.score } else { -colocation.score };
            self.add_priority(instance, score, Cause::Primary(link));
        }
    }

    /// What a member of a cloned group gains or loses, its instance does too.
    pub(super) fn add_priority(&mut self, instance: ResourceId, score: Score, cause: Cause<'a>) {
        if let Some(group) = self[instance].parent.filter(|&parent| self[parent].is_group()) {
            self[group].preferences.priority += score;
        }
        self[instance].preferences.priority += score;
        if let Some(node) = self.location(instance) {
            self.note(instance, Note { node, score, is_for_promotion: true, cause });
        }
    }

    fn follow_clone(&mut self, dependent: ResourceId, clone: ResourceId, set: &CloneSet, link: usize) {
        let colocation = self.colocations[link];
        let is_mandatory = colocation.score == Score::INFINITY;
        if let Some(role) = colocation.primary_role
            && set.is_promotable
        {
            if !self.is_placed(dependent) {
                return self.follow_instances_in_role(dependent, clone, role, link);
            }
            if colocation.dependent_role == Some(Role::Promoted) {
                if self.partner(dependent, clone, Some(role)).is_some() {
                    self.add_priority(dependent, colocation.score, Cause::Primary(link));
                } else if is_mandatory {
                    self.add_priority(dependent, Score::MINUS_INFINITY, Cause::Primary(link));
                }
                return;
            }
        }
        let own_set = self[colocation.dependent].clone_set();
        if own_set.is_some_and(|own| own.is_interleaved && own.node_max == set.node_max) {
            match self.partner(dependent, clone, None) {
                Some(partner) => self.follow(dependent, partner, link),
                None if is_mandatory => {
                    self.ban_everywhere(dependent, Cause::Primary(link));
                    self.settle(dependent, None);
                }
                None => {}
            }
        } else if is_mandatory {
            let instances =
                self[clone].children.iter().filter(|&&own| !self.any_in(own, |part| part.state.is_blocked));
            let nodes: Vec<NodeId> = instances.filter_map(|&instance| self.location(instance)).collect();
            self.confine(dependent, &nodes, link);
        } else {
            for instance in self[clone].children.clone() {
                self.follow(dependent, instance, link);
            }
        }
    }

    fn follow_instances_in_role(
        &mut self,
        dependent: ResourceId,
        clone: ResourceId,
        role: Role,
        link: usize,
    ) {
        let colocation = self.colocations[link];
        let instances =
            self[clone].children.iter().filter(|&&instance| self.next_role(instance) == Some(role));
        let hosts: Vec<(ResourceId, NodeId)> =
            instances.filter_map(|&instance| Some((instance, self.location(instance)?))).collect();
        let mut scores = self[dependent].assignment.scores.clone();
        if colocation.score < Score::INFINITY {
            for (node, _) in self[dependent].assignment.scores.iter() {
                for _ in hosts.iter().filter(|&&(_, host)| self.are_alike(colocation.attribute, node, host)) {
                    scores.add(node, colocation.score);
                }
            }
            self.replace_scores(dependent, scores, Cause::Primary(link));
        } else if colocation.dependent_role != Some(Role::Promoted) || role != Role::Promoted {
            // Between two promoted roles, the dependent's instances must be free to start unpromoted.
            for &(instance, host) in
                hosts.iter().filter(|&&(_, host)| self[dependent].assignment.scores.get(host).is_some())
            {
                let first = self[instance].children.first().copied().unwrap_or(instance);
                scores.add(host, self[first].assignment.scores.get(host).unwrap_or_default());
            }
            self.replace_scores(dependent, scores, Cause::Primary(link));
            let nodes: Vec<NodeId> = hosts.iter().map(|&(_, host)| host).collect();
            self.confine(dependent, &nodes, link);
        }
    }

    /// Bans the dependent from all other nodes.
    fn confine(&mut self, dependent: ResourceId, nodes: &[NodeId], link: usize) {
        for node in self.node_ids() {
            if self[dependent].assignment.scores.get(node).is_some() && !nodes.contains(&node) {
                self.add_own_score(dependent, node, Score::MINUS_INFINITY, Cause::Primary(link));
            }
        }
    }
}

impl Cluster<'_> {
    /// Whether two nodes count as the same place for a colocation with this `node-attribute`.
    pub fn are_alike(&self, attribute: Option<&str>, one: NodeId, other: NodeId) -> bool {
        one == other
            || attribute.is_some_and(|name| match (self[one].attribute(name), self[other].attribute(name)) {
                (Some(one), Some(other)) => one.eq_ignore_ascii_case(other),
                (one, other) => one == other,
            })
    }

    /// The instance of `clone` on the resource's node or, if it has none, on the best node that has an instance.
    pub fn partner(&self, resource: ResourceId, clone: ResourceId, role: Option<Role>) -> Option<ResourceId> {
        let candidates = self[clone].children.iter().copied().filter(|&instance| {
            (role.is_none() || self.next_role(instance) == role)
                && !self.any_in(instance, |own| own.state.is_blocked)
        });
        let mut hosted = candidates.filter_map(|instance| Some((instance, self.location(instance)?)));
        let scores = &self[resource].assignment.scores;
        let found = match self.location(resource) {
            Some(node) => hosted.find(|&(_, host)| host == node),
            None => hosted
                .filter(|&(_, host)| scores.get(host).is_some())
                .min_by(|&(_, one), &(_, other)| self.compare_nodes(scores, one, other, None)),
        };
        found.map(|(instance, _)| instance)
    }
}
