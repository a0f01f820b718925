//! Which colocations count for each resource: its own, and those of the group and the clone around it.

use std::cmp::Reverse;

use cluster_model::{ConstraintSide, Role, Score};

use super::Assigner;
use crate::cluster::{Colocation, Kind, Resource, ResourceId};

impl<'a> Assigner<'_, 'a> {
    /// Tells each resource its colocations, the most important first.
    pub(super) fn link_colocations(&mut self) {
        let role = |side: &ConstraintSide| side.role.filter(|&role| role != Role::Started);
        for own in self.configuration.colocations.iter().filter(|own| own.score != Score::ZERO) {
            if let Some((dependent, primary)) =
                self.find(&own.dependent.resource).zip(self.find(&own.primary.resource))
            {
                self.colocations.push(Colocation {
                    id: Some(&own.id),
                    dependent,
                    primary,
                    dependent_role: role(&own.dependent),
                    primary_role: role(&own.primary),
                    score: own.score,
                    attribute: own
                        .node_attribute
                        .as_deref()
                        .filter(|&name| name != "#uname" && name != "#id"),
                    has_influence: own.has_influence,
                });
            }
        }
        for resource in self.resource_ids() {
            self.add_implied_colocations(resource);
        }
        let mut as_dependent = vec![Vec::new(); self.resources.len()];
        let mut as_primary = as_dependent.clone();
        for (link, colocation) in self.colocations.iter().enumerate() {
            as_dependent[colocation.dependent.0].push(link);
            as_primary[colocation.primary.0].push(link);
        }
        for resource in self.resource_ids() {
            let mut primaries = self.inherited(resource, &as_dependent, <[_]>::first);
            primaries.extend(self.past_unmanaged_member(resource, &as_dependent));
            self[resource].preferences.primaries = self.by_importance(primaries, |own| own.primary);
            let dependents = self.inherited(resource, &as_primary, <[_]>::last);
            self[resource].preferences.dependents = self.by_importance(dependents, |own| own.dependent);
        }
    }

    /// Of the colocations in `named`, those that count for the resource. A group's count for the member that
    /// `speaker` picks, because the colocations between the members pass them on to the others.
    fn inherited(
        &self,
        resource: ResourceId,
        named: &[Vec<usize>],
        speaker: fn(&[ResourceId]) -> Option<&ResourceId>,
    ) -> Vec<usize> {
        let mut links = named[resource.0].clone();
        let group =
            [Some(resource), self[resource].parent].into_iter().flatten().find(|&own| self[own].is_group());
        if let Some(group) = group.filter(|&group| group != resource) {
            if speaker(&self[group].children) != Some(&resource) {
                return links;
            }
            links.extend(&named[group.0]);
        }
        let root = self[resource].root;
        if root != resource && self[root].is_clone() {
            links.extend(&named[root.0]);
        }
        if let Some(group) =
            group.filter(|&own| matches!(self[own].kind, Kind::Group(own) if own.is_colocated))
        {
            let others = self[group].children.iter().filter(|&&member| member != resource);
            let of_others = others.flat_map(|member| &named[member.0]);
            links.extend(of_others.filter(|&&link| self.colocations[link].id.is_some()));
        }
        links
    }

    /// An unmanaged member stays where it is, so the later ones follow the group's mandatory primaries themselves.
    fn past_unmanaged_member(&self, member: ResourceId, as_dependent: &[Vec<usize>]) -> Vec<usize> {
        let is_detached = |&group: &ResourceId| {
            let mut earlier = self[group].children.iter().take_while(|&&own| own != member);
            self[group].is_group()
                && !as_dependent[group.0].is_empty()
                && earlier.any(|&own| !self[own].state.is_managed)
        };
        let links =
            self[member].parent.filter(is_detached).into_iter().flat_map(|group| &as_dependent[group.0]);
        links.copied().filter(|&link| self.colocations[link].score == Score::INFINITY).collect()
    }

    /// Of two colocations with the same resource, the later one comes first.
    fn by_importance(&self, mut links: Vec<usize>, other: fn(&Colocation<'a>) -> ResourceId) -> Vec<usize> {
        links.reverse();
        links.sort_by_key(|&link| importance(&self[other(&self.colocations[link])]));
        links
    }

    fn add_implied_colocations(&mut self, resource: ResourceId) {
        let implied = |dependent: ResourceId, primary: ResourceId, has_influence: bool| Colocation {
            id: None,
            dependent,
            primary,
            dependent_role: None,
            primary_role: None,
            score: Score::INFINITY,
            attribute: None,
            has_influence,
        };
        if let Some(container) = self[resource].container
            && self[resource].state.is_managed
        {
            self.colocations.push(implied(resource, container, true));
        }
        if matches!(self[resource].kind, Kind::Group(group) if group.is_colocated) {
            for pair in self[resource].children.clone().windows(2) {
                let critical = self[pair[1]].options.meta.get("critical");
                let is_critical = !critical.is_some_and(|value| is_false(value));
                self.colocations.push(implied(pair[1], pair[0], is_critical));
            }
        }
    }
}

/// Higher priorities come first, then promotable clones, clones, groups and primitives.
fn importance<'r>(resource: &'r Resource<'_>) -> (Reverse<(Score, bool, bool, bool)>, &'r str) {
    (
        Reverse((
            resource.preferences.priority,
            resource.is_promotable(),
            resource.is_clone(),
            resource.is_group(),
        )),
        &resource.id,
    )
}

fn is_false(value: &str) -> bool {
    ["false", "off", "no", "n", "0"].iter().any(|word| value.eq_ignore_ascii_case(word))
}
