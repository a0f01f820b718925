//! The operations of a primitive.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_resources::Operation::{self, Demote, Monitor, Promote, Start, Stop};
use cluster_resources::{MonitorOp, OnFail, OperationOptions};
use support::{Risk, Support};

use super::reader::{Pairs, Reader, Setting};
use super::table::{self, Scope};
use crate::element::Element;
use crate::value;

/// Pacemaker's default.
const TIMEOUT: Duration = Duration::from_secs(20);

const OPERATIONS: [Operation; 5] = [Monitor, Start, Stop, Promote, Demote];

const OP: Scope<'static> = Scope::Attribute("op");

/// What `op_defaults` can say, too.
#[derive(Clone, Copy, Default)]
pub struct Options<'a> {
    timeout: Option<Duration>,
    is_enabled: Option<bool>,
    on_fail: Option<(OnFail, Setting<'a>)>,
}

#[derive(Default)]
pub struct Operations {
    pub timeouts: BTreeMap<Operation, Duration>,
    pub monitors: Vec<MonitorOp>,
    pub options: BTreeMap<(Operation, Duration), OperationOptions>,
    pub notify_timeout: Duration,
}

pub fn defaults<'a>(reader: &mut Reader<'a>, section: &'a Element) -> Options<'a> {
    reader
        .child(section, "op_defaults")
        .map(|owner| Options::default().overridden(reader, owner))
        .unwrap_or_default()
}

impl<'a> Options<'a> {
    fn overridden(self, reader: &mut Reader<'a>, owner: &'a Element) -> Self {
        let pairs: Pairs<'a> = reader.pairs(owner, "meta_attributes", Some(OP));
        let [timeout, enabled, on_fail] = ["timeout", "enabled", "on-fail"].map(|name| {
            let attribute = if owner.name == "op" { reader.attribute(owner, name) } else { None };
            attribute.or(reader.take(&pairs, name))
        });
        let on_fail = on_fail.and_then(|setting| match reader.word(setting)? {
            "block" => Some((OnFail::Block, setting)),
            "stop" => Some((OnFail::Stop, setting)),
            "fence" => Some((OnFail::Fence, setting)),
            _ => Some((OnFail::Restart, setting)),
        });
        let timeout =
            timeout.and_then(|timeout| reader.duration(timeout)).filter(|timeout| !timeout.is_zero());
        Self {
            timeout: timeout.or(self.timeout),
            is_enabled: enabled.and_then(|enabled| reader.boolean(enabled)).or(self.is_enabled),
            on_fail: on_fail.or(self.on_fail),
        }
    }

    fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT)
    }

    fn on_fail(&self, reader: &mut Reader<'a>, operation: Operation, is_fencing_disabled: bool) -> OnFail {
        let Some((on_fail, setting)) = self.on_fail else { return OnFail::Restart };
        let (reason, instead) = match (on_fail, operation) {
            (OnFail::Fence, Stop) if is_fencing_disabled => ("it needs stonith-enabled=true", OnFail::Block),
            (OnFail::Fence, _) if is_fencing_disabled => ("it needs stonith-enabled=true", OnFail::Stop),
            // A default for all operations is not wrong just because it cannot apply to a stop.
            (OnFail::Restart | OnFail::Stop, Stop) if setting.element.name == "op" => {
                ("after a failed stop, only block and fence are possible", OnFail::Restart)
            }
            (OnFail::Stop, Stop) => return OnFail::Restart,
            _ => return on_fail,
        };
        reader.unsupported(setting.element, setting, Risk::Degraded, reason);
        instead
    }
}

pub fn read<'a>(
    reader: &mut Reader<'a>,
    primitive: &'a Element,
    defaults: &Options<'a>,
    is_fencing_disabled: bool,
) -> Operations {
    let mut operations = Operations { notify_timeout: defaults.timeout(), ..Operations::default() };
    for operation in OPERATIONS {
        let on_fail: OnFail = defaults.on_fail(reader, operation, is_fencing_disabled);
        operations.timeouts.insert(operation, defaults.timeout());
        operations
            .options
            .insert((operation, Duration::ZERO), OperationOptions { on_fail, parameters: BTreeMap::new() });
    }
    let list = reader.child(primitive, "operations").and_then(|list| reader.resolve(list));
    let mut seen: BTreeSet<(&str, Duration)> = BTreeSet::new();
    for op in list.map(|list| reader.children(list, "op")).unwrap_or_default() {
        let options: Options<'a> = defaults.overridden(reader, op);
        let pairs: Pairs<'a> = reader.pairs(op, "instance_attributes", Some(OP));
        let parameters: BTreeMap<String, String> = parameters(reader, op, &pairs);
        let role = reader.choice(op, "role").and_then(super::role);
        let interval = reader.attribute(op, "interval").and_then(|interval| reader.duration(interval));
        let (Some(name), Some(interval)) = (reader.required(op, "name"), interval) else { continue };
        // The first run of a recurring operation waits for its interval anyway.
        if op.get("start-delay").and_then(value::duration).is_some_and(|delay| delay <= interval) {
            reader.attribute(op, "start-delay");
        }
        if !seen.insert((name.value, interval)) {
            reader.invalid(op, "op", Risk::Degraded, "another one has the same name and interval".to_owned());
        }
        if options.is_enabled == Some(false) || role.is_none() && op.get("role").is_some() {
            continue;
        }
        if name.value != "monitor" && !interval.is_zero() {
            reader.unsupported(op, "interval", Risk::Degraded, "only a monitor can recur");
        }
        let Some(operation) = OPERATIONS.into_iter().find(|operation| operation.name() == name.value) else {
            match name.value {
                "notify" => operations.notify_timeout = options.timeout(),
                _ => other_action(reader, name),
            }
            continue;
        };
        let interval: Duration = if operation == Monitor { interval } else { Duration::ZERO };
        if interval.is_zero() {
            operations.timeouts.insert(operation, options.timeout());
        } else {
            operations.monitors.push(MonitorOp { interval, timeout: options.timeout(), role });
        }
        let on_fail: OnFail = options.on_fail(reader, operation, is_fencing_disabled);
        operations.options.insert((operation, interval), OperationOptions { on_fail, parameters });
    }
    operations
}

/// The parameters of an operation. Misspelt options are left to be reported.
fn parameters<'a>(reader: &mut Reader<'a>, op: &'a Element, pairs: &Pairs<'a>) -> BTreeMap<String, String> {
    for name in reader.take_all(pairs, |name| table::find(OP, name).is_some()).into_keys() {
        reader.invalid(
            op,
            name,
            Risk::Degraded,
            "it is an option of the operation, not a parameter".to_owned(),
        );
    }
    reader.take_all(pairs, |name| table::misspelt(OP, name).is_none() && table::find(OP, name).is_none())
}

/// An agent may have actions of its own, which the cluster never calls.
fn other_action<'a>(reader: &mut Reader<'a>, name: Setting<'a>) {
    let scope = Scope::Value("op/name");
    if table::find(scope, name.value).is_some_and(|row| matches!(row.support(), Support::NoEffect(_))) {
        return;
    }
    match table::misspelt(scope, name.value) {
        Some(known) => {
            reader.unsupported(
                name.element,
                "op",
                Risk::Degraded,
                &format!("there is no such action; did you mean {known}?"),
            );
        }
        None => reader.warn(name.element, "op", "the cluster never calls this action"),
    }
}
