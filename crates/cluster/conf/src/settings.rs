//! What the files come to.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_engine::Config;
use conf::{Diagnostic, Files, Sources, Span};
use sha2::{Digest, Sha256};
use support::{Risk, Unsupported};

use crate::address::IpVersion;
use crate::cluster::{self, Cman};
use crate::corosync_keys::{Review, review};
use crate::fencing::Methods;
use crate::section::{Section, parse};
use crate::table::Finding;

/// Where corosync has it.
pub const COROSYNC_CONF: &str = "/etc/corosync/corosync.conf";

/// Where cman has it.
pub const CLUSTER_CONF: &str = "/etc/cluster/cluster.conf";

/// The default of `keyfile`.
pub const AUTHKEY: &str = "/etc/corosync/authkey";

/// corosync's default `token`.
pub const TOKEN_MS: u64 = 3000;
/// What every node beyond two adds to it by default.
pub const TOKEN_COEFFICIENT_MS: u64 = 650;

/// Beats in a `token`: so many may be lost but one.
const BEATS_PER_TOKEN: u32 = 10;

/// corosync's default `mcastport`.
pub const PORT: u16 = 5405;

/// A node's addresses at most: `ring0_addr` to `ring7_addr`.
pub const LINKS_MAX: usize = 8;

/// The values of `token` that the membership protocol works with.
const TOKEN_RANGE_MS: std::ops::RangeInclusive<u64> = 100..=600_000;

/// One node.
#[derive(Clone, Debug)]
pub struct Node {
    /// `nodeid`.
    pub id: u32,
    /// As it calls itself.
    pub name: String,
    /// Where its heartbeats go (`ring0_addr`, `ring1_addr` and so on): addresses, or names that have one. At least one.
    pub addresses: Vec<String>,
    /// `quorum_votes`.
    pub votes: u32,
    /// How it is turned off; cluster.conf says so.
    pub fencing: Methods,
    pub(crate) span: Span,
}

/// What breaks ties (`quorum { device { … } }`).
#[derive(Clone, Debug)]
pub struct Witness {
    /// What it is.
    pub place: WitnessPlace,
    /// Its votes.
    pub votes: u32,
}

/// A machine that runs nothing else, or a small disk that all nodes reach.
#[derive(Clone, Debug)]
pub enum WitnessPlace {
    /// `net { host: … }`: an address, or a name that has one.
    Machine(String),
    /// `disk { device: … }`.
    Disk(PathBuf),
}

/// A cluster's configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `cluster_name`, or cluster.conf's.
    pub cluster_name: String,
    /// Ordered by number.
    pub nodes: Vec<Node>,
    /// The tie-breaker.
    pub witness: Option<Witness>,
    /// `token`: a node that is silent for so long is lost.
    pub token: Duration,
    /// `consensus`: whoever wants to be without us for so long is not waited for.
    pub consensus: Duration,
    /// `wait_for_all`.
    pub waits_for_all: bool,
    /// `two_node`.
    pub two_node: bool,
    /// `expected_votes`, if there are to be more than the nodes and the witness have.
    pub expected_votes: u32,
    /// `watchdog_device`.
    pub watchdog: Option<PathBuf>,
    /// Warnings for the daemon's log: unknown names, and the unsupported settings.
    pub remarks: Vec<Diagnostic>,
    /// Settings that the original acts on and Lockstep does not. None of them endangers data.
    pub unsupported: Vec<Finding>,
    /// `keyfile`.
    pub key_file: PathBuf,
    /// `ip_version`.
    pub ip_version: IpVersion,
    /// UDP.
    pub port: u16,
    /// Heartbeats are encrypted and authenticated.
    pub is_secured: bool,
}

impl Settings {
    /// Reads corosync.conf, and cluster.conf: for the nodes, where the first names none, and for how they are fenced. Files are looked for
    /// below `root`.
    ///
    /// # Errors
    /// What is wrong, and where.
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
        // Without the file's text, in which a password can stand next to the setting.
        settings.remarks.extend(settings.unsupported.iter().map(|Finding { unsupported, span }| {
            let (path, (line, _)) = (sources.path(span.file).display(), sources.line_column(*span));
            Diagnostic::error_without_place(format!("{path}:{line}: {unsupported}")).into_warning()
        }));
        Ok(settings)
    }

    fn of_corosync(file: &Section, mut nodes: Vec<Node>, has_nodelist: bool) -> Result<Self, Diagnostic> {
        nodes.sort_by_key(|node| node.id);
        check(&nodes)?;
        let (totem, quorum, resources) =
            (file.merged("totem"), file.merged("quorum"), file.merged("resources"));
        let Review { unknown: remarks, mut unsupported } = review(file);

        let ms =
            |key| Ok::<_, Diagnostic>(totem.read::<u32>(key, "a number of milliseconds")?.map(u64::from));
        let beyond_two = if has_nodelist { nodes.len().saturating_sub(2) as u64 } else { 0 };
        let asked_ms = ms("token")?.unwrap_or(TOKEN_MS)
            + ms("token_coefficient")?.unwrap_or(TOKEN_COEFFICIENT_MS) * beyond_two;
        let token_ms = asked_ms.clamp(*TOKEN_RANGE_MS.start(), *TOKEN_RANGE_MS.end());
        if token_ms != asked_ms {
            let span = totem.value("token").map_or(totem.span, |(_, span)| span);
            unsupported.push(degraded(
                format!("a token of {asked_ms} ms"),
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
        if let Some((_, span)) = ports.get(1).filter(|_| nodes.iter().all(|node| node.addresses.len() == 1)) {
            let reason = "each node has one address; give it a ring1_addr or an <altname>".to_owned();
            unsupported.push(degraded("a second totem.interface".to_owned(), reason, *span));
        }

        let two_node = quorum.switch("two_node")?.unwrap_or(false);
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
            two_node,
            expected_votes: quorum.read("expected_votes", "a number")?.unwrap_or(0),
            watchdog: watchdog.filter(|device| !["", "off"].contains(device)).map(PathBuf::from),
            remarks,
            unsupported,
            key_file: totem.value("keyfile").map_or(AUTHKEY, |(path, _)| path).into(),
            ip_version: totem.read("ip_version", "ipv4, ipv6, ipv4-6 or ipv6-4")?.unwrap_or_default(),
            port,
            // corosync 1 has it on unless it says otherwise, corosync 3 off.
            is_secured: totem.switch("secauth")?.unwrap_or(!has_nodelist)
                || asks_for("crypto_cipher")
                || asks_for("crypto_hash")
                || needs_tls,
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
        let (votes, port) = (settings.config().expected_votes(), u32::from(settings.port));
        let differing = [
            (
                cman.expected_votes.filter(|(asked, _)| *asked > votes),
                "expected_votes",
                "quorum.expected_votes",
            ),
            (cman.port.filter(|(asked, _)| *asked != port), "port", "totem.interface.mcastport"),
        ];
        settings.unsupported.extend(differing.into_iter().filter_map(|(found, name, key)| {
            let (value, span) = found?;
            Some(degraded(format!("<cman {name}=\"{value}\">"), format!("set {key} in corosync.conf"), span))
        }));
        Ok(settings)
    }

    /// For the engine.
    pub fn config(&self) -> Config {
        Config {
            votes: self.nodes.iter().map(|node| (node.id, node.votes)).collect(),
            witness_votes: self.witness.as_ref().map_or(0, |witness| witness.votes),
            expected_votes: self.expected_votes,
            token: self.token,
            consensus: self.consensus,
            beat_interval: self.token / BEATS_PER_TOKEN,
            waits_for_all: self.waits_for_all,
        }
    }

    /// Differs where nodes could come to different decisions. Every release has to make the same of the same files.
    pub fn digest(&self) -> [u8; 8] {
        let Self { cluster_name, witness, token, consensus, waits_for_all, .. } = self;
        let mut text =
            format!("{cluster_name}\n{} {} {waits_for_all}\n", token.as_millis(), consensus.as_millis());
        text += &format!("0 {}\n", witness.as_ref().map_or(0, |witness| witness.votes));
        let config = self.config();
        if config.expected_votes() != config.votes_there_are() {
            text += &format!("expected {}\n", config.expected_votes());
        }
        text.extend(self.nodes.iter().map(|node| format!("{} {}\n", node.id, node.votes)));
        let hash = Sha256::digest(text);
        std::array::from_fn(|index| hash[index])
    }
}

fn degraded(setting: String, reason: String, span: Span) -> Finding {
    Finding { unsupported: Unsupported { setting, reason, risk: Risk::Degraded }, span }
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
        let id = node.read("nodeid", "a number from 1 on")?.ok_or_else(|| missing("nodeid"))?;
        let name = node.value("name").map_or(address, |(name, _)| name).to_owned();
        let votes = node.read("quorum_votes", "a number")?.unwrap_or(1);
        Ok(Node { id, name, addresses, votes, fencing: Vec::new(), span })
    };
    list.all("node").map(node).collect()
}

fn witness(device: &Section) -> Result<Witness, Diagnostic> {
    let inside = |section| device.all(section).next().unwrap_or(device);
    let machine = inside("net").value("host").map(|(host, _)| WitnessPlace::Machine(host.to_owned()));
    let disk = inside("disk").value("device").map(|(disk, _)| WitnessPlace::Disk(disk.into()));
    let place = machine.or(disk).ok_or_else(|| {
        let expected = "`net { host: … }` or `disk { device: … }` is expected";
        Diagnostic::error("a quorum device without a host", device.span, expected)
    })?;
    Ok(Witness { place, votes: device.read::<u16>("votes", "a number up to 65535")?.map_or(1, u32::from) })
}

/// Ordered nodes that can be told apart.
fn check(nodes: &[Node]) -> Result<(), Diagnostic> {
    if nodes.is_empty() {
        return Err(Diagnostic::error_without_place("a cluster without nodes"));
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
            return Err(Diagnostic::error("nodeid 0", node.span, "numbers begin with 1"));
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
