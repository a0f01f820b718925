//! Generates constraints and rules.
//!
//! Dependencies between top-level resources follow their order of creation, so that they form no cycle.

use cluster_cib::Element;

use super::cluster::{Cluster, Resource};

const LOCATION_SCORES: &[&str] =
    &["INFINITY", "-INFINITY", "-INFINITY", "0", "50", "100", "200", "-50", "5000"];
const COLOCATION_SCORES: &[(usize, &str)] =
    &[(12, "INFINITY"), (3, "-INFINITY"), (2, "100"), (1, "2000"), (1, "-100"), (1, "-5000")];

impl Cluster {
    pub fn add_constraint(&mut self) {
        let chosen = self.some_resources();
        let constraints = match (&chosen[..], self.random.between(0, 19)) {
            ([], _) => Vec::new(),
            ([_], _) | (_, 0..=5) => vec![self.location()],
            ([first, then, ..], 6..=8) => vec![self.colocation(then, first)],
            ([first, then, ..], 9..=11) => vec![self.order(first, then)],
            ([first, then, ..], 12..=16) => vec![self.colocation(then, first), self.order(first, then)],
            (_, 17) => vec![self.colocation_of_sets(&chosen)],
            (_, 18) => vec![self.order_of_sets(&chosen)],
            (_, _) => vec![self.colocation_of_sets(&chosen), self.order_of_sets(&chosen)],
        };
        self.section("constraints").children.extend(constraints);
    }

    /// In an opt-in cluster, a resource without such constraints runs nowhere.
    pub fn opt_in(&mut self) {
        for resource in [self.resources.clone(), self.devices.clone()].concat() {
            for node in self.nodes.clone() {
                if self.random.chance(75) {
                    let score = self.random.pick(&["0", "0", "100", "200"]);
                    self.add_location(&resource.id, &node.name, score);
                }
            }
        }
    }

    pub fn add_location(&mut self, resource: &str, node: &str, score: &str) {
        let location = self.element("rsc_location").with("rsc", resource).with("node", node);
        self.section("constraints").children.push(location.with("score", score));
    }

    /// Two to four top-level resources, if there are so many, in their order of creation.
    pub fn some_resources(&mut self) -> Vec<Resource> {
        let mut chosen = self.resources.clone();
        let count = self.random.between(2, 4);
        while chosen.len() > count {
            chosen.remove(self.random.between(0, chosen.len() - 1));
        }
        chosen
    }

    /// The resource itself or, now and then, a member of its group.
    fn reference(&mut self, resource: &Resource) -> String {
        match resource.clone.is_none() && self.random.chance(20) {
            true => self.random.pick(&resource.primitives).id,
            false => resource.id.clone(),
        }
    }

    pub fn role(&mut self, resource: &Resource) -> Option<&'static str> {
        let role = self.random.pick(&["Promoted", "Promoted", "Promoted", "Master", "Unpromoted", "Started"]);
        (resource.is_promotable() && self.random.chance(75)).then_some(role)
    }

    fn location(&mut self) -> Element {
        let resource = self.random.pick(&self.resources);
        let mut location = self.element("rsc_location");
        let mut role: Option<&str> = None;
        match self.random.between(0, 19) {
            0 => location.set("rsc-pattern", self.random.pick(&["^rsc", "^group", "!^fence", "[02468]$"])),
            1 => {
                let members = self.some_resources();
                location.children.push(self.set(&members));
            }
            2 => location.set("rsc", self.tag()),
            _ => {
                location.set("rsc", self.reference(&resource));
                role = self.role(&resource);
            }
        }
        if self.random.chance(5) {
            location.set("resource-discovery", self.random.pick(&["never", "exclusive"]));
        }
        let score = self.random.pick(LOCATION_SCORES);
        if self.random.chance(65) {
            role.inspect(|role| location.set("role", *role));
            return location.with("node", self.any_node().name).with("score", score);
        }
        let mut rule = self.rule();
        match self.random.chance(20) {
            true => rule.set("score-attribute", self.random.pick(&["rank", "pingd"])),
            false => rule.set("score", score),
        }
        role.inspect(|role| rule.set("role", *role));
        if self.random.chance(85) {
            rule.children.truncate(self.random.between(0, 1));
            rule.children.push(self.expression());
        }
        if self.random.chance(25) {
            rule.children.push(self.expression());
            rule.set("boolean-op", self.random.pick(&["and", "or"]));
        }
        location.children.push(rule);
        location
    }

    fn tag(&mut self) -> String {
        let mut tag = Element::new("tag").with("id", self.new_id("tag"));
        let members = self.some_resources();
        tag.children.extend(members.iter().map(|member| Element::new("obj_ref").with("id", &member.id)));
        let id = tag.id().to_owned();
        self.section("tags").children.push(tag);
        id
    }

    /// A rule on the date, without a score.
    pub fn rule(&mut self) -> Element {
        let mut date = self.element("date_expression");
        let day = self.random.pick(&["2024-01-01", "2024-03-06 11:00:00Z", "2024-06-01"]);
        match self.random.between(0, 4) {
            0 => date = date.with("operation", "gt").with("start", day),
            1 => date = date.with("operation", "lt").with("end", day),
            2 => {
                date = date.with("operation", "in_range").with("start", day);
                date.children.push(self.element("duration").with("months", self.random.pick(&["1", "3"])));
            }
            _ => {
                let (name, range) = self.random.pick(&[
                    ("hours", "9-16"),
                    ("hours", "0-6"),
                    ("weekdays", "1-5"),
                    ("weekdays", "6-7"),
                ]);
                date.set("operation", "date_spec");
                date.children.push(self.element("date_spec").with(name, range));
            }
        }
        Element { children: vec![date], ..self.element("rule") }
    }

    fn expression(&mut self) -> Element {
        let node = self.any_node().name;
        let (attribute, operation, value) = self.random.pick(&[
            ("#uname", "eq", Some(node.as_str())),
            ("#uname", "ne", Some(node.as_str())),
            ("site", "eq", Some("east")),
            ("site", "ne", Some("west")),
            ("rank", "gt", Some("10")),
            ("rank", "lte", Some("20")),
            ("pingd", "lt", Some("1")),
            ("pingd", "defined", None),
            ("pingd", "not_defined", None),
        ]);
        let mut expression =
            self.element("expression").with("attribute", attribute).with("operation", operation);
        value.inspect(|value| expression.set("value", *value));
        if attribute == "rank" && self.random.chance(40) {
            expression.set("type", self.random.pick(&["integer", "number", "string", "version"]));
        }
        expression
    }

    fn colocation(&mut self, dependent: &Resource, primary: &Resource) -> Element {
        let mut colocation =
            self.element("rsc_colocation").with("score", self.random.weighted(COLOCATION_SCORES));
        for (resource, name, role_name) in
            [(dependent, "rsc", "rsc-role"), (primary, "with-rsc", "with-rsc-role")]
        {
            colocation.set(name, self.reference(resource));
            self.role(resource).inspect(|role| colocation.set(role_name, *role));
        }
        for (name, value) in
            self.random.settings(&[("node-attribute", 7, &["site"]), ("influence", 5, &["false"])])
        {
            colocation.set(name, value);
        }
        colocation
    }

    pub fn order(&mut self, first: &Resource, then: &Resource) -> Element {
        let mut order = self.element("rsc_order");
        let is_stop = self.random.chance(6);
        // Stops run in the reverse order of starts.
        let (first, then) = if is_stop { (then, first) } else { (first, then) };
        for (resource, name, action_name) in [(first, "first", "first-action"), (then, "then", "then-action")]
        {
            order.set(name, self.reference(resource));
            let is_of_role = resource.is_promotable() && self.random.chance(70);
            let actions = if is_stop { ["stop", "demote"] } else { ["start", "promote"] };
            order.set(action_name, actions[usize::from(is_of_role)]);
        }
        if first.clone.is_some() && self.random.chance(8) {
            order.set("require-all", "false");
        }
        self.with_kind(order)
    }

    fn with_kind(&mut self, mut order: Element) -> Element {
        let kinds = &["Mandatory", "Mandatory", "Optional", "Optional", "Serialize"];
        match self.random.between(0, 9) {
            0..=3 => order.set("kind", self.random.pick(kinds)),
            4 => order.set("score", self.random.pick(&["INFINITY", "0"])),
            _ => {}
        }
        if self.random.chance(12) {
            order.set("symmetrical", "false");
        }
        order
    }

    fn set(&mut self, members: &[Resource]) -> Element {
        let references = members.iter().map(|member| Element::new("resource_ref").with("id", &member.id));
        Element { children: references.collect(), ..self.element("resource_set") }
    }

    /// Divides `resources` into consecutive sets. `promoted` is the attribute that a set of promotable clones may get.
    fn sets(&mut self, mut resources: &[Resource], promoted: (&str, &str)) -> Vec<Element> {
        let mut sets: Vec<Element> = Vec::new();
        while !resources.is_empty() {
            let (members, rest) = resources.split_at(self.random.between(1, resources.len()));
            let mut set = self.set(members);
            if self.random.chance(35) {
                set.set("sequential", "false");
            }
            if members.iter().all(Resource::is_promotable) && self.random.chance(70) {
                set.set(promoted.0, promoted.1);
            }
            sets.push(set);
            resources = rest;
        }
        sets
    }

    fn colocation_of_sets(&mut self, resources: &[Resource]) -> Element {
        // A set depends on the following sets, but within a set each member depends on the previous one.
        let children: Vec<Element> = self.sets(resources, ("role", "Promoted")).into_iter().rev().collect();
        Element { children, ..self.element("rsc_colocation") }
            .with("score", self.random.weighted(COLOCATION_SCORES))
    }

    fn order_of_sets(&mut self, resources: &[Resource]) -> Element {
        let mut children = self.sets(resources, ("action", "promote"));
        for set in &mut children {
            if set.get("sequential").is_some() && self.random.chance(35) {
                set.set("require-all", "false");
            }
        }
        let order = Element { children, ..self.element("rsc_order") };
        self.with_kind(order)
    }
}
