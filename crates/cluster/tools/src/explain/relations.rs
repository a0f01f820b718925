//! The groups, orders and colocations that tie a resource to others.

use cluster_model::{
    Colocation, ConstraintSide, Order, OrderKind, OrderedAction, Primitive, Resource, Role, Score,
};

use super::{Cluster, list};
use crate::display::base_name;

/// What the primitives depend on, with its present state, and what depends on them.
pub fn explain(cluster: &Cluster<'_>, subject: &[&Primitive]) -> String {
    let members = |id: &str| cluster.configuration.primitives_of(base_name(id));
    let is_subject =
        |id: &str| members(id).iter().any(|member| subject.iter().any(|own| own.id == member.id));
    // A group is complete where its last member runs.
    let with_state = |line: String, id: &str| match members(id).last() {
        Some(last) => format!("{line}; {id} {}", cluster.whereabouts(last)),
        None => line,
    };
    let mut needs = Vec::new();
    let mut needed = Vec::new();
    if let [primitive] = subject
        && let Some(top) = cluster.view.top(&primitive.id)
        && let Resource::Group(group) = top.as_clone().map_or(top, |clone| &clone.child)
        && (group.is_ordered || group.is_colocated)
    {
        for [first, then] in group.members.windows(2).map(|pair| [&pair[0].id, &pair[1].id]) {
            let line = format!("{then} follows {first} in the group {}", group.id);
            if *then == primitive.id {
                needs.push(with_state(line, first));
            } else if *first == primitive.id {
                needed.push(line);
            }
        }
    }
    for constraint in &cluster.configuration.colocations {
        match (is_subject(&constraint.dependent.resource), is_subject(&constraint.primary.resource)) {
            (true, _) => needs.push(with_state(colocation(constraint), &constraint.primary.resource)),
            (false, true) => needed.push(colocation(constraint)),
            (false, false) => {}
        }
    }
    for constraint in &cluster.configuration.orders {
        match &constraint.first[..] {
            [first] if is_subject(&constraint.then.resource) => {
                needs.push(with_state(order(constraint), &first.resource))
            }
            _ if is_subject(&constraint.then.resource) => needs.push(order(constraint)),
            firsts if firsts.iter().any(|first| is_subject(&first.resource)) => {
                needed.push(order(constraint))
            }
            _ => {}
        }
    }
    let paragraph = |(heading, lines): (&str, Vec<String>)| {
        let lines: String = lines.iter().map(|line| format!("  * {line}\n")).collect();
        (!lines.is_empty()).then(|| format!("{heading}:\n{lines}"))
    };
    let paragraphs =
        [("What it depends on", needs), ("What depends on it", needed)].into_iter().filter_map(paragraph);
    paragraphs.collect::<Vec<String>>().join("\n")
}

fn colocation(Colocation { id, dependent, primary, score, node_attribute, .. }: &Colocation) -> String {
    let side = |side: &ConstraintSide| match side.role {
        Some(Role::Promoted) => format!("the promoted {}", side.resource),
        Some(Role::Unpromoted) => format!("the unpromoted {}", side.resource),
        _ => side.resource.clone(),
    };
    let relation = match *score {
        Score::INFINITY => "must run with",
        Score::MINUS_INFINITY => "must not run with",
        score if score < Score::ZERO => "prefers not to run with",
        _ => "prefers to run with",
    };
    let scope: String =
        node_attribute.as_ref().map(|name| format!(", by the node attribute {name}")).unwrap_or_default();
    let weight = if score.is_infinite() { String::new() } else { format!(", score {score}") };
    format!("{} {relation} {}{scope} (colocation {id}{weight})", side(dependent), side(primary))
}

fn order(Order { id, first, then, kind, .. }: &Order) -> String {
    let verbs = |action: OrderedAction| match action {
        OrderedAction::Start => ("starts", "has started"),
        OrderedAction::Stop => ("stops", "has stopped"),
        OrderedAction::Promote => ("is promoted", "has been promoted"),
        OrderedAction::Demote => ("is demoted", "has been demoted"),
    };
    let names: Vec<&str> = first.iter().map(|side| side.resource.as_str()).collect();
    let before = format!("{}{}", if names.len() > 1 { "one of " } else { "" }, list(&names));
    let done = first.first().map_or("", |side| verbs(side.action).1);
    let later = &then.resource;
    let acts = verbs(then.action).0;
    match kind {
        OrderKind::Mandatory => format!("{later} {acts} only after {before} {done} (order {id})"),
        OrderKind::Optional => format!("{later} {acts} after {before} {done}, if both are due (order {id})"),
        OrderKind::Serialize => {
            format!("{later} and {before} never start or stop at the same time (order {id})")
        }
    }
}
