//! The names and addresses of nodes, from the command line and from the status model.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use observe::metric::{self, Metric};
use observe::{Kind, Status, Subject};

const HOST_BYTES_MAX: usize = 253;

/// A name by which a node is known, and where its console is asked.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Target {
    name: String,
    host: String,
    port: Option<u16>,
}

impl Target {
    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> Option<u16> {
        self.port
    }
}

fn is_host(text: &str) -> bool {
    let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    is_name && (1..=HOST_BYTES_MAX).contains(&text.len()) || text.parse::<IpAddr>().is_ok()
}

impl FromStr for Target {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected a host with an optional name and port, such as web1, 10.0.0.5:9956 or beta=[fd00::2]:9956";
        let (name, address) = text.split_once('=').unwrap_or((text, text));
        let (host, port): (&str, Option<u16>) = match address.rsplit_once(':') {
            Some((host, port)) if !is_host(address) && !address.ends_with(']') => {
                (host, Some(port.parse().map_err(|_| EXPECTED)?))
            }
            _ => (address, None),
        };
        let host = host.trim_matches(['[', ']']);
        if name.is_empty() || !is_host(host) || port == Some(0) {
            return Err(EXPECTED);
        }
        Ok(Self { name: name.to_owned(), host: host.to_owned(), port })
    }
}

/// Removes the port from `IP:PORT`.
pub fn host_of(address: &str) -> String {
    address.parse().map_or_else(|_| address.to_owned(), |address: SocketAddr| address.ip().to_string())
}

pub fn brick_host(brick: &str) -> &str {
    brick.split_once(":/").map_or(brick, |(host, _)| host)
}

/// A brick calls its server by the host name, and its volume may use another. Only the path is the same in both.
pub fn brick_path(brick: &str) -> &str {
    brick.find(":/").map_or("", |at| &brick[at + 1..])
}

/// The samples of a metric, each with the value of one label.
pub fn labelled<'a>(
    subject: &'a Subject,
    metric: &'a Metric,
    label: &'a str,
) -> impl Iterator<Item = (&'a str, u64)> {
    (subject.samples.iter().filter(|sample| sample.name == metric.name))
        .filter_map(move |sample| Some((sample.labels.get(label)?.as_str(), sample.value)))
}

/// The nodes that a status mentions, which may include its own.
pub fn mentioned(status: &Status) -> BTreeSet<Target> {
    let mut hosts: BTreeSet<&str> = BTreeSet::new();
    let mut named: Vec<(String, String)> = Vec::new();
    for subject in &status.subjects {
        match subject.kind {
            Kind::Mirror => hosts.extend(subject.properties.get("peer_address").map(String::as_str)),
            Kind::Pool => {
                hosts.extend(labelled(subject, &metric::POOL_PEER_UP, "peer").map(|(peer, _)| peer))
            }
            Kind::Volume => hosts
                .extend(labelled(subject, &metric::BRICK_UP, "brick").map(|(brick, _)| brick_host(brick))),
            Kind::Filesystem => hosts.extend(
                labelled(subject, &metric::FILESYSTEM_BRICK_CONNECTED, "brick")
                    .map(|(brick, _)| brick_host(brick)),
            ),
            Kind::Cluster => {
                named.extend(labelled(subject, &metric::CLUSTER_NODE_UP, "node").map(|(node, _)| {
                    (
                        node.to_owned(),
                        host_of(
                            subject.properties.get(&format!("address.{node}")).map_or(node, String::as_str),
                        ),
                    )
                }))
            }
            _ => {}
        }
    }
    named.extend(hosts.into_iter().map(|host| (host_of(host), host_of(host))));
    named
        .into_iter()
        .filter(|(_, host)| is_host(host))
        .map(|(name, host)| Target { name, host, port: None })
        .collect()
}

/// The names that a status uses for its own node.
pub fn own_names(status: &Status) -> BTreeSet<String> {
    let mut names = BTreeSet::from([status.host.clone()]);
    for subject in &status.subjects {
        names.extend(
            ["address", "local_node"]
                .iter()
                .filter_map(|key| subject.properties.get(*key))
                .map(|name| host_of(name)),
        );
        names.extend(
            labelled(subject, &metric::BRICK_CLIENTS, "brick").map(|(brick, _)| brick_host(brick).to_owned()),
        );
    }
    names
}

#[cfg(test)]
mod tests {
    use super::Target;

    #[test]
    fn targets_are_parsed() {
        for (text, expected) in [
            ("web1", ("web1", "web1", None)),
            ("b=web1:7", ("b", "web1", Some(7))),
            ("fd00::2", ("fd00::2", "fd00::2", None)),
            ("b=[fd00::2]:7", ("b", "fd00::2", Some(7))),
            ("b=[fd00::2]", ("b", "fd00::2", None)),
        ] {
            let target: Target = text.parse().unwrap();
            assert_eq!((target.name(), target.host(), target.port()), expected);
        }
        for wrong in ["", "=a", "a=", "a:0", "a:70000", "a b", "a,b", "http://a"] {
            assert!(wrong.parse::<Target>().is_err(), "{wrong}");
        }
    }
}
