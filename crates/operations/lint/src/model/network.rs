//! The server's name, /etc/hosts and static IPv4 addresses. Nothing is looked up.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use os::host::is_same_host;

use super::Value;
use crate::input::{Document, Location, Root};
use crate::{Code, Report};

/// The limit on lines of /etc/hosts that are kept for one name.
const ENTRIES_PER_NAME_MAX: usize = 16;

#[derive(Default)]
pub struct Network {
    pub hostname: Option<Value>,
    /// The lines of /etc/hosts by name in lower case.
    pub hosts: BTreeMap<String, Vec<(IpAddr, Location)>>,
    pub interfaces: Vec<Interface>,
    /// The subnets that the commands of a runbook create, if lint is checking a runbook.
    pub subnets: Vec<Ipv4Net>,
}

pub struct Interface {
    /// The network interface's name, or `None` if its configuration file selects it by other properties.
    pub name: Option<String>,
    pub address: Ipv4Net,
}

impl Network {
    /// The IPv4 lines of /etc/hosts with this name, in order.
    pub fn entries(&self, name: &str) -> Vec<(Ipv4Addr, &Location)> {
        let all = self.hosts.get(&name.to_ascii_lowercase()).into_iter().flatten();
        all.filter_map(|(address, at)| Some((ipv4(*address)?, at))).collect()
    }

    /// The address for `name`, which is an IPv4 literal or a name in the checked server's /etc/hosts. DNS is
    /// not used.
    pub fn resolve(&self, name: &str) -> Option<Ipv4Addr> {
        name.parse().ok().or_else(|| Some(self.entries(name).first()?.0))
    }

    /// The interface whose subnet contains `address` most narrowly.
    pub fn interface_to(&self, address: Ipv4Addr) -> Option<&Interface> {
        let reaching = self.interfaces.iter().filter(|interface| interface.address.contains(&address));
        reaching.max_by_key(|interface| interface.address.prefix_len())
    }

    pub fn is_this_host(&self, name: &str) -> bool {
        self.hostname.as_ref().is_some_and(|own| is_same_host(&own.text, name))
    }

    fn add_interface(&mut self, name: Option<&str>, address: Option<Ipv4Net>) {
        // eth0:1 is a label on eth0.
        let name = name.filter(|name| !name.contains(['*', ' '])).and_then(|name| name.split(':').next());
        self.interfaces.extend(address.map(|address| Interface { name: name.map(Into::into), address }));
    }

    fn read_hosts(&mut self, document: &Document, report: &mut Report) {
        for (at, words) in document.map(|line| line.replacen('#', " #", 1)).records() {
            let Ok(address) = words[0].split('%').next().unwrap_or_default().parse() else {
                report.add(
                    Code::HostsMalformed,
                    &at,
                    "this line does not start with an IP address, so it is ignored",
                );
                continue;
            };
            for name in &words[1..] {
                let entries = self.hosts.entry(name.to_ascii_lowercase()).or_default();
                if entries.len() < ENTRIES_PER_NAME_MAX {
                    entries.push((address, at.clone()));
                }
            }
        }
    }

    /// Reads addresses in the format of interfaces(5).
    fn read_ifupdown(&mut self, document: &Document) {
        let records: Vec<_> = document.records().map(|(_, words)| words).collect();
        for stanza in records.chunk_by(|_, next| next[0] != "iface") {
            let value = |key| stanza.iter().find(|words| words[0] == key)?.get(1).copied();
            for address in
                stanza.iter().filter(|words| words[0] == "address").filter_map(|words| words.get(1))
            {
                self.add_interface(value("iface"), subnet(address, value("netmask")));
            }
        }
    }

    /// Reads the `addresses` of each device in netplan's block-style YAML.
    fn read_netplan(&mut self, document: &Document) {
        let mut keys: Vec<(usize, &str)> = Vec::new();
        let has_names = !document.text.contains("match:");
        for line in document.text.lines().filter_map(|line| line.split('#').next()) {
            let content = line.trim_start();
            if let Some((key, _)) = content.split_once(':')
                && !content.starts_with('-')
            {
                let indent = line.len() - content.len();
                keys.retain(|(outer, _)| *outer < indent);
                keys.push((indent, key));
            }
            if let [_, _, (_, name), (_, "addresses")] = keys[..] {
                for word in content.split(|c: char| !c.is_ascii_digit() && !"./".contains(c)) {
                    self.add_interface(has_names.then_some(name), word.parse().ok());
                }
            }
        }
    }

    /// Reads addresses in the format of nm-settings-keyfile(5): `address1=ADDRESS/PREFIX,GATEWAY`.
    fn read_keyfile(&mut self, document: &Document) {
        let name = document.variable("interface-name").map(|(_, value)| value);
        for (key, value) in document.text.lines().filter_map(|line| line.trim().split_once('=')) {
            if key.starts_with("address") {
                self.add_interface(name, value.split([',', ';']).next().and_then(|text| text.parse().ok()));
            }
        }
    }

    /// Reads addresses from Red Hat's ifcfg files and from systemd.network(5) files.
    fn read_assignments(&mut self, document: &Document) {
        let value = |key: &str| document.variable(key).map(|(_, value)| value);
        let name = value("DEVICE").or(value("Name"));
        let mask = value("PREFIX").or(value("NETMASK"));
        for (key, address) in document.text.lines().filter_map(|line| line.trim().split_once('=')) {
            if key == "Address" || key.starts_with("IPADDR") {
                self.add_interface(name, subnet(address.trim_matches(['"', '\'']), mask));
            }
        }
    }
}

pub fn read(root: &Root, report: &mut Report) -> Network {
    let debian =
        || root.document("/etc/hostname")?.records().next().map(|(at, words)| Value::new(words[0], at));
    let red_hat = || {
        root.optional("/etc/sysconfig/network")?.variable("HOSTNAME").map(|(at, name)| Value::new(name, at))
    };
    let hostname = debian().or_else(red_hat).filter(|name| !is_loopback(&name.text));
    let mut network = Network { hostname, ..Network::default() };
    if let Some(hosts) = root.document("/etc/hosts") {
        network.read_hosts(&hosts, report);
    }
    // These only add precision, and are often readable by root alone.
    let files = |patterns: &[&str]| -> Vec<_> {
        patterns
            .iter()
            .flat_map(|pattern| root.glob(pattern))
            .filter_map(|path| root.optional(path))
            .collect()
    };
    for file in files(&["/etc/network/interfaces", "/etc/network/interfaces.d/*"]) {
        network.read_ifupdown(&file);
    }
    for file in files(&["/etc/netplan/*.yaml"]) {
        network.read_netplan(&file);
    }
    for file in files(&["/etc/sysconfig/network-scripts/ifcfg-*", "/etc/systemd/network/*.network"]) {
        network.read_assignments(&file);
    }
    for file in files(&["/etc/NetworkManager/system-connections/*.nmconnection"]) {
        network.read_keyfile(&file);
    }
    network
}

/// Parses `10.0.0.1`, `10.0.0.1/24` or `10.0.0.1/255.255.255.0`. The mask may also be given separately.
pub fn subnet(text: &str, mask: Option<&str>) -> Option<Ipv4Net> {
    let (address, mask) = text.split_once('/').unwrap_or((text, mask.unwrap_or("32")));
    let length = mask.parse().ok().or_else(|| ipnet::ipv4_mask_to_prefix(mask.parse().ok()?).ok())?;
    Ipv4Net::new(address.parse().ok()?, length).ok()
}

pub fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}

pub fn is_address(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
}

pub fn is_loopback(name: &str) -> bool {
    is_same_host(name, "localhost") || name.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
