//! The operations of a primitive.

use std::collections::HashSet;
use std::time::Duration;

use cluster_model::{Agent, OnFail, Operation, Role};
use jiff::ZonedDateTime;
use support::Risk;

use super::dates;
use super::pairs::{Pairs, Sets};
use super::reader::{Reader, Setting};
use super::rules::Subject;
use crate::dialect::Dialect;
use crate::element::Element;
use crate::table::{self, Scope};
use crate::value::role;

const OP: Scope<'static> = Scope::Attribute("op");

/// The attributes of an `<op>` that can also be meta-attributes and defaults.
const OPTIONS: [&str; 7] =
    ["timeout", "enabled", "on-fail", "start-delay", "interval-origin", "record-pending", "role"];

pub fn defaults<'a>(reader: &mut Reader<'a>, section: &'a Element) -> Sets<'a> {
    let owner = reader.child(section, "op_defaults");
    let sets = Sets::read(reader, owner.as_slice(), "meta_attributes", Some(OP));
    // The defaults are checked even if there is no resource.
    operation(reader, "monitor", Duration::ZERO, &sets.possible_pairs(), true);
    sets
}

/// `owners` are the primitive's template, if it has one, and the primitive.
pub fn read<'a>(
    reader: &mut Reader<'a>,
    owners: &[&'a Element],
    agent: &Agent,
    defaults: &Sets<'a>,
    is_fencing_enabled: bool,
) -> Vec<Operation> {
    if reader.is_exhausted() {
        return Operation::STANDARD_ACTIONS.map(Operation::new).into();
    }
    let mut operations: Vec<Operation> = Vec::new();
    let mut seen: HashSet<(&str, Duration)> = HashSet::new();
    for op in elements(reader, owners) {
        let interval = reader.attribute(op, "interval").and_then(|own| reader.duration(own));
        let name = reader.required(op, "name");
        let interval = interval.unwrap_or_default();
        let Some(name) = name.filter(|name| reader.has_room_for(name.value.len() + op.id().len())) else {
            reader.skip(op);
            continue;
        };
        check_action(reader, name, interval);
        let subject =
            Subject { agent: Some(agent), operation: Some((name.value, interval)), ..Subject::default() };
        let mut meta = Sets::read(reader, &[op], "meta_attributes", Some(OP)).pairs(reader, &subject);
        if reader.dialect() < Dialect::V2_1_7 {
            // In an `<op>`, these releases let each pair override those that they have read before.
            meta = meta.reversed();
        } else {
            refuse_options_by_node(reader, op);
        }
        let pairs = Pairs::of(OPTIONS.into_iter().filter_map(|name| reader.attribute(op, name)))
            .before(&meta)
            .before(&defaults.pairs(reader, &subject));
        let parameters = Sets::read(reader, &[op], "instance_attributes", Some(OP));
        check_parameters(reader, op, &parameters.possible_pairs());
        let operation = Operation {
            id: Some(op.id().to_owned()),
            role: reader.choice(op, "role").and_then(role),
            parameters: parameters.for_nodes(reader),
            ..operation(reader, name.value, interval, &pairs, is_fencing_enabled)
        };
        // A disabled action still runs when it is needed, but with the defaults.
        if !operation.is_enabled && interval.is_zero() {
            continue;
        }
        if !seen.insert((name.value, interval)) {
            reader.invalid(op, "op", Risk::Degraded, "another one has the same name and interval".to_owned());
        }
        operations.push(operation);
    }
    for name in
        Operation::STANDARD_ACTIONS.into_iter().filter(|name| !seen.contains(&(*name, Duration::ZERO)))
    {
        let subject =
            Subject { agent: Some(agent), operation: Some((name, Duration::ZERO)), ..Subject::default() };
        let pairs = defaults.pairs(reader, &subject);
        operations.push(Operation {
            is_enabled: true,
            ..operation(reader, name, Duration::ZERO, &pairs, is_fencing_enabled)
        });
    }
    operations
}

/// Since 2.1.7, Pacemaker evaluates an operation's own meta-attributes for each node.
fn refuse_options_by_node<'a>(reader: &mut Reader<'a>, op: &'a Element) {
    if op.all("meta_attributes").flat_map(Element::descendants).any(|inner| inner.name == "expression") {
        let reason =
            "an operation has the same options on all nodes, so such an expression sees no attribute";
        reader.unsupported(op, "a rule on node attributes", Risk::Degraded, reason);
    }
}

/// The primitive's `<op>`s, and then those of its template for which it has none with the same name and role.
fn elements<'a>(reader: &mut Reader<'a>, owners: &[&'a Element]) -> Vec<&'a Element> {
    let key = |op: &'a Element| {
        let is_special = |own: &Role| matches!(own, Role::Promoted | Role::Stopped);
        (op.get("name"), op.get("role").and_then(role).filter(is_special))
    };
    let mut all: Vec<&Element> = Vec::new();
    for owner in owners.iter().rev() {
        let overridden: HashSet<(Option<&str>, Option<Role>)> = all.iter().map(|op| key(op)).collect();
        if let Some(list) = reader.child(owner, "operations").and_then(|list| reader.resolve(list)) {
            all.extend(reader.children(list, "op").into_iter().filter(|op| !overridden.contains(&key(op))));
        }
    }
    all
}

fn operation<'a>(
    reader: &mut Reader<'a>,
    name: &str,
    interval: Duration,
    pairs: &Pairs<'a>,
    is_fencing_enabled: bool,
) -> Operation {
    pairs.flag(reader, "record-pending");
    let delay = pairs.duration(reader, "start-delay");
    let origin = pairs.value(reader, "interval-origin", dates::time);
    let timeout = pairs.duration(reader, "timeout").filter(|timeout| !timeout.is_zero());
    Operation {
        interval,
        timeout: timeout.unwrap_or(Operation::DEFAULT_TIMEOUT),
        on_fail: on_fail(reader, name, pairs, is_fencing_enabled),
        is_enabled: pairs.flag(reader, "enabled") != Some(false),
        start_delay: delay.or_else(|| delay_until_next(&origin?, interval, reader.now())).unwrap_or_default(),
        meta: pairs.effective(reader),
        ..Operation::new(name)
    }
}

/// The time from `now` until the next multiple of `interval` before or after `origin`.
fn delay_until_next(origin: &ZonedDateTime, interval: Duration, now: &ZonedDateTime) -> Option<Duration> {
    let ahead_s = origin.timestamp().as_second() - now.timestamp().as_second();
    let delay_s = ahead_s.checked_rem_euclid(interval.as_secs().try_into().ok()?)?;
    Some(Duration::from_secs(delay_s.unsigned_abs()))
}

/// The configured value, even if it cannot apply: the scheduler knows what Pacemaker does instead.
fn on_fail<'a>(
    reader: &mut Reader<'a>,
    action: &str,
    pairs: &Pairs<'a>,
    is_fencing_enabled: bool,
) -> Option<OnFail> {
    let on_fail = match pairs.word(reader, "on-fail")? {
        "ignore" => OnFail::Ignore,
        "demote" => OnFail::Demote,
        "restart-container" => OnFail::RestartContainer,
        "migrate" => OnFail::Migrate,
        "block" => OnFail::Block,
        "stop" => OnFail::Stop,
        "standby" => OnFail::Standby,
        "fence" => OnFail::Fence,
        _ => OnFail::Restart,
    };
    let setting = pairs.setting(reader, "on-fail")?;
    // A default for all operations is not wrong just because it cannot apply to one of them.
    let is_own = setting.element.name == "op";
    let reason = match (on_fail, action) {
        (OnFail::Fence, _) if !is_fencing_enabled => "it needs stonith-enabled=true",
        (OnFail::Restart | OnFail::Stop | OnFail::Standby, "stop") if is_own => {
            "after a failed stop, only block, fence and ignore are possible"
        }
        (OnFail::Demote, _) if is_own && !["monitor", "promote"].contains(&action) => {
            "it applies only to a promotion, and to the monitor of the promoted role"
        }
        _ => return Some(on_fail),
    };
    reader.unsupported(setting.element, setting, Risk::Degraded, reason);
    Some(on_fail)
}

/// Misspelt options are left to be reported.
fn check_parameters<'a>(reader: &mut Reader<'a>, op: &'a Element, pairs: &Pairs<'a>) {
    for option in pairs.take_all(reader, |name| table::find(OP, name).is_some()) {
        let reason = "it is an option of the operation, not a parameter".to_owned();
        reader.invalid(op, option.name, Risk::Degraded, reason);
    }
    pairs.take_all(reader, |name| table::misspelt(OP, name).is_none());
}

/// An agent may have actions of its own, which the cluster calls only if they recur.
fn check_action<'a>(reader: &mut Reader<'a>, name: Setting<'a>, interval: Duration) {
    let scope = Scope::Value("op/name");
    if name.value != "monitor" && Operation::STANDARD_ACTIONS.contains(&name.value) && !interval.is_zero() {
        reader.invalid(name.element, "interval", Risk::Degraded, "this action cannot recur".to_owned());
    }
    if table::find(scope, name.value).is_some_and(|row| row.names().any(|own| own == name.value)) {
        return;
    }
    match table::misspelt(scope, name.value) {
        Some(known) => {
            let reason = format!("there is no such action; did you mean {known}?");
            reader.unsupported(name.element, "op", Risk::Degraded, &reason);
        }
        None if interval.is_zero() => reader.warn(name.element, "op", "the cluster never calls this action"),
        None => {}
    }
}
