//! Which storage a primitive is bound to share a node with, to start after, and to stop before. A service that loses a tie may
//! run without its data, at once or at the next failover, and write to a bare mount point.

use std::collections::BTreeSet;

use cluster_model::{
    Colocation, Configuration, ConstraintSide, Group, OrderKind, OrderedAction, Primitive, Resource, Role,
    Score,
};

const STORAGE_AGENTS: [&str; 2] = ["Filesystem", "drbd"];

/// The agents that use no storage, wherever they run.
const ADDRESS_AGENTS: [&str; 2] = ["IPaddr", "IPaddr2"];

/// A primitive, and one that it follows.
type Pair<'a> = (&'a str, &'a str);

/// The mandatory constraints between the primitives of a configuration, including those that groups imply.
pub struct Ties<'a> {
    configuration: &'a Configuration,
    colocations: Vec<Pair<'a>>,
    starts_after: Vec<Pair<'a>>,
    stops_before: Vec<Pair<'a>>,
}

fn group_in(resource: &Resource) -> Option<&Group> {
    match resource {
        Resource::Primitive(_) => None,
        Resource::Group(group) => Some(group),
        Resource::Clone(clone) => group_in(&clone.child),
    }
}

/// Each member with the one before it, in the groups that `applies` selects.
fn neighbours(configuration: &Configuration, applies: fn(&Group) -> bool) -> impl Iterator<Item = Pair<'_>> {
    let groups = configuration.resources.iter().filter_map(group_in).filter(move |group| applies(group));
    groups.flat_map(|group| group.members.array_windows()).map(|[earlier, later]| (&*later.id, &*earlier.id))
}

/// Each primitive of the resource `follower` with each of `leader`.
fn pairs<'a>(configuration: &'a Configuration, follower: &str, leader: &str) -> Vec<Pair<'a>> {
    let leaders = configuration.primitives_of(leader);
    let with_leaders = |own: &'a Primitive| leaders.iter().map(|leader| (&*own.id, &*leader.id));
    configuration.primitives_of(follower).iter().flat_map(with_leaders).collect()
}

fn is_promotable(configuration: &Configuration, id: &str) -> bool {
    configuration.clone_around(id).is_some_and(|clone| clone.is_promotable)
}

/// The actions with which the resource `id` begins and ceases to serve others.
fn serving_actions(configuration: &Configuration, id: &str) -> [OrderedAction; 2] {
    match is_promotable(configuration, id) {
        true => [OrderedAction::Promote, OrderedAction::Demote],
        false => [OrderedAction::Start, OrderedAction::Stop],
    }
}

/// Whether a colocation keeps its dependent on the node where the primary serves.
fn binds(configuration: &Configuration, colocation: &Colocation) -> bool {
    let Colocation { dependent, primary, score, node_attribute, .. } = colocation;
    let has_serving_role = |side: &ConstraintSide| match is_promotable(configuration, &side.resource) {
        true => side.role == Some(Role::Promoted),
        false => matches!(side.role, None | Some(Role::Started)),
    };
    // The scheduler does not apply a mandatory colocation to a group whose members are free to part.
    let is_scattered = |side: &ConstraintSide| {
        let mut groups = configuration.resources.iter().filter_map(group_in);
        groups.any(|group| group.id == side.resource && !group.is_colocated)
    };
    *score == Score::INFINITY
        && node_attribute.as_deref().is_none_or(|name| name == "#uname")
        && (has_serving_role(dependent) || matches!(dependent.role, None | Some(Role::Started)))
        && has_serving_role(primary)
        && !is_scattered(dependent)
        && !is_scattered(primary)
}

impl<'a> Ties<'a> {
    pub fn new(configuration: &'a Configuration) -> Self {
        let mut colocations = Vec::from_iter(neighbours(configuration, |group| group.is_colocated));
        for colocation in configuration.colocations.iter().filter(|it| binds(configuration, it)) {
            colocations.extend(pairs(
                configuration,
                &colocation.dependent.resource,
                &colocation.primary.resource,
            ));
        }
        let mut starts_after = Vec::from_iter(neighbours(configuration, |group| group.is_ordered));
        let mut stops_before = starts_after.clone();
        for order in configuration.orders.iter().filter(|order| order.kind == OrderKind::Mandatory) {
            let then = &order.then;
            for first in &order.first {
                let [serving, _] = serving_actions(configuration, &first.resource);
                let [_, ending] = serving_actions(configuration, &then.resource);
                let (stated, inverse, steps) =
                    if (first.action, then.action) == (serving, OrderedAction::Start) {
                        (
                            &mut starts_after,
                            &mut stops_before,
                            pairs(configuration, &then.resource, &first.resource),
                        )
                    } else if (first.action, then.action) == (OrderedAction::Stop, ending) {
                        (
                            &mut stops_before,
                            &mut starts_after,
                            pairs(configuration, &first.resource, &then.resource),
                        )
                    } else {
                        continue;
                    };
                if order.is_symmetrical {
                    inverse.extend(&steps);
                }
                stated.extend(steps);
            }
        }
        Self { configuration, colocations, starts_after, stops_before }
    }

    /// The storage that `id` reaches by repeated steps from one primitive of a pair to the other.
    fn storage(&self, id: &'a str, steps: &[Pair<'a>]) -> BTreeSet<&'a str> {
        let mut reached = BTreeSet::from([id]);
        let mut unvisited = vec![id];
        while let Some(next) = unvisited.pop() {
            let targets = steps.iter().filter(|(from, _)| *from == next).map(|(_, to)| *to);
            unvisited.extend(targets.filter(|target| reached.insert(target)));
        }
        let is_storage = |own: &Primitive| STORAGE_AGENTS.contains(&own.agent.name.as_str());
        reached.retain(|other| *other != id && self.configuration.primitive(other).is_some_and(is_storage));
        reached
    }

    /// The storage that a primitive must run beside, and may use.
    pub fn storage_of(&self, primitive: &'a Primitive) -> BTreeSet<&'a str> {
        if primitive.is_fence_device() || ADDRESS_AGENTS.contains(&primitive.agent.name.as_str()) {
            return BTreeSet::new();
        }
        self.storage(&primitive.id, &self.colocations)
    }

    /// The storage that shares a node with `id`, whichever of the two follows the other.
    fn storage_beside(&self, id: &'a str) -> BTreeSet<&'a str> {
        let both_ways = self.colocations.iter().flat_map(|&(one, other)| [(one, other), (other, one)]);
        self.storage(id, &Vec::from_iter(both_ways))
    }

    /// Storage that `primitive` follows here, and that it may run away from, start before or stop after in `new`. `None` if it gets
    /// other storage there.
    pub fn storage_lost_in(&self, new: &Self, primitive: &'a Primitive) -> Option<&'a str> {
        let kept = new.storage_beside(&primitive.id);
        if !kept.is_subset(&self.storage_beside(&primitive.id)) {
            return None;
        }
        let unordered = |old_steps: &[Pair<'a>], new_steps: &[Pair<'a>]| {
            &self.storage(&primitive.id, old_steps) - &new.storage(&primitive.id, new_steps)
        };
        let mut lost = unordered(&self.starts_after, &new.starts_after);
        lost.extend(unordered(&self.stops_before, &new.stops_before));
        self.storage_of(primitive)
            .into_iter()
            .find(|storage| !kept.contains(storage) || lost.contains(storage))
    }
}

#[cfg(test)]
mod tests {
    use cluster_cib::Element;

    use super::*;

    /// `resources` and `constraints` are XML, in which `[ID AGENT]` stands for a primitive.
    fn configuration(resources: &str, constraints: &str) -> Configuration {
        let primitive = r#"<primitive id="$1" class="ocf" provider="lockstep" type="$2"/>"#;
        let resources = regex::Regex::new(r"\[(\w+) (\w+)\]").unwrap().replace_all(resources, primitive);
        let cib = format!(
            r#"<cib validate-with="pacemaker-3.9"><configuration><resources>{resources}</resources>
               <constraints>{constraints}</constraints></configuration></cib>"#
        );
        cluster_cib::read(&Element::parse(&cib).unwrap(), &jiff::ZonedDateTime::now()).configuration
    }

    const MIRROR: &str = r#"<master id="disks">[disk drbd]</master>"#;

    const ON_MIRROR: &str = r#"<rsc_colocation id="on" rsc="g" with-rsc="disks" with-rsc-role="Promoted" score="INFINITY"/>
        <rsc_order id="up" first="disks" first-action="promote" then="g" then-action="start"/>"#;

    const AFTER: &str = r#"<rsc_order id="o" first="fs" then="web"/>"#;

    /// The storage that `web` loses if `resources` and `constraints` replace its group on the mirror.
    fn lost(resources: &str, constraints: &str) -> Option<String> {
        let on_mirror = |resources: &str, constraints: &str| {
            configuration(&format!("{MIRROR}{resources}"), &format!("{ON_MIRROR}{constraints}"))
        };
        let old = on_mirror(r#"<group id="g">[fs Filesystem][ip IPaddr2][web anything]</group>"#, "");
        let new = on_mirror(resources, constraints);
        let lost_by = |id| Ties::new(&old).storage_lost_in(&Ties::new(&new), old.primitive(id).unwrap());
        assert_eq!(lost_by("ip"), None);
        lost_by("web").map(str::to_owned)
    }

    #[test]
    fn a_service_outside_the_group_needs_a_binding_colocation_and_an_order() {
        let apart = r#"<group id="g">[fs Filesystem][ip IPaddr2]</group>[web anything]"#;
        for (attributes, binds) in [
            (r#"rsc="web" with-rsc="fs" score="INFINITY""#, true),
            (r#"rsc="fs" with-rsc="web" score="INFINITY""#, true),
            (r#"rsc="web" with-rsc="disks" with-rsc-role="Promoted" score="INFINITY""#, true),
            (r#"rsc="web" with-rsc="disks" score="INFINITY""#, false),
            (r#"rsc="web" with-rsc="fs" score="100""#, false),
            (r#"rsc="web" with-rsc="fs" with-rsc-role="Promoted" score="INFINITY""#, false),
            (r#"rsc="web" rsc-role="Promoted" with-rsc="fs" score="INFINITY""#, false),
            (r#"rsc="web" with-rsc="fs" node-attribute="rack" score="INFINITY""#, false),
        ] {
            let colocation = format!(r#"<rsc_colocation id="c" {attributes}/>"#);
            assert_eq!(lost(apart, &format!("{colocation}{AFTER}")).is_none(), binds, "{attributes}");
            assert!(lost(apart, &colocation).is_some(), "{attributes}");
        }
    }

    #[test]
    fn an_order_must_hold_for_the_stop_too() {
        let apart = r#"<group id="g">[fs Filesystem][ip IPaddr2]</group>[web anything]"#;
        let start = r#"<rsc_colocation id="c" rsc="web" with-rsc="fs" score="INFINITY"/>
            <rsc_order id="o" first="fs" then="web" symmetrical="false"/>"#;
        let stop = r#"<rsc_order id="p" first="web" first-action="stop" then="fs" then-action="stop" symmetrical="false"/>"#;
        assert!(lost(apart, start).is_some());
        assert_eq!(lost(apart, &format!("{start}{stop}")), None);
    }

    #[test]
    fn a_group_keeps_its_storage_first_and_beside_the_service() {
        let members = "[fs Filesystem][ip IPaddr2][web anything]";
        let without = |name: &str| {
            format!(
                r#"<meta_attributes id="m"><nvpair id="p" name="{name}" value="false"/></meta_attributes>{members}"#
            )
        };
        for (content, is_safe) in [
            ("[ip IPaddr2][fs Filesystem][web anything]".to_owned(), true),
            ("[other Filesystem][ip IPaddr2][web anything]".to_owned(), true),
            ("[web anything][fs Filesystem][ip IPaddr2]".to_owned(), false),
            ("[fs anything][ip IPaddr2][web anything]".to_owned(), false),
            (without("collocated"), false),
            (without("ordered"), false),
        ] {
            assert_eq!(
                lost(&format!(r#"<group id="g">{content}</group>"#), "").is_none(),
                is_safe,
                "{content}"
            );
        }
    }
}
