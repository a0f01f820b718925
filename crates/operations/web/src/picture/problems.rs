//! What is wrong, worst first, and the summary on every page.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use observe::text::duration;
use observe::{Condition, Kind, Severity, condition};
use serde::Serialize;
use serde_json::{Value, json};

use super::nodes::Node;
use super::objects::Object;
use super::{Focus, Picture};
use crate::collect::{Contact, brick_host};

#[derive(Serialize)]
pub struct Problem<'a> {
    id: String,
    kind: String,
    name: &'a str,
    #[serde(flatten)]
    condition: Condition,
    meaning: &'static str,
    /// The nodes that report the problem.
    nodes: Vec<usize>,
}

fn of_node(node: &Node) -> Option<Problem<'_>> {
    let name = node.name();
    let (severity, code, reason, action) = match (node.contact(), node.last_report()) {
        (Contact::Silent(why), Some(report)) => (
            Severity::Critical,
            "server-silent",
            format!("does not answer ({why}); its last report is {} old", duration(report.age().as_secs())),
            format!("Check that {name} is on and reachable, then run `systemctl status lockstep-web` there."),
        ),
        (Contact::Silent(why), None) => (
            Severity::Unknown,
            "server-unseen",
            format!("does not answer ({why}), and has not since this console started"),
            format!("Check that {name} is on, that it runs `lockstep web --share`, and that its firewall admits the port."),
        ),
        (Contact::Unasked(why), _) => (
            Severity::Unknown,
            "server-unasked",
            format!("is not asked, because this console has no certificate ({why})"),
            "Run `lockstep tls create` once, then `lockstep tls install` and `lockstep web --share` on each node.".to_owned(),
        ),
        (Contact::Answering | Contact::Local | Contact::Pending, _) => return None,
    };
    let condition = Condition { code: code.to_owned(), item: name.to_owned(), severity, reason, action };
    let meaning = "The console shows only what the other servers know about this one.";
    Some(Problem { id: node.id(), kind: "server".to_owned(), name, condition, meaning, nodes: Vec::new() })
}

fn of_object(object: &Object) -> impl Iterator<Item = Problem<'_>> {
    let mut distinct: BTreeMap<[&str; 3], Problem<'_>> = BTreeMap::new();
    for view in object.live() {
        for known in &view.subject().conditions {
            let new = || Problem {
                id: object.id().to_owned(),
                kind: object.kind().to_string(),
                name: object.name(),
                // The advice is for a command. The console itself is not meant to run as root.
                condition: Condition {
                    action: known.action.replace("Run this as root for", "Run `lockstep status` as root for"),
                    ..known.clone()
                },
                meaning: condition::ALL
                    .iter()
                    .find(|code| code.code == known.code)
                    .map_or("", |code| code.meaning),
                nodes: Vec::new(),
            };
            distinct
                .entry([&known.code, &known.item, &known.reason])
                .or_insert_with(new)
                .nodes
                .push(view.node());
        }
    }
    distinct.into_values()
}

impl Picture {
    /// All problems, or those of `id`. A silent server comes before what it causes.
    pub fn problems(&self, id: Option<&str>) -> Vec<Problem<'_>> {
        let focus = id.map(|id| self.focus(id));
        let is_wanted = |problem: &Problem<'_>| match focus {
            None => true,
            Some(None) => false,
            Some(Some(Focus::Server(node))) => self.concerns(problem, node),
            Some(Some(Focus::Object(object))) => problem.id == object.id(),
            Some(Some(Focus::Brick(_, name))) => self.nodes.is_same_brick(&problem.condition.item, name),
        };
        let mut problems: Vec<Problem<'_>> = self
            .nodes
            .iter()
            .filter_map(of_node)
            .chain(self.objects.iter().flat_map(of_object))
            .filter(is_wanted)
            .collect();
        problems.sort_by_key(|problem| Reverse(problem.condition.severity));
        problems
    }

    /// A problem that names a node or a brick belongs to that node, and not to all that report it.
    fn concerns(&self, problem: &Problem<'_>, node: usize) -> bool {
        self.nodes
            .find(brick_host(&problem.condition.item))
            .map_or_else(|| problem.nodes.contains(&node), |named| named == node)
    }

    pub fn summary(&self) -> Value {
        let problems = self.problems(None);
        let describe = |(at, node): (usize, &Node)| {
            let worst = problems
                .iter()
                .find(|problem| problem.condition.severity > Severity::Info && self.concerns(problem, at))
                .map(|worst| worst.condition.severity)
                .unwrap_or_default();
            let (contact, severity) = match node.contact() {
                Contact::Answering | Contact::Local => ("answering", worst),
                Contact::Silent(_) => ("no answer", worst),
                Contact::Unasked(_) => ("not asked", worst),
                Contact::Pending => ("connecting", Severity::Unknown),
            };
            json!({ "name": node.name(), "contact": contact, "severity": severity, "is_local": node.is_local() })
        };
        let least = if self.nodes.iter().all(Node::answers) { Severity::Ok } else { Severity::Unknown };
        json!({
            "severity": problems.first().map_or(least, |worst| worst.condition.severity.max(least)),
            "clusters": Vec::from_iter(self.of_kind(Kind::Cluster).map(Object::name)),
            "nodes": Value::from_iter(self.nodes.iter().enumerate().map(describe)),
            "findings": self.findings().keys().filter(|finding| matches!(&*finding.severity, "error" | "warning")).count(),
            "clear_links": self.link_states().values().filter(|is_encrypted| !**is_encrypted).count(),
        })
    }
}
