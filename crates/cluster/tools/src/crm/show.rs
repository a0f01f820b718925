//! The output of `crm status` and `crm_mon -1`, in the format of Pacemaker 2.1, or of 1.1 for the tutorial.

mod pacemaker_1_1;

use std::fmt::Write;
use std::time::Duration;

use cluster_cib::{Element, unpack};
use cluster_resources::admin::Status;
use cluster_resources::{
    CloneMode, Condition, Configuration, Instance, OpResult, Operation, Role, Unit, status as code,
};
use jiff::{Timestamp, Zoned, tz::TimeZone};

const TIME: &str = "%a %b %e %T %Y";

/// Renders the cluster status. With `is_full`, it includes inactive resources.
pub fn show(status: &Status, cib: &Element, is_full: bool) -> String {
    // The tutorial dates from 2013 and shows Pacemaker 1.1's output.
    if std::env::var_os("LOCKSTEP_ERA").is_some_and(|era| era == "2013") {
        return pacemaker_1_1::show(status, cib);
    }
    let input = unpack(cib);
    let screen = Screen { status, configuration: &input.configuration, is_full };
    let mut text = summary(status, cib);
    if input.configuration.is_in_maintenance {
        text += "\n              *** Resource management is DISABLED ***\n";
        text += "  The cluster will not attempt to start, stop or recover services\n";
    }
    if input.accepts_data_loss && input.needs_fencing {
        text += "\n              *** Several nodes write to the same data without fencing ***\n";
        text +=
            "  A network partition will cause data loss; this risk was accepted with --i-accept-data-loss\n";
    }
    screen.nodes(&mut text);
    text += if is_full { "\nFull List of Resources:\n" } else { "\nActive Resources:\n" };
    let before = text.len();
    resources(cib).iter().for_each(|element| screen.resource(&mut text, element));
    if text.len() == before {
        text += if is_full { "  * No resources\n" } else { "  * No active resources\n" };
    }
    failures(&mut text, status);
    if !input.findings.is_empty() {
        text += "\nUnsupported Settings:\n";
        text.extend(crate::old_manager::findings(&input).map(|finding| format!("  * {finding}\n")));
    }
    text
}

fn resources(cib: &Element) -> &[Element] {
    let found = cib.child("configuration").and_then(|configuration| configuration.child("resources"));
    found.map_or(&[], |resources| &resources.children)
}

fn plural(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

fn summary(status: &Status, cib: &Element) -> String {
    let mut text = String::from("Cluster Summary:\n  * Stack: lockstep\n");
    let partition = if status.has_quorum { "partition with quorum" } else { "partition WITHOUT quorum" };
    let coordinator = status.coordinator.as_deref().unwrap_or("NONE");
    let _ =
        writeln!(text, "  * Current DC: {coordinator} (version {}) - {partition}", env!("CARGO_PKG_VERSION"));
    let _ = writeln!(text, "  * Last updated: {}", Zoned::now().strftime(TIME));
    if let Some(when) = cib.get("cib-last-written") {
        let shown = |name: &str| cib.get(name).unwrap_or("unknown");
        let [user, client, origin] = ["update-user", "update-client", "update-origin"].map(shown);
        let _ = writeln!(text, "  * Last change:  {when} by {user} via {client} on {origin}");
    }
    let _ = writeln!(text, "  * {} configured", plural(status.nodes.len(), "node"));
    let configuration = unpack(cib).configuration;
    let copies = |unit: &Unit| match unit.clone_mode {
        CloneMode::Single => 1,
        CloneMode::Clone(max) | CloneMode::Promotable(max, _) => max.min(status.nodes.len()),
    };
    let instances = |unit: &Unit| unit.members.len() * copies(unit);
    let all: usize = configuration.units.iter().map(instances).sum();
    let is_disabled = |member: &&usize| configuration.primitives[**member].target == Role::Stopped;
    let disabled = |unit: &Unit| unit.members.iter().filter(is_disabled).count() * copies(unit);
    let disabled: usize = configuration.units.iter().map(disabled).sum();
    let reported = status.reports.values().flat_map(|report| report.values());
    let blocked = reported.filter(|instance| instance.condition == Condition::Stuck).count();
    let held = match (disabled, blocked) {
        (0, 0) => String::new(),
        (disabled, 0) => format!(" ({disabled} DISABLED)"),
        (0, blocked) => format!(" ({blocked} BLOCKED from further action due to failure)"),
        _ => format!(" ({disabled} DISABLED, {blocked} BLOCKED from further action due to failure)"),
    };
    let _ = writeln!(text, "  * {} configured{held}", plural(all, "resource instance"));
    text
}

struct Screen<'a> {
    status: &'a Status,
    configuration: &'a Configuration,
    is_full: bool,
}

/// Formats the words whose conditions hold as a parenthesised list, or as nothing if none holds.
fn flags(words: &[(bool, &str)]) -> String {
    let text: Vec<&str> = words.iter().filter(|(is_so, _)| *is_so).map(|(_, word)| *word).collect();
    if text.is_empty() { String::new() } else { format!(" ({})", text.join(", ")) }
}

impl Screen<'_> {
    fn nodes(&self, text: &mut String) {
        let Self { status, configuration, .. } = self;
        *text += "\nNode List:\n";
        let is_up =
            |node: &String| status.reports[node].values().any(|instance| instance.role > Role::Stopped);
        let (mut online, mut offline) = (String::new(), String::new());
        for node in &status.nodes {
            let is_standby = configuration.standby.contains(node);
            let state = match (status.reports.contains_key(node), is_standby) {
                (false, _) if status.unclean.contains_key(node) => "UNCLEAN (offline)",
                (true, _) if configuration.maintenance.contains(node) => "maintenance",
                (true, true) if is_up(node) => "standby (with active resources)",
                (true, true) => "standby",
                (false, true) => "OFFLINE (standby)",
                // Without quorum, the state of an absent node is unknown.
                (false, false) if !status.has_quorum => "UNCLEAN (offline)",
                (is_here, false) => {
                    let _ = write!(if is_here { &mut online } else { &mut offline }, " {node}");
                    continue;
                }
            };
            let _ = writeln!(text, "  * Node {node}: {state}");
        }
        for (word, nodes) in [("Online", online), ("OFFLINE", offline)] {
            if !nodes.is_empty() {
                let _ = writeln!(text, "  * {word}: [{nodes} ]");
            }
        }
    }

    fn resource(&self, text: &mut String, element: &Element) {
        let Some(unit) = self.configuration.units.iter().find(|unit| unit.id == element.id()) else { return };
        let is_managed = unit.is_managed && !self.configuration.is_in_maintenance;
        let is_disabled = unit.target == Role::Stopped;
        let held = [(is_disabled, "disabled"), (!is_managed, "unmanaged")];
        match element.name.as_str() {
            "primitive" => self.primitive(text, element, "  ", None),
            "group" => self.group(text, element, element.id(), &held, "  ", None),
            _ => {
                let Some(set) = CloneSet::of(element) else { return };
                let kind = flags(&[(set.is_promotable, "promotable"), held[0], held[1]]);
                let before = text.len();
                let _ = writeln!(text, "  * Clone Set: {} [{}]{kind}:", element.id(), set.inner.id());
                let is_empty = self.copies(text, &set, &held);
                if is_empty && !self.is_full {
                    text.truncate(before);
                }
            }
        }
    }

    /// Appends the `crm status` lines for the instances of a clone resource to `text`. Returns `true` if no
    /// instance is active.
    fn copies(&self, text: &mut String, set: &CloneSet<'_>, held: &[(bool, &str)]) -> bool {
        let (mut nodes, mut number) = ([const { String::new() }; 3], 0);
        for node in &self.status.nodes {
            let of = |id: &str| self.status.reports.get(node).and_then(|report| report.get(id));
            let members = || set.members().into_iter().filter_map(|member| of(member.id()));
            let role = of(set.last).map_or(Role::Stopped, |instance| instance.role);
            let is_odd = members()
                .any(|i| matches!(i.condition, Condition::Failed | Condition::Stuck) || i.running.is_some());
            let is_up = members().any(|instance| instance.role > Role::Stopped);
            let is_unclean =
                self.status.unclean.get(node).is_some_and(|report| report.contains_key(set.last));
            if is_odd || is_unclean || is_up && held[1].0 {
                if set.inner.name == "group" {
                    let name = format!("{}:{number}", set.inner.id());
                    self.group(text, set.inner, &name, held, "    ", Some(node));
                } else {
                    self.primitive(text, set.inner, "    ", Some(node));
                }
                number += 1;
            } else {
                let _ = write!(nodes[Role::Promoted as usize - role as usize], " {node}");
            }
        }
        let is_empty = number == 0 && nodes[0].is_empty() && nodes[1].is_empty();
        let words = if set.is_promotable {
            ["Promoted", "Unpromoted", "Stopped"]
        } else {
            ["", "Started", "Stopped"]
        };
        for (word, nodes) in words.into_iter().zip(nodes) {
            if !nodes.is_empty() && (self.is_full || word != "Stopped") {
                let _ = writeln!(text, "    * {word}: [{nodes} ]");
            }
        }
        is_empty
    }

    fn group(
        &self,
        text: &mut String,
        group: &Element,
        name: &str,
        held: &[(bool, &str)],
        indent: &str,
        node: Option<&String>,
    ) {
        let before = text.len();
        let _ = writeln!(text, "{indent}* Resource Group: {name}{}:", flags(held));
        let empty = text.len();
        let inner = format!("{indent}  ");
        group.all("primitive").for_each(|member| self.primitive(text, member, &inner, node));
        if text.len() == empty {
            text.truncate(before);
        }
    }

    /// Appends the `crm status` lines of one primitive resource to `text`: its instance on `node`, or all its
    /// instances if no node is given.
    fn primitive(&self, text: &mut String, element: &Element, indent: &str, node: Option<&String>) {
        let id = element.id();
        let parts = ["class", "provider", "type"].into_iter().filter_map(|part| element.get(part));
        let agent = parts.collect::<Vec<_>>().join(":");
        let is_there = |i: &Instance| {
            i.role > Role::Stopped
                || i.running.is_some_and(|what| what != Operation::Monitor)
                || i.condition == Condition::Stuck
        };
        let unclean = self.status.unclean.iter().filter_map(|(on, report)| Some((on, report.get(id)?)));
        let there: Vec<_> = instances(self.status, id)
            .chain(unclean)
            .filter(|(on, instance)| node.is_none_or(|node| node == *on) && is_there(instance))
            .collect();
        let is_blocked = there.iter().any(|(_, instance)| instance.condition == Condition::Stuck);
        let is_promotable = self.configuration.units.iter().any(|unit| {
            matches!(unit.clone_mode, CloneMode::Promotable(..))
                && unit.members.iter().any(|member| self.configuration.primitives[*member].id == id)
        });
        let state = match &there[..] {
            [] if !self.is_full => return,
            [] => "Stopped".to_owned(),
            [(on, instance)] => format!("{} {on}", state_name(instance, is_promotable)),
            [(_, first), ..] => {
                let nodes: String = there.iter().map(|(on, _)| format!(" {on}")).collect();
                format!("{} [{nodes} ]", state_name(first, is_promotable))
            }
        };
        let primitive = self.configuration.primitive(id);
        let is_unmanaged = self.configuration.is_in_maintenance
            || primitive.is_some_and(|primitive| !primitive.is_managed)
            || there.iter().any(|(on, _)| self.configuration.maintenance.contains(*on));
        let flags = flags(&[
            (primitive.is_some_and(|primitive| primitive.target == Role::Stopped), "disabled"),
            (is_blocked, "blocked"),
            (is_unmanaged, "unmanaged"),
            (there.iter().any(|(on, _)| self.status.unclean.contains_key(*on)), "UNCLEAN"),
        ]);
        let _ = writeln!(text, "{indent}* {id}\t({agent}):\t {state}{flags}");
    }
}

/// The primitive or group inside a clone, and whether the clone is promotable.
struct CloneSet<'a> {
    inner: &'a Element,
    is_promotable: bool,
    /// The id of the last primitive in the clone. A group counts as running on the nodes where its last
    /// primitive runs.
    last: &'a str,
}

impl<'a> CloneSet<'a> {
    fn of(element: &'a Element) -> Option<Self> {
        let inner =
            element.children.iter().find(|child| ["primitive", "group"].contains(&child.name.as_str()))?;
        let last = inner.descendants().into_iter().rfind(|inner| inner.name == "primitive")?.id();
        let is_promotable = element.name == "master"
            || element.pair("meta_attributes", "promotable").is_some_and(cluster_cib::is_yes);
        Some(Self { inner, is_promotable, last })
    }

    fn members(&self) -> Vec<&'a Element> {
        self.inner.descendants().into_iter().filter(|inner| inner.name == "primitive").collect()
    }
}

fn instances<'a>(status: &'a Status, id: &'a str) -> impl Iterator<Item = (&'a String, &'a Instance)> {
    status.reports.iter().filter_map(move |(node, report)| Some((node, report.get(id)?)))
}

fn state_name(instance: &Instance, is_promotable: bool) -> &'static str {
    match (instance.condition, instance.running, instance.role) {
        (_, Some(Operation::Start), _) => "Starting",
        (_, Some(Operation::Stop), _) => "Stopping",
        (_, Some(Operation::Promote), _) => "Promoting",
        (_, Some(Operation::Demote), _) => "Demoting",
        (Condition::Stuck | Condition::Failed, _, Role::Promoted) => "FAILED Promoted",
        (Condition::Stuck | Condition::Failed, ..) => "FAILED",
        (.., Role::Stopped) => "Stopped",
        (.., Role::Started) if is_promotable => "Unpromoted",
        (.., Role::Started) => "Started",
        (.., Role::Promoted) => "Promoted",
    }
}

/// Formats a duration as Pacemaker does, such as `2s`, `1m30s` or `160ms`.
fn format_duration(time: Duration) -> String {
    let (seconds, ms) = (time.as_secs(), time.subsec_millis());
    let parts = [
        (seconds / 86_400, "d"),
        (seconds / 3600 % 24, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
        (ms.into(), "ms"),
    ];
    let text: String = parts.iter().filter(|(n, _)| *n > 0).map(|(n, unit)| format!("{n}{unit}")).collect();
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// Pacemaker's description of an OCF exit code.
fn ocf_status_name(status: i32) -> &'static str {
    match status {
        code::SUCCESS => "ok",
        code::GENERIC => "error",
        code::ARGS => "invalid parameter",
        code::UNIMPLEMENTED => "unimplemented feature",
        code::PERM => "insufficient privileges",
        code::INSTALLED => "not installed",
        code::CONFIGURED => "not configured",
        code::NOT_RUNNING => "not running",
        code::RUNNING_PROMOTED => "promoted",
        code::FAILED_PROMOTED => "promoted (failed)",
        _ => "unknown",
    }
}

fn failures(text: &mut String, status: &Status) {
    let all =
        status.reports.iter().flat_map(|(node, report)| report.iter().map(move |(id, i)| (node, id, i)));
    let failed: Vec<_> = all.filter_map(|(node, id, i)| Some((node, id, i.failure.as_ref()?))).collect();
    if failed.is_empty() {
        return;
    }
    *text += "\nFailed Resource Actions:\n";
    for (node, id, attempt) in failed {
        let _ = writeln!(text, "  * {}", failure(node, id, attempt));
    }
}

fn failure(node: &str, id: &str, attempt: &OpResult) -> String {
    let interval = match attempt.interval_ms {
        0 => String::new(),
        ms => format_duration(Duration::from_millis(ms)) + "-interval ",
    };
    let what = if attempt.operation == Operation::Monitor && interval.is_empty() {
        "probe"
    } else {
        attempt.operation.name()
    };
    let how = match attempt.status {
        Some(status) => format!("returned '{}'", ocf_status_name(status)),
        None => "could not be executed (Timed Out".to_owned(),
    };
    let reason = match (attempt.status, attempt.output.as_str()) {
        (Some(_), "") => String::new(),
        (Some(_), text) => format!(" ({text})"),
        (None, "") => ")".to_owned(),
        (None, text) => format!(": {text})"),
    };
    let at = Timestamp::from_second(attempt.at_s as i64).unwrap_or_default().to_zoned(TimeZone::system());
    let took = match attempt.took_ms {
        // For a recurring monitor, only the start time is shown.
        0 => String::new(),
        _ if attempt.interval_ms > 0 => String::new(),
        ms => format!(" after {}", format_duration(Duration::from_millis(ms))),
    };
    format!("{id} {interval}{what} on {node} {how}{reason} at {}{took}", at.strftime(TIME))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// The resources for which Pacemaker 2.1.5 printed the files in tests/crm_mon.
    const RESOURCES: &str = include_str!("../../tests/crm_mon/resources.xml");

    fn cib(change: impl Fn(&mut Element)) -> Element {
        let mut cib = cluster_cib::empty();
        *cib.child_mut("configuration").child_mut("resources") = Element::parse(RESOURCES).unwrap();
        change(&mut cib);
        cib
    }

    fn set_option(cib: &mut Element, name: &str, value: &str) {
        let config = cib.child_mut("configuration").child_mut("crm_config");
        config.set_pair("cluster_property_set", name, Some(value));
    }

    /// Builds a cluster status for a test from pairs of a node name and the resources that run on it. For
    /// example, `("a", "one disk=Promoted")` means that node `a` runs `one` and has promoted `disk`.
    fn status(nodes: &[(&str, &str)]) -> Status {
        let report = |input: &str| {
            let instance = |word: &str| {
                let (id, role) = word.split_once('=').unwrap_or((word, "Started"));
                let role = if role == "Promoted" { Role::Promoted } else { Role::Started };
                (id.to_owned(), Instance { role, ..Instance::default() })
            };
            input.split_whitespace().map(instance).collect::<BTreeMap<_, _>>()
        };
        Status {
            cib: String::new(),
            coordinator: Some("c".to_owned()),
            has_quorum: true,
            reports: nodes.iter().map(|(node, input)| ((*node).to_owned(), report(input))).collect(),
            nodes: ["a", "b", "c"].map(str::to_owned).into(),
            ..Status::default()
        }
    }

    const A: (&str, &str) = ("a", "one ping disk p1 p2");
    const B: (&str, &str) = ("b", "ip web ping disk=Promoted p1 p2");
    const C: (&str, &str) = ("c", "ping p1 p2");

    /// Asserts that two status outputs match from the line with the node count onwards. Earlier lines
    /// describe the cluster manager itself.
    fn assert_same(shown: &str, golden: &str) {
        let part = |text: &str| {
            let lines = text.lines().skip_while(|line| !line.ends_with("nodes configured"));
            lines.map(str::trim_end).collect::<Vec<_>>().join("\n")
        };
        assert_eq!(part(shown), part(golden));
    }

    #[test]
    fn output_matches_pacemaker() {
        let plain = cib(|_| {});
        assert_same(&show(&status(&[A, B, C]), &plain, true), include_str!("../../tests/crm_mon/normal.txt"));
        let standby = cib(|cib| {
            let mut node = Element::new("node").with("id", "3").with("uname", "c");
            node.set_pair("instance_attributes", "standby", Some("on"));
            cib.child_mut("configuration").child_mut("nodes").children.push(node);
        });
        assert_same(
            &show(&status(&[A, B, ("c", "")]), &standby, true),
            include_str!("../../tests/crm_mon/standby.txt"),
        );
        let maintenance = cib(|cib| set_option(cib, "maintenance-mode", "true"));
        let golden = include_str!("../../tests/crm_mon/maintenance.txt");
        assert_same(&show(&status(&[A, B, C]), &maintenance, true), golden);
        let lost = status(&[A, B]);
        assert_same(&show(&lost, &plain, true), include_str!("../../tests/crm_mon/lost.txt"));
        assert_same(&show(&lost, &plain, false), include_str!("../../tests/crm_mon/lost-active.txt"));
    }

    #[test]
    fn failures_are_formatted_as_by_pacemaker() {
        let attempt = |operation, interval_ms, took_ms, status, text: &str| OpResult {
            operation,
            interval_ms,
            at_s: 1_797_879_904,
            took_ms,
            status,
            output: text.to_owned(),
        };
        let text = |attempt| failure("a", "one", &attempt).replace(" at Mon Dec 21 19:05:04 2026", " at T");
        assert_eq!(
            text(attempt(Operation::Monitor, 2000, 3, Some(7), "")),
            "one 2s-interval monitor on a returned 'not running' at T"
        );
        assert_eq!(
            text(attempt(Operation::Promote, 0, 160, Some(1), "no data")),
            "one promote on a returned 'error' (no data) at T after 160ms"
        );
        assert_eq!(
            text(attempt(Operation::Start, 0, 90_000, None, "")),
            "one start on a could not be executed (Timed Out) at T after 1m30s"
        );
    }
}
