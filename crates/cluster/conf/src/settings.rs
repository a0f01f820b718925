//! The effective cluster settings, combined from corosync.conf and cluster.conf.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_format::{Config, QuorumRule, TOKEN_RANGE_MS, TieBreaker};
use conf::{Diagnostic, Files, Sources, Span};
use sha2::{Digest, Sha256};
use support::{Risk, Unsupported};

use crate::address::IpVersion;
use crate::cluster::{self, Cman};
use crate::corosync_keys::{Review, review};
use crate::fencing::Methods;
use crate::section::{Section, parse};
use crate::table::Finding;

/// The standard path of Corosync's configuration file.
pub const COROSYNC_CONF: &str = "/etc/corosync/corosync.conf";

/// The standard path of cman's configuration file.
pub const CLUSTER_CONF: &str = "/etc/cluster/cluster.conf";

/// The default path of the cluster key (`totem.keyfile`).
pub const AUTHKEY: &str = "/etc/corosync/authkey";

/// Corosync's default `token` timeout.
pub const TOKEN_MS: u64 = 3000;
/// The default `token_coefficient`: what each node beyond two adds to the token timeout.
pub const TOKEN_COEFFICIENT_MS: u64 = 650;

/// The number of heartbeats in one token timeout. A node stays a member as long as one of them arrives.
const HEARTBEATS_PER_TOKEN: u32 = 10;

/// Corosync's default `mcastport`, used for heartbeats and the resource manager's connections.
pub const PORT: u16 = 5405;

/// The maximum number of addresses for one node: `ring0_addr` to `ring7_addr`.
pub const LINKS_MAX: usize = 8;

/// A heartbeat has room for two incarnations of this many nodes.
const NODES_MAX: usize = 128;

/// One node from the `nodelist` or from cluster.conf.
#[derive(Clone, Debug)]
pub struct Node {
    /// The node's `nodeid`, which is unique and not 0.
    pub id: u32,
    /// The node's `uname -n`, or its first address if no name is configured.
    pub name: String,
    /// The address or host name on each link (`ring0_addr`, `ring1_addr` and so on). Never empty.
    pub addresses: Vec<String>,
    /// The node's `quorum_votes`, 1 by default.
    pub votes: u32,
    /// The node's fence methods from cluster.conf.
    pub fencing: Methods,
    pub(crate) span: Span,
}

/// The quorum device that breaks ties (`quorum { device { … } }`).
#[derive(Clone, Debug)]
pub struct Witness {
    pub location: WitnessLocation,
    /// The number of votes that the witness contributes, 1 by default.
    pub votes: u32,
}

/// Where the witness is: on a machine outside the cluster, or on a small disk that all nodes share.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum WitnessLocation {
    /// A witness daemon at this address or host name (`net { host: … }` in corosync.conf).
    Machine(String),
    /// A witness disk on this block device (`disk { device: … }` in corosync.conf).
    Disk(PathBuf),
}

/// The validated membership, quorum and fencing configuration of a cluster.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The `cluster_name` from corosync.conf, or the name from cluster.conf.
    pub cluster_name: String,
    /// All nodes, sorted by id.
    pub nodes: Vec<Node>,
    /// The quorum device, if one is configured.
    pub witness: Option<Witness>,
    /// The `token` timeout: a node that is silent for this long is declared lost.
    pub token: Duration,
    /// `consensus`: how long to wait for a peer that proposes a view without this node.
    pub consensus: Duration,
    /// `wait_for_all`: after a cold start, there is no quorum until all nodes have been seen.
    pub waits_for_all: bool,
    /// `two_node`: marks a two-node cluster, and turns `wait_for_all` on by default.
    pub two_node: bool,
    /// `expected_votes`, or 0. It takes effect only if it exceeds the votes of the nodes and the witness.
    pub expected_votes: u32,
    /// `auto_tie_breaker`, with its node.
    pub tie_breaker: Option<TieBreaker>,
    /// The `last_man_standing_window`, if `last_man_standing` is on.
    pub standing_window: Option<Duration>,
    /// The `watchdog_device` that resets this node if it cannot stop its resources.
    pub watchdog: Option<PathBuf>,
    /// The settings of `totem` and `quorum` as they are written, each under its dotted name.
    pub written: Vec<(String, String)>,
    /// Warnings for the daemon's log: unknown names, and the unsupported settings.
    pub warnings: Vec<Diagnostic>,
    /// Settings that Corosync or cman would act on and Lockstep does not. None of them endangers data.
    pub unsupported: Vec<Finding>,
    /// The path of the cluster key (`keyfile`).
    pub key_file: PathBuf,
    /// Which address family to use for node names (`ip_version`).
    pub ip_version: IpVersion,
    /// The UDP port for heartbeats, and the TCP port of the resource manager.
    pub port: u16,
    /// Heartbeats are encrypted and authenticated.
    pub is_secured: bool,
    /// `sched_rr`: heartbeats are handled with real-time priority.
    pub is_real_time: bool,
}

impl Settings {
    /// Reads corosync.conf below `root`. If there is a cluster.conf, it supplies the fence methods, and the
    /// nodes if corosync.conf has none.
    ///
    /// # Errors
    /// A diagnostic with the location of the first problem.
    pub fn read(sources: &mut Sources, files: &dyn Files, root: &Path) -> Result<Self, Diagnostic> {
        sources.hide_values_of("key:");
        let below_root = |path: &str| root.join(path.trim_start_matches('/'));
        let open = |sources: &mut Sources, path: &str| {
            sources
                .read(files, &below_root(path))
                .map_err(|why| Diagnostic::error_without_place(why.to_string()))
        };
        let corosync = open(sources, COROSYNC_CONF)?;
        let file = parse(sources, corosync)?;
        let has_nodelist = file.all("nodelist").next().is_some();
        let cman = if files.exists(&below_root(CLUSTER_CONF)) {
            let id = open(sources, CLUSTER_CONF)?;
            Some(cluster::read(sources, id, has_nodelist)?)
        } else {
            None
        };
        let mut settings = match cman {
            None if has_nodelist => Self::of_corosync(&file, nodes(&file.merged("nodelist"))?, true)?,
            Some(cman) if has_nodelist => {
                let mut settings = Self::of_corosync(&file, nodes(&file.merged("nodelist"))?, true)?;
                for node in &mut settings.nodes {
                    let same = cman.nodes.iter().find(|other| other.name == node.name);
                    node.fencing = same.map_or_else(Vec::new, |same| same.fencing.clone());
                }
                settings.unsupported.extend(cman.unsupported);
                settings
            }
            Some(cman) => Self::of_cman(&file, cman)?,
            None => {
                let message = format!("{COROSYNC_CONF} has no nodelist, and there is no {CLUSTER_CONF}");
                return Err(Diagnostic::error_without_place(message)
                    .help("finding nodes by multicast is unsupported: add a nodelist with each node's nodeid and ring0_addr"));
            }
        };
        // Do not quote the file: a password may stand next to the setting.
        settings.warnings.extend(settings.unsupported.iter().map(|Finding { unsupported, span }| {
            let path = sources.path(span.file).display();
            let (line, _) = sources.line_column(*span);
            Diagnostic::error_without_place(format!("{path}:{line}: {unsupported}")).into_warning()
        }));
        Ok(settings)
    }

    fn of_corosync(file: &Section, mut nodes: Vec<Node>, has_nodelist: bool) -> Result<Self, Diagnostic> {
        nodes.sort_by_key(|node| node.id);
        check(&nodes)?;
        let totem = file.merged("totem");
        let quorum = file.merged("quorum");
        let resources = file.merged("resources");
        let Review { unknown: warnings, mut unsupported } = review(file);

        let ms =
            |key| Ok::<_, Diagnostic>(totem.read::<u32>(key, "a number of milliseconds")?.map(u64::from));
        let beyond_two = if has_nodelist { nodes.len().saturating_sub(2) as u64 } else { 0 };
        let configured_ms = ms("token")?.unwrap_or(TOKEN_MS)
            + ms("token_coefficient")?.unwrap_or(TOKEN_COEFFICIENT_MS) * beyond_two;
        let token_ms = configured_ms.clamp(*TOKEN_RANGE_MS.start(), *TOKEN_RANGE_MS.end());
        if token_ms != configured_ms {
            let span = totem.value("token").map_or(totem.span, |(_, span)| span);
            unsupported.push(degraded(
                format!("a token of {configured_ms} ms"),
                format!("{token_ms} ms is used"),
                span,
            ));
        }
        let token = Duration::from_millis(token_ms);

        let ports =
            totem.all("interface").map(|link| Ok((link.read::<u16>("mcastport", "a port")?, link.span)));
        let ports: Vec<(Option<u16>, Span)> = ports.collect::<Result<_, Diagnostic>>()?;
        let port = ports.first().and_then(|(port, _)| *port).unwrap_or(PORT);
        unsupported.extend(ports.iter().filter_map(|&(other, span)| {
            let setting = format!("totem.interface.mcastport: {}", other.filter(|other| *other != port)?);
            Some(degraded(setting, format!("all links use port {port}"), span))
        }));
        if let Some((_, span)) = ports.get(1)
            && nodes.iter().all(|node| node.addresses.len() == 1)
        {
            let reason = "each node has one address; give it a ring1_addr or an <altname>".to_owned();
            unsupported.push(degraded("a second totem.interface".to_owned(), reason, *span));
        }

        let two_node = quorum.switch("two_node")?.unwrap_or(false);
        let tie_breaker = crate::quorum::tie_breaker(&quorum, &nodes, &mut unsupported)?;
        let standing_window = crate::quorum::standing_window(&quorum, &mut unsupported)?;
        let device = quorum.merged("device");
        let asks_for = |key| totem.value(key).is_some_and(|(algorithm, _)| algorithm != "none");
        let needs_tls = device.merged("net").value("tls").is_some_and(|(tls, _)| tls == "required");
        let watchdog = resources.value("watchdog_device").map(|(device, _)| device);
        Ok(Self {
            cluster_name: totem.value("cluster_name").map_or("", |(name, _)| name).to_owned(),
            witness: quorum.all("device").next().map(|_| witness(&device)).transpose()?,
            token,
            consensus: ms("consensus")?.map_or(token * 6 / 5, Duration::from_millis),
            waits_for_all: quorum.switch("wait_for_all")?.unwrap_or(two_node),
            // As in Corosync, a tie breaker takes precedence.
            two_node: two_node && tie_breaker.is_none(),
            tie_breaker,
            standing_window,
            expected_votes: quorum.read("expected_votes", "a number")?.unwrap_or(0),
            watchdog: watchdog.filter(|device| !["", "off"].contains(device)).map(PathBuf::from),
            written: written(&[&totem, &quorum]),
            warnings,
            unsupported,
            key_file: totem.value("keyfile").map_or(AUTHKEY, |(path, _)| path).into(),
            ip_version: totem.read("ip_version", "ipv4, ipv6, ipv4-6 or ipv6-4")?.unwrap_or_default(),
            port,
            // `secauth` defaults to on in Corosync 1, and to off in Corosync 3.
            is_secured: totem.switch("secauth")?.unwrap_or(!has_nodelist)
                || asks_for("crypto_cipher")
                || asks_for("crypto_hash")
                || needs_tls,
            is_real_time: file.merged("system").value("sched_rr").is_none_or(|(value, _)| value != "no"),
            nodes,
        })
    }

    fn of_cman(file: &Section, cman: Cman) -> Result<Self, Diagnostic> {
        let mut settings = Self::of_corosync(file, cman.nodes, false)?;
        settings.cluster_name = cman.name;
        settings.is_secured |= cman.is_secured || cman.key_file.is_some();
        settings.key_file = cman.key_file.unwrap_or(settings.key_file);
        settings.unsupported.extend(cman.unsupported);
        // Taking these from cluster.conf would keep this node from joining one that takes them from corosync.conf.
        let votes = settings.config().rule.expected_votes();
        let port = u32::from(settings.port);
        let differing = [
            (
                cman.expected_votes.filter(|(configured, _)| *configured > votes),
                "expected_votes",
                "quorum.expected_votes",
            ),
            (cman.port.filter(|(configured, _)| *configured != port), "port", "totem.interface.mcastport"),
        ];
        settings.unsupported.extend(differing.into_iter().filter_map(|(found, name, key)| {
            let (value, span) = found?;
            Some(degraded(format!("<cman {name}=\"{value}\">"), format!("set {key} in corosync.conf"), span))
        }));
        Ok(settings)
    }

    /// The parameters for the membership state machines.
    pub fn config(&self) -> Config {
        let rule = QuorumRule {
            votes: self.nodes.iter().map(|node| (node.id, node.votes)).collect(),
            witness_votes: self.witness.as_ref().map_or(0, |witness| witness.votes),
            expected_votes: self.expected_votes,
            tie_breaker: self.tie_breaker,
            standing: None,
        };
        Config {
            token: self.token,
            consensus: self.consensus,
            heartbeat_interval: self.token / HEARTBEATS_PER_TOKEN,
            // Without `two_node`, Corosync would not let one of two nodes start alone either.
            waits_for_all: self.waits_for_all || rule.is_pair() && !self.two_node,
            standing_window: self.standing_window.filter(|_| !rule.is_pair()),
            rule,
        }
    }

    /// A hash of all that should be the same on every node: who votes, how, and over which links.
    pub fn shared_digest(&self) -> [u8; 8] {
        let mut text = format!(
            "{} {}
",
            self.port,
            self.standing_window.map_or(-1, |window| window.as_millis() as i64)
        );
        text += &format!(
            "{}
",
            self.config().rule.tie_breaking_node().unwrap_or_default()
        );
        text.extend(self.nodes.iter().map(|node| {
            format!(
                "{} {}
",
                node.name,
                node.addresses.join(" ")
            )
        }));
        let hash = Sha256::new_with_prefix(self.digest()).chain_update(text).finalize();
        std::array::from_fn(|index| hash[index])
    }

    /// Whether a daemon would do the same with the other settings.
    pub fn has_same_effect(&self, other: &Self) -> bool {
        let effect = |it: &Self| {
            let witness = it.witness.as_ref().map(|witness| witness.location.clone());
            (it.shared_digest(), it.ip_version, it.watchdog.clone(), witness)
        };
        effect(self) == effect(other)
    }

    /// A hash of the cluster's name, which must be the same on all nodes.
    pub fn name_digest(&self) -> [u8; 8] {
        let hash = Sha256::digest(&self.cluster_name);
        std::array::from_fn(|index| hash[index])
    }

    /// A hash of the settings that a witness disk needs to be the same on all nodes. Every release
    /// must compute the same value from the same files.
    pub fn digest(&self) -> [u8; 8] {
        let Self { cluster_name, witness, token, consensus, waits_for_all, .. } = self;
        let mut text =
            format!("{cluster_name}\n{} {} {waits_for_all}\n", token.as_millis(), consensus.as_millis());
        text += &format!("0 {}\n", witness.as_ref().map_or(0, |witness| witness.votes));
        let config = self.config();
        if config.rule.expected_votes() != config.rule.configured_votes() {
            text += &format!("expected {}\n", config.rule.expected_votes());
        }
        text.extend(self.nodes.iter().map(|node| format!("{} {}\n", node.id, node.votes)));
        let hash = Sha256::digest(text);
        std::array::from_fn(|index| hash[index])
    }
}

pub(crate) fn degraded(setting: String, reason: String, span: Span) -> Finding {
    Finding { unsupported: Unsupported { setting, reason, risk: Risk::Degraded }, span }
}

fn written(sections: &[&Section]) -> Vec<(String, String)> {
    let all = sections
        .iter()
        .flat_map(|section| section.settings().map(|(key, value, _)| (&section.name, key, value)));
    all.filter(|(_, key, _)| *key != "key")
        .map(|(name, key, value)| (format!("{name}.{key}"), value.to_owned()))
        .collect()
}

fn nodes(list: &Section) -> Result<Vec<Node>, Diagnostic> {
    let node = |node: &Section| {
        let missing = |what: &str| {
            Diagnostic::error(format!("a node without {what}"), node.span, "in this section")
                .help(format!("deriving it is unsupported: give each node its {what}"))
        };
        let links: Vec<(&str, Span)> =
            (0..LINKS_MAX).filter_map(|link| node.value(&format!("ring{link}_addr"))).collect();
        let &(address, span) = links.first().ok_or_else(|| missing("ring0_addr"))?;
        let addresses = links.iter().map(|&(address, _)| address.to_owned()).collect();
        let id = node.read("nodeid", "a positive number")?.ok_or_else(|| missing("nodeid"))?;
        let name = node.value("name").map_or(address, |(name, _)| name).to_owned();
        let votes = node.read("quorum_votes", "a number")?.unwrap_or(1);
        Ok(Node { id, name, addresses, votes, fencing: Vec::new(), span })
    };
    list.all("node").map(node).collect()
}

fn witness(device: &Section) -> Result<Witness, Diagnostic> {
    let inside = |section| device.all(section).next().unwrap_or(device);
    let machine = inside("net").value("host").map(|(host, _)| WitnessLocation::Machine(host.to_owned()));
    let disk = inside("disk").value("device").map(|(disk, _)| WitnessLocation::Disk(disk.into()));
    let location = machine.or(disk).ok_or_else(|| {
        let expected = "`net { host: … }` or `disk { device: … }` is expected";
        Diagnostic::error("a quorum device without a host", device.span, expected)
    })?;
    Ok(Witness { location, votes: device.read::<u16>("votes", "a number up to 65535")?.map_or(1, u32::from) })
}

/// Validates the node list: it is not empty, its values are in range, and ids and addresses are unique.
fn check(nodes: &[Node]) -> Result<(), Diagnostic> {
    if nodes.is_empty() {
        return Err(Diagnostic::error_without_place("a cluster without nodes"));
    }
    if let Some(node) = nodes.get(NODES_MAX) {
        return Err(Diagnostic::error(
            "too many nodes",
            node.span,
            format!("a cluster has at most {NODES_MAX}"),
        ));
    }
    for (index, node) in nodes.iter().enumerate() {
        if node.addresses.len() > LINKS_MAX {
            let expected = format!("a node has at most {LINKS_MAX}");
            return Err(Diagnostic::error("too many addresses", node.span, expected));
        }
        if node.votes > u16::MAX.into() {
            return Err(Diagnostic::error("too many votes", node.span, "a node has at most 65535"));
        }
        if node.id == 0 {
            return Err(Diagnostic::error("nodeid 0", node.span, "node ids start at 1"));
        }
        let twice = |same: fn(&Node, &Node) -> bool| nodes[..index].iter().find(|other| same(other, node));
        if let Some(other) = twice(|a, b| a.id == b.id) {
            let message = format!("two nodes have the nodeid {}", node.id);
            return Err(Diagnostic::error(message, node.span, "this one").also(other.span, "and this one"));
        }
        let shared =
            |other: &'_ Node| node.addresses.iter().find(|address| other.addresses.contains(address));
        if let Some((other, address)) = nodes[..index].iter().find_map(|other| Some(other).zip(shared(other)))
        {
            let message = format!("two nodes have the address {address}");
            return Err(Diagnostic::error(message, node.span, "this one").also(other.span, "and this one"));
        }
    }
    Ok(())
}
