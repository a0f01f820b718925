//! Which storage a primitive is bound to share a node with. A service that loses that tie may start on a node without
//! its data, at once or at the next failover, and write to a bare mount point.

use std::collections::BTreeSet;

use cluster_model::{Configuration, Primitive, Resource, Score};

const STORAGE_AGENTS: [&str; 2] = ["Filesystem", "drbd"];

/// The agents that use no storage, wherever they run.
const ADDRESS_AGENTS: [&str; 2] = ["IPaddr", "IPaddr2"];

/// The mandatory colocations between the primitives of a configuration, including those that groups imply.
pub struct Ties<'a> {
    configuration: &'a Configuration,
    /// Each primitive with one beside which it must run.
    pairs: Vec<(&'a str, &'a str)>,
}

fn has_colocated_members(resource: &Resource) -> bool {
    match resource {
        Resource::Primitive(_) => false,
        Resource::Group(group) => group.is_colocated,
        Resource::Clone(clone) => has_colocated_members(&clone.child),
    }
}

impl<'a> Ties<'a> {
    pub fn new(configuration: &'a Configuration) -> Self {
        let groups = configuration.resources.iter().filter(|resource| has_colocated_members(resource));
        let neighbours = groups.flat_map(|group| group.primitives().array_windows());
        let mut pairs = Vec::from_iter(neighbours.map(|[earlier, later]| (&*later.id, &*earlier.id)));
        for colocation in configuration.colocations.iter().filter(|it| it.score == Score::INFINITY) {
            for dependent in configuration.primitives_of(&colocation.dependent.resource) {
                let primaries = configuration.primitives_of(&colocation.primary.resource);
                pairs.extend(primaries.iter().map(|primary| (&*dependent.id, &*primary.id)));
            }
        }
        Self { configuration, pairs }
    }

    /// The storage that `id` reaches by repeated steps from one primitive of a pair to the other.
    fn storage(&self, id: &'a str, steps: &[(&'a str, &'a str)]) -> BTreeSet<&'a str> {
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

    /// The storage that shares a node with `id`, whichever of the two follows the other.
    fn storage_beside(&self, id: &'a str) -> BTreeSet<&'a str> {
        let both_ways = self.pairs.iter().flat_map(|&(one, other)| [(one, other), (other, one)]);
        self.storage(id, &Vec::from_iter(both_ways))
    }

    /// Storage that `primitive` follows here, and is not tied to in `new`. `None` if it gets other storage there.
    pub fn storage_lost_in(&self, new: &Self, primitive: &'a Primitive) -> Option<&'a str> {
        if primitive.is_fence_device() || ADDRESS_AGENTS.contains(&primitive.agent.name.as_str()) {
            return None;
        }
        let kept = new.storage_beside(&primitive.id);
        if !kept.is_subset(&self.storage_beside(&primitive.id)) {
            return None;
        }
        self.storage(&primitive.id, &self.pairs).difference(&kept).next().copied()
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

    #[test]
    fn a_service_keeps_its_storage_only_through_a_mandatory_colocation() {
        let with = |dependent: &str, primary: &str, score: &str| {
            format!(r#"<rsc_colocation id="c" rsc="{dependent}" with-rsc="{primary}" score="{score}"/>"#)
        };
        let old = configuration(r#"<group id="g">[fs Filesystem][ip IPaddr2][web anything]</group>"#, "");
        let apart = "[fs Filesystem][ip IPaddr2][web anything]";
        let scattered = r#"<group id="g"><meta_attributes id="m"><nvpair id="p" name="collocated" value="false"/>
            </meta_attributes>[fs Filesystem][ip IPaddr2][web anything]</group>"#;
        for (resources, constraints, lost) in [
            (apart, String::new(), Some("fs")),
            (apart, with("web", "fs", "100"), Some("fs")),
            (apart, with("web", "fs", "INFINITY"), None),
            (apart, with("fs", "web", "INFINITY"), None),
            (scattered, String::new(), Some("fs")),
            (r#"<group id="g">[fs anything][ip IPaddr2][web anything]</group>"#, String::new(), Some("fs")),
            (r#"<group id="g">[other Filesystem][ip IPaddr2][web anything]</group>"#, String::new(), None),
        ] {
            let new = configuration(resources, &constraints);
            let lost_by = |id| Ties::new(&old).storage_lost_in(&Ties::new(&new), old.primitive(id).unwrap());
            assert_eq!([lost_by("web"), lost_by("ip")], [lost, None], "{resources} {constraints}");
        }
    }
}
