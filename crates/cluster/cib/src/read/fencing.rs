//! The parameters of fence devices, and the fencing topology.

use std::collections::HashSet;
use std::time::Duration;

use cluster_model::{Configuration, FenceLevel, FenceTarget, host_map};
use support::Risk;

use super::pairs::Pairs;
use super::reader::Reader;
use super::rules;
use crate::element::Element;
use crate::table::{self, Scope};
use crate::value;

/// Pacemaker's limit.
const LEVELS_MAX: u32 = 9;

const ACTIONS: [&str; 6] = ["reboot", "off", "on", "monitor", "list", "status"];

/// Reports the parameters of a fence device that are invalid, or with which it would not fence the right node.
pub fn check_device<'a>(reader: &mut Reader<'a>, element: &'a Element, pairs: &Pairs<'a>) {
    pairs.take_all(reader, |name| {
        !name.to_ascii_lowercase().starts_with("pcmk") && table::find(Scope::FenceParameter, name).is_none()
    });
    pairs.text(reader, "provides");
    check_targets(reader, element, pairs);
    // The deprecated parameter `action` replaces both ways of fencing.
    let legacy = pairs.text(reader, "action");
    for action in ACTIONS {
        pairs.duration(reader, &format!("pcmk_{action}_timeout"));
        pairs.count(reader, &format!("pcmk_{action}_retries"), Risk::Degraded);
        let name = pairs.text(reader, &format!("pcmk_{action}_action")).or(legacy);
        if let ("reboot" | "off", Some(name @ ("on" | "status" | "monitor" | "list" | "metadata"))) =
            (action, name)
        {
            let reason = "this action succeeds without fencing the node";
            reader.unsupported(element, format!("the fencing action {name}"), Risk::Unsafe, reason);
        }
    }
    pairs.score(reader, "pcmk_action_limit");
    pairs.duration(reader, "pcmk_delay_max");
    pairs.value(reader, "pcmk_delay_base", |reader, delays| {
        reader.parse(delays, Risk::Degraded, "a duration, or a list such as a:0s;b:5s,", |text| {
            let is_duration = |text: &str| value::duration(text).is_some();
            (is_duration(text) || host_map::parse(text)?.values().all(|delay| is_duration(delay)))
                .then_some(())
        })
    });
}

/// `stonith-watchdog-timeout`, as [`cluster_model::ClusterOptions`] holds it.
pub fn watchdog_timeout<'a>(reader: &mut Reader<'a>, pairs: &Pairs<'a>) -> Option<Duration> {
    let parse = |text: &str| {
        let magnitude = text.trim().strip_prefix('-');
        let timeout = value::duration(magnitude.unwrap_or(text))?;
        Some((!timeout.is_zero()).then_some(if magnitude.is_some() { Duration::ZERO } else { timeout }))
    };
    let [old, new] = ["stonith-watchdog-timeout", "fencing-watchdog-timeout"].map(|name| {
        pairs.value(reader, name, |reader, timeout| {
            reader.parse(timeout, Risk::Degraded, "a duration or -1", parse)
        })
    });
    new.or(old).flatten()
}

fn check_targets<'a>(reader: &mut Reader<'a>, element: &'a Element, pairs: &Pairs<'a>) {
    pairs.value(reader, "pcmk_host_map", |reader, map| {
        reader.parse(map, Risk::Unsafe, "a list such as a:1;b:2,3", host_map::parse)
    });
    let check = pairs.word(reader, "pcmk_host_check");
    let argument = pairs.text(reader, "pcmk_host_argument");
    let mut has = |name: &str| pairs.text(reader, name).is_some();
    let is_listed = ["pcmk_host_list", "pcmk_host_map", "hostlist"].map(&mut has).contains(&true);
    let has_fixed_port = ["plug", "port", "uuid"].map(&mut has).contains(&true);
    let passes_no_port = argument.is_some_and(|name| name == "none" || has(name));
    if !is_listed
        && !matches!(check, Some("none" | "static-list"))
        && (has_fixed_port || check.is_some() && passes_no_port)
    {
        let reason = "it would act on the same port for every node; add pcmk_host_list";
        reader.unsupported(element, "a fence device without a host list", Risk::Unsafe, reason);
    }
}

pub fn topology<'a>(
    reader: &mut Reader<'a>,
    section: &'a Element,
    configuration: &Configuration,
) -> Vec<FenceLevel> {
    let Some(topology) = reader.child(section, "fencing-topology") else { return Vec::new() };
    let devices = configuration.primitives().filter(|primitive| primitive.is_fence_device());
    let mut known: HashSet<&str> = devices.map(|device| device.id.as_str()).collect();
    // The watchdog is a device even without a resource.
    if configuration.primitives().all(|primitive| primitive.agent.name != "fence_watchdog") {
        known.extend(configuration.options.watchdog_timeout.map(|_| "watchdog"));
    }
    let levels = reader.children(topology, "fencing-level");
    levels.into_iter().filter_map(|element| level(reader, element, &known)).collect()
}

fn level<'a>(reader: &mut Reader<'a>, element: &'a Element, known: &HashSet<&str>) -> Option<FenceLevel> {
    let in_range = |text: &str| text.parse::<u32>().ok().filter(|index| (1..=LEVELS_MAX).contains(index));
    let index = reader
        .required(element, "index")
        .and_then(|index| reader.parse(index, Risk::Unsafe, "a number from 1 to 9", in_range));
    let list = reader.required(element, "devices");
    let devices: Vec<String> =
        list.iter().flat_map(|list| list.value.split(',')).map(str::to_owned).collect();
    for id in devices.iter().filter(|id| !known.contains(id.as_str())) {
        let reason = "there is no fence device with this id".to_owned();
        reader.invalid(element, format!("device {id}"), Risk::Degraded, reason);
    }
    Some(FenceLevel { target: target(reader, element)?, index: index?, devices })
}

fn target<'a>(reader: &mut Reader<'a>, level: &'a Element) -> Option<FenceTarget> {
    if level.get("target").is_none() {
        if let Some(pattern) = reader.attribute(level, "target-pattern") {
            rules::pattern(reader, pattern, pattern.value)?;
            return Some(FenceTarget::Pattern(pattern.value.to_owned()));
        }
        if let Some(name) = reader.attribute(level, "target-attribute") {
            let value = reader.required(level, "target-value")?.value.to_owned();
            return Some(FenceTarget::Attribute { name: name.value.to_owned(), value });
        }
    }
    Some(FenceTarget::Node(reader.required(level, "target")?.value.to_owned()))
}
