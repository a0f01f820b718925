//! `--move`, `--ban` and `--clear`, which manage the location constraints `cli-prefer-*` and `cli-ban-*`.

use cluster_cib::Element;
use jiff::{Span, ZonedDateTime};

use super::Context;
use crate::display::format_iso_time;
use crate::manager;
use crate::tool::{Failure, Output, exit};

fn constraints(cib: &mut Element) -> &mut Vec<Element> {
    &mut cib.child_mut("configuration").child_mut("constraints").children
}

fn ban_id(resource: &str, node: &str) -> String {
    format!("cli-ban-{resource}-on-{node}")
}

/// What the constraints of one command have in common.
struct Terms<'a> {
    resource: &'a str,
    role: &'a str,
    /// The end of their lifetime.
    end: Option<String>,
}

impl Terms<'_> {
    fn ban(&self, node: &str) -> Element {
        let id = ban_id(self.resource, node);
        let inner = ["rule", "expr", "lifetime"].map(|part| format!("{id}-{part}"));
        self.location(id, inner, node, "-INFINITY")
    }

    fn preference(&self, node: &str) -> Element {
        let inner =
            ["rule", "expr", "lifetime-end"].map(|part| format!("cli-prefer-{part}-{}", self.resource));
        self.location(format!("cli-prefer-{}", self.resource), inner, node, "INFINITY")
    }

    fn location(
        &self,
        id: String,
        [rule_id, node_id, date_id]: [String; 3],
        node: &str,
        score: &str,
    ) -> Element {
        let location =
            Element::new("rsc_location").with("id", id).with("rsc", self.resource).with("role", self.role);
        let Some(end) = &self.end else { return location.with("node", node).with("score", score) };
        let is_node = Element::new("expression").with("id", node_id).with("attribute", "#uname");
        let is_node = is_node.with("operation", "eq").with("value", node).with("type", "string");
        let is_early =
            Element::new("date_expression").with("id", date_id).with("operation", "lt").with("end", end);
        let rule = Element::new("rule").with("id", rule_id).with("score", score).with("boolean-op", "and");
        location.with_children([rule.with_children([is_node, is_early])])
    }
}

/// Calendar units count as in the calendar. Pacemaker also accepts forms such as `P10S`, which are not ISO 8601.
fn end_of(lifetime: &str) -> Result<String, Failure> {
    let lenient = || Span::try_from(cluster_cib::duration(lifetime)?).ok();
    let span = lifetime.parse().ok().or_else(lenient).filter(|_| lifetime.starts_with('P'));
    let end = span.and_then(|span| ZonedDateTime::now().checked_add(span).ok()).ok_or_else(|| {
        Failure::usage(format!(
            "Invalid duration specified: {lifetime}; expected ISO 8601, such as PT10M or P1D"
        ))
    })?;
    Ok(format_iso_time(end.timestamp().as_second()))
}

/// Replaces the constraint with the same id, or adds this one.
fn put(cib: &mut Element, constraint: &Element) {
    match constraints(cib).iter_mut().find(|old| old.id() == constraint.id()) {
        Some(old) => *old = constraint.clone(),
        None => constraints(cib).push(constraint.clone()),
    }
}

/// Bans a resource from a node. Returns the earlier ban that this one replaces, for [`lift_ban`].
pub fn add_ban(cib: &mut Element, resource: &str, node: &str) -> Option<Element> {
    let ban = Terms { resource, role: "Started", end: None }.ban(node);
    let earlier = constraints(cib).iter().find(|old| old.id() == ban.id()).cloned();
    put(cib, &ban);
    earlier
}

pub fn lift_ban(cib: &mut Element, resource: &str, node: &str, earlier: Option<&Element>) {
    match earlier {
        Some(earlier) => put(cib, earlier),
        None => remove(cib, &ban_id(resource, node)),
    }
}

fn remove(cib: &mut Element, id: &str) {
    constraints(cib).retain(|constraint| constraint.id() != id);
}

pub fn relocate(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let id = context.id()?;
    let clone = context.clone_around(id);
    let is_promotable = clone.is_some_and(|clone| clone.is_promotable);
    let is_for_promotion = context.line.promoted && is_promotable;
    if context.line.promoted && !is_promotable {
        context.inform(output, format!("Ignoring --promoted option: {id} is not promotable"));
    }
    let end = context.line.lifetime.as_deref().map(end_of).transpose()?;
    let terms = Terms { resource: id, role: if is_for_promotion { "Promoted" } else { "Started" }, end };

    let active = context.places(id);
    let promoted: Vec<&str> =
        active.iter().filter(|(_, is_promoted)| *is_promoted).map(|(node, _)| *node).collect();
    let current: Option<&str> = match (&active[..], &promoted[..]) {
        (_, [node]) => Some(node),
        ([(node, _)], _) if !is_for_promotion => Some(node),
        _ => None,
    };
    let (preferred, banned): (Option<&str>, Option<&str>) = match context.node() {
        Some(node) if context.line.command.ban => (None, Some(node)),
        Some(node) if current == Some(node) && !context.line.force => {
            return Err(Failure::new(
                exit::EXISTS,
                format!("Error performing operation: Requested item already exists: {id} is on {node}"),
            ));
        }
        Some(node) => (Some(node), current.filter(|current| context.line.force && *current != node)),
        None if current.is_some() => (None, current),
        None => {
            let promoted =
                if is_promotable { format!(" (promoted in {})", promoted.len()) } else { String::new() };
            let count = active.len();
            return Err(Failure::usage(format!(
                "Resource '{id}' not moved: active in {count} locations{promoted}.\nName a node with --node."
            )));
        }
    };
    manager::transact(|cib| {
        if let Some(node) = preferred {
            remove(cib, &ban_id(id, node));
            put(cib, &terms.preference(node));
        }
        banned.inspect(|node| put(cib, &terms.ban(node)));
        Ok::<_, Failure>(())
    })?;
    if let Some(end) = &terms.end {
        context.inform(output, format!("Migration will take effect until: {end}"));
    }
    if let Some(node) = banned {
        let ban = ban_id(id, node);
        let activity = if is_for_promotion { "being promoted" } else { "running" };
        context.inform(output, format!("WARNING: Creating rsc_location constraint '{ban}' with a score of -INFINITY for resource {id} on {node}."));
        context.inform(output, format!("\tIt keeps {id} from {activity} on {node}, even as the last node, until it is cleared or expires."));
    }
    Ok(())
}

pub fn clear(context: &Context<'_>, output: &mut Output) -> Result<(), Failure> {
    let resource = if context.line.expired { context.id().ok() } else { Some(context.id()?) };
    let now = ZonedDateTime::now();
    let is_wanted = |constraint: &Element| {
        let parts = constraint.descendants();
        let expression =
            parts.iter().find(|part| part.name == "expression").and_then(|part| part.get("value"));
        let node = constraint.get("node").or(expression).unwrap_or_default();
        let is_preference = constraint.id().starts_with("cli-prefer-");
        let is_of = |id: &str| {
            constraint.id() == format!("cli-prefer-{id}")
                || constraint.id() == ban_id(id, node)
                || constraint.get("rsc") == Some(id)
        };
        let mut ends = parts.iter().filter_map(|part| cluster_cib::parse_date_time(part.get("end")?, &now));
        (is_preference || constraint.id().starts_with("cli-ban-"))
            && resource.is_none_or(is_of)
            && (context.node().is_none_or(|wanted| wanted == node) || is_preference && context.line.force)
            && (!context.line.promoted || matches!(constraint.get("role"), Some("Promoted" | "Master")))
            && (!context.line.expired || ends.any(|end| end < now))
    };
    let mut removed: Vec<Element> = manager::transact(|cib| {
        Ok::<_, Failure>(constraints(cib).extract_if(.., |constraint| is_wanted(constraint)).collect())
    })?;
    removed.sort_by(|a, b| a.id().cmp(b.id()));
    removed
        .iter()
        .for_each(|constraint| context.inform(output, format!("Removing constraint: {}", constraint.id())));
    Ok(())
}
