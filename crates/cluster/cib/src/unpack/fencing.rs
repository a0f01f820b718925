//! Fence devices and the fencing topology.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_resources::{Configuration, FenceAction, FenceDevice, FenceLevel, INFINITY, Location, Role};
use support::Risk;

use super::reader::{Pairs, Reader, Setting};
use super::table::{self, Scope};
use crate::element::Element;
use crate::value;

/// Twice Pacemaker's default: a cloud gives a hung server a minute to shut down.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Pacemaker's limit.
const LEVELS_MAX: u32 = 9;

/// `timeout` is `stonith-timeout`.
pub fn device<'a>(
    reader: &mut Reader<'a>,
    element: &'a Element,
    pairs: &Pairs<'a>,
    timeout: Option<Duration>,
) -> FenceDevice {
    let is_for_agent = |name: &str| {
        !name.to_ascii_lowercase().starts_with("pcmk") && table::find(Scope::FenceParameter, name).is_none()
    };
    let mut parameters: BTreeMap<String, String> = reader.take_all(pairs, is_for_agent);
    let hostlist: Option<String> = parameters.remove("hostlist");
    let list: Option<&str> =
        reader.take(pairs, "pcmk_host_list").map(|list| list.value).or(hostlist.as_deref());
    let map: Option<Setting<'a>> = reader.take(pairs, "pcmk_host_map");
    let ports: BTreeMap<String, String> = map
        .and_then(|map| reader.parse(map, Risk::Unsafe, "a list such as a:1;b:2,3", host_map))
        .unwrap_or_default();
    let names = list.unwrap_or_default().split(|c: char| c.is_whitespace() || ",;".contains(c));
    let listed: BTreeSet<String> = names
        .filter(|name| !name.is_empty())
        .map(str::to_ascii_lowercase)
        .chain(ports.keys().cloned())
        .collect();
    let port_parameter: Option<String> = match reader.take(pairs, "pcmk_host_argument").map(|name| name.value)
    {
        Some("none") => None,
        Some(name) => Some(name.to_owned()),
        None => (!parameters.contains_key("plug")).then(|| "port".to_owned()),
    };
    let port_parameter: Option<String> = port_parameter.filter(|name| !parameters.contains_key(name));
    let check: Option<Setting<'a>> = reader.take(pairs, "pcmk_host_check");
    let has_fixed_port = ["plug", "port", "uuid"].iter().any(|name| parameters.contains_key(*name));
    let is_listed = list.is_some() || map.is_some();
    let targets: Option<BTreeSet<String>> = match check.and_then(|check| reader.word(check)) {
        Some("none") => None,
        Some("static-list") => Some(listed),
        _ if !is_listed && (has_fixed_port || check.is_some() && port_parameter.is_none()) => {
            let reason = "it would act on the same port for every node; add pcmk_host_list";
            reader.unsupported(element, "a fence device without a host list", Risk::Unsafe, reason);
            None
        }
        _ => is_listed.then_some(listed),
    };
    // The deprecated parameter `action` replaces both ways of fencing, unless it is the default.
    let legacy: Option<String> = parameters.remove("action").filter(|action| action != "reboot");
    let actions = ["reboot", "off", "on", "monitor"].map(|standard| {
        let legacy: Option<&str> = legacy.as_deref().filter(|_| ["reboot", "off"].contains(&standard));
        let name = reader.take(pairs, &format!("pcmk_{standard}_action")).map(|name| name.value);
        let own =
            reader.take(pairs, &format!("pcmk_{standard}_timeout")).and_then(|own| reader.duration(own));
        let timeout = [own, timeout].into_iter().flatten().find(|timeout| !timeout.is_zero());
        (
            standard,
            FenceAction {
                name: name.or(legacy).unwrap_or(standard).to_owned(),
                timeout: timeout.unwrap_or(TIMEOUT),
            },
        )
    });
    for (_, action) in actions.iter().filter(|(standard, _)| ["reboot", "off"].contains(standard)) {
        if ["on", "status", "monitor", "list", "metadata"].contains(&action.name.as_str()) {
            let reason = "this action succeeds without fencing the node";
            reader.unsupported(element, format!("the fencing action {}", action.name), Risk::Unsafe, reason);
        }
    }
    let delays = reader.take(pairs, "pcmk_delay_base");
    let expected = "a duration, or a list such as a:0s;b:5s,";
    FenceDevice {
        id: element.id().to_owned(),
        agent: element.get("type").unwrap_or_default().to_owned(),
        parameters,
        targets,
        ports,
        port_parameter,
        actions: actions.into(),
        delays: delays
            .and_then(|delays| reader.parse(delays, Risk::Degraded, expected, base_delays))
            .unwrap_or_default(),
        delay_max: reader
            .take(pairs, "pcmk_delay_max")
            .and_then(|max| reader.duration(max))
            .unwrap_or_default(),
    }
}

/// `a:1;b:2,3`. A comma separates the ports of one node, and a backslash protects the next character.
fn host_map(text: &str) -> Option<BTreeMap<String, String>> {
    let mut map: BTreeMap<String, String> = BTreeMap::new();
    let (mut node, mut word): (Option<String>, String) = (None, String::new());
    let mut characters = text.chars().chain([';']);
    while let Some(c) = characters.next() {
        match c {
            '\\' => word.push(characters.next()?),
            ':' | '=' if node.is_none() => node = Some(std::mem::take(&mut word).to_ascii_lowercase()),
            // Earlier versions of Lockstep took `a:1,b:2` for two nodes.
            ':' | '=' if word.contains(',') => {
                let (ports, next) = word.rsplit_once(',')?;
                map.insert(node.replace(next.to_ascii_lowercase())?, ports.to_owned());
                word.clear();
            }
            ';' | ' ' | '\t' | '\n' => match (node.take(), std::mem::take(&mut word)) {
                (None, word) if word.is_empty() => {}
                (Some(node), ports) if !node.is_empty() && !ports.is_empty() => drop(map.insert(node, ports)),
                _ => return None,
            },
            _ => word.push(c),
        }
    }
    (node.is_none() && word.is_empty()).then_some(map)
}

fn base_delays(text: &str) -> Option<BTreeMap<String, Duration>> {
    if let Some(delay) = value::duration(text) {
        return Some(BTreeMap::from([(String::new(), delay)]));
    }
    host_map(text)?.into_iter().map(|(node, delay)| Some((node, value::duration(&delay)?))).collect()
}

/// Reads the levels, and withdraws the devices that location constraints disable.
pub fn topology<'a>(reader: &mut Reader<'a>, section: &'a Element, configuration: &mut Configuration) {
    let mut devices: Vec<FenceDevice> = std::mem::take(&mut configuration.fencing.devices);
    devices.retain(|device| is_allowed_somewhere(configuration, &device.id));
    configuration.fencing.devices = devices;
    let Some(topology) = reader.child(section, "fencing-topology") else { return };
    // Levels with the same target and index add up.
    let mut levels: BTreeMap<(u32, String), Vec<String>> = BTreeMap::new();
    for level in reader.children(topology, "fencing-level") {
        let in_range = |text: &str| text.parse::<u32>().ok().filter(|index| (1..=LEVELS_MAX).contains(index));
        let index = reader
            .required(level, "index")
            .and_then(|index| reader.parse(index, Risk::Unsafe, "a number from 1 to 9", in_range));
        let devices: Vec<&str> =
            reader.required(level, "devices").map_or(Vec::new(), |list| list.value.split(',').collect());
        for id in devices
            .iter()
            .filter(|id| configuration.primitive(id).is_none_or(|found| found.class != "stonith"))
        {
            reader.invalid(
                level,
                format!("device {id}"),
                Risk::Degraded,
                "there is no fence device with this id".to_owned(),
            );
        }
        if ["target-pattern", "target-attribute"].iter().all(|other| level.get(other).is_none())
            && let (Some(target), Some(index)) = (reader.required(level, "target"), index)
        {
            let key: (u32, String) = (index, target.value.to_ascii_lowercase());
            levels.entry(key).or_default().extend(devices.into_iter().map(str::to_owned));
        }
    }
    let levels = levels.into_iter().map(|((_, target), devices)| FenceLevel { target, devices });
    configuration.fencing.levels = levels.collect();
}

/// Any member runs any device, so only a ban from all nodes disables one.
fn is_allowed_somewhere(configuration: &Configuration, id: &str) -> bool {
    let is_about_it = |location: &&Location| {
        let members: &[usize] = &configuration.units[location.what.unit].members;
        let is_it = |member: &usize| configuration.primitives[*member].id == id;
        location.what.role == Role::Started
            && location.what.member.map_or(members.iter().any(is_it), |member| is_it(&member))
    };
    let allows = |node: &String| {
        let locations = configuration
            .locations
            .iter()
            .filter(is_about_it)
            .filter(|location| location.nodes.contains(node));
        let scores: Vec<i64> = locations.map(|location| location.score.into()).collect();
        let is_banned = scores.contains(&(-INFINITY).into()) || scores.iter().sum::<i64>() < 0;
        !(is_banned || configuration.is_opt_in && scores.is_empty())
    };
    // Nodes enter the CIB when they first join, so with fewer than two the list says too little.
    configuration.nodes.len() < 2 || configuration.nodes.iter().any(allows)
}
