//! What the files come to.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_engine::Config;
use conf::{Diagnostic, Files, Sources, Span};
use sha2::{Digest, Sha256};

use crate::cluster;
use crate::fencing::Methods;
use crate::known;
use crate::section::{Section, parse};

/// Where corosync has it.
pub const COROSYNC_CONF: &str = "/etc/corosync/corosync.conf";

/// Where cman has it.
pub const CLUSTER_CONF: &str = "/etc/cluster/cluster.conf";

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

/// What changes who has quorum, and is not there. Whoever relies on it is told.
const MISSING: &[&str] = &[
    "last_man_standing",
    "auto_tie_breaker",
    "allow_downscale",
    "expected_votes_tracking",
    "leaving_timeout",
];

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
    /// What is passed over: typing errors as a rule.
    pub remarks: Vec<Diagnostic>,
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
        let mut open = |path: &str| {
            let path = root.join(path.trim_start_matches('/'));
            sources.read(files, &path).map_err(|why| Diagnostic::error_without_place(why.to_string()))
        };
        let corosync = open(COROSYNC_CONF)?;
        let file = parse(sources, corosync)?;
        let nothing = Section::default();
        let section = |name| file.all(name).next().unwrap_or(&nothing);
        let (totem, quorum) = (section("totem"), section("quorum"));
        let name = totem.value("cluster_name").map(|(name, _)| name.to_owned());
        let is_modern = file.all("nodelist").next().is_some();
        let path = root.join(CLUSTER_CONF.trim_start_matches('/'));
        let second = if files.exists(&path) {
            let opened = sources.read(files, &path);
            let cluster = opened.map_err(|why| Diagnostic::error_without_place(why.to_string()))?;
            Some(cluster::read(sources, cluster)?)
        } else {
            None
        };
        let (cluster_name, mut nodes) = match second {
            Some((_, known)) if is_modern => {
                let mut nodes = nodes(section("nodelist"))?;
                for node in &mut nodes {
                    let same = known.iter().find(|other| other.name == node.name);
                    node.fencing = same.map_or_else(Vec::new, |same| same.fencing.clone());
                }
                (name.unwrap_or_default(), nodes)
            }
            Some(found) => found,
            None if is_modern => (name.unwrap_or_default(), nodes(section("nodelist"))?),
            None => {
                let message = format!("{COROSYNC_CONF} has no nodelist, and there is no {CLUSTER_CONF}");
                return Err(Diagnostic::error_without_place(message));
            }
        };
        nodes.sort_by_key(|node| node.id);
        check(&nodes)?;

        let mut remarks = known::remarks(&file);
        for &key in MISSING {
            let asked = quorum.value(key).filter(|(value, _)| !["0", "no", "off"].contains(value));
            remarks.extend(asked.map(|(_, span)| {
                let message = format!("`{key}` is not there in Lockstep");
                Diagnostic::error(message, span, "this is passed over").into_warning()
            }));
        }
        let watchdog = section("resources").value("watchdog_device").map(|(device, _)| device);

        let ms = |key| totem.read::<u64>(key, "a number of milliseconds");
        let beyond_two = nodes.len().saturating_sub(2) as u64;
        let coefficient = ms("token_coefficient")?.unwrap_or(TOKEN_COEFFICIENT_MS);
        let token = ms("token")?.unwrap_or(TOKEN_MS) + if is_modern { coefficient * beyond_two } else { 0 };
        let token = Duration::from_millis(token.clamp(100, 600_000));
        let two_node = quorum.switch("two_node")?.unwrap_or(false);
        let encrypts = totem.value("crypto_cipher").is_some_and(|(cipher, _)| cipher != "none");
        let port = totem.all("interface").next().unwrap_or(&nothing).read("mcastport", "a port")?;
        Ok(Self {
            cluster_name,
            witness: quorum.all("device").next().map(witness).transpose()?,
            token,
            consensus: ms("consensus")?.map_or(token * 6 / 5, Duration::from_millis),
            waits_for_all: quorum.switch("wait_for_all")?.unwrap_or(two_node),
            two_node,
            expected_votes: quorum.read("expected_votes", "a number")?.unwrap_or(0),
            watchdog: watchdog.filter(|device| !["", "off"].contains(device)).map(PathBuf::from),
            remarks,
            port: port.unwrap_or(PORT),
            // corosync 1 has it on unless it says otherwise, corosync 3 off.
            is_secured: totem.switch("secauth")?.unwrap_or(!is_modern) || encrypts,
            nodes,
        })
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

fn nodes(list: &Section) -> Result<Vec<Node>, Diagnostic> {
    let node = |node: &Section| {
        let missing =
            |what: &str| Diagnostic::error(format!("a node without {what}"), node.span, "in this section");
        let (address, span) = node.value("ring0_addr").ok_or_else(|| missing("ring0_addr"))?;
        let links = (0..LINKS_MAX).map_while(|link| node.value(&format!("ring{link}_addr")));
        let addresses = links.map(|(address, _)| address.to_owned()).collect();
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
    Ok(Witness { place, votes: device.read("votes", "a number")?.unwrap_or(1) })
}

/// Ordered nodes that can be told apart.
fn check(nodes: &[Node]) -> Result<(), Diagnostic> {
    if nodes.is_empty() {
        return Err(Diagnostic::error_without_place("a cluster without nodes"));
    }
    for (index, node) in nodes.iter().enumerate() {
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use conf::{FileSystem, Sources};

    use super::Settings;

    fn read(corosync: &str, cluster: Option<&str>) -> Result<Settings, String> {
        let root = tempfile::tempdir().unwrap();
        for (folder, name, text) in
            [("corosync", "corosync.conf", Some(corosync)), ("cluster", "cluster.conf", cluster)]
        {
            let folder = root.path().join("etc").join(folder);
            std::fs::create_dir_all(&folder).unwrap();
            text.map_or(Ok(()), |text| std::fs::write(folder.join(name), text)).unwrap();
        }
        let mut sources = Sources::new();
        Settings::read(&mut sources, &FileSystem, root.path()).map_err(|why| why.render(&sources, false))
    }

    const MODERN: &str = "totem {\n  version: 2\n  cluster_name: web\n  crypto_cipher: aes256\n  crypto_hash: sha256\n}\n\
        # nodes\nnodelist {\n  node {\n    ring0_addr: 10.0.0.1\n    name: a\n    nodeid: 1\n  }\n  node {\n    ring0_addr: 10.0.0.2\n    \
        nodeid: 2\n  }\n}\nquorum {\n  provider: corosync_votequorum\n  two_node: 1\n  device {\n    model: net\n    votes: 1\n    \
        net {\n      host: 10.0.0.9\n      algorithm: ffsplit\n    }\n  }\n}\n";

    /// The tutorial's files.
    const TOTEM: &str = include_str!("../tests/corosync.conf");
    const CLUSTER: &str = include_str!("../tests/cluster.conf");

    #[test]
    fn corosync_3() {
        let settings = read(MODERN, None).unwrap();
        assert_eq!((settings.cluster_name.as_str(), settings.port, settings.is_secured), ("web", 5405, true));
        assert_eq!(
            (settings.token, settings.consensus),
            (Duration::from_secs(3), Duration::from_millis(3600))
        );
        assert!(settings.waits_for_all && settings.two_node);
        let config = settings.config();
        assert_eq!((config.quorum(), config.witness_votes), (2, 1));
        assert_eq!(settings.nodes[1].name, "10.0.0.2");
    }

    #[test]
    fn the_tutorials() {
        let settings = read(TOTEM, Some(CLUSTER)).unwrap();
        let names: Vec<_> = settings.nodes.iter().map(|node| (node.id, node.addresses[0].as_str())).collect();
        assert_eq!(names, [(1, "drbd0"), (2, "drbd1")]);
        assert_eq!((settings.cluster_name.as_str(), settings.is_secured), ("pacemaker", false));
        let [device] = &settings.nodes[1].fencing[0][..] else { panic!("{:?}", settings.nodes[1].fencing) };
        assert_eq!((device.agent.as_str(), device.options["port"].as_str()), ("fence_pcmk", "drbd1"));
        assert_eq!(settings.token, Duration::from_secs(3));
        assert_eq!(settings.digest(), [153, 1, 161, 241, 44, 36, 5, 84]);
        assert_ne!(
            settings.digest(),
            read(TOTEM, Some(&CLUSTER.replace("pacemaker\"", "other\""))).unwrap().digest()
        );
    }

    #[test]
    fn more_votes_than_there_are_can_be_expected_and_not_fewer() {
        for (expected, quorum, is_as_without) in [(2, 2, true), (3, 2, true), (5, 3, false)] {
            let text = MODERN.replace("two_node: 1", &format!("expected_votes: {expected}"));
            let settings = read(&text, None).unwrap();
            assert_eq!(settings.config().quorum(), quorum);
            let without = read(&MODERN.replace("  two_node: 1\n", ""), None).unwrap();
            assert_eq!(settings.digest() == without.digest(), is_as_without);
        }
    }

    #[test]
    fn a_node_has_as_many_links_as_addresses() {
        let text = MODERN.replace("    name: a\n", "    name: a\n    ring1_addr: 10.0.1.1\n");
        assert_eq!(read(&text, None).unwrap().nodes[0].addresses, ["10.0.0.1", "10.0.1.1"]);
        let why = read(&text.replace("10.0.0.2", "10.0.1.1"), None).unwrap_err();
        assert!(why.contains("two nodes have the address 10.0.1.1"), "{why}");
    }

    #[test]
    fn what_is_passed_over_is_named() {
        let remarks = |text: &str| -> Vec<String> {
            let settings = read(text, Some(CLUSTER)).unwrap();
            settings.remarks.iter().map(|remark| remark.message().to_owned()).collect()
        };
        assert_eq!(remarks(MODERN), [""; 0]);
        assert_eq!(remarks(TOTEM), [""; 0]);
        let text = MODERN.replace("two_node: 1", "two_nodes: 1\n  last_man_standing: 1");
        assert_eq!(
            remarks(&text.replace("nodelist", "nodelists")),
            [
                "corosync.conf has no section `nodelists`",
                "quorum has no key `two_nodes`",
                "`last_man_standing` is not there in Lockstep"
            ]
        );
    }

    #[test]
    fn mistakes_are_shown_where_they_are() {
        for (from, to, said) in [
            ("nodeid: 2", "nodeid: 1", "two nodes have the nodeid 1"),
            ("10.0.0.2", "10.0.0.1", "two nodes have the address 10.0.0.1"),
            ("nodeid: 2", "nodeid: two", "a number from 1 on is expected"),
            ("two_node: 1", "two_node: maybe", "yes or no is expected"),
            ("nodeid: 2", "nodeid 2", "`name {`, `key: value` or `}` is expected"),
            ("      host: 10.0.0.9\n", "", "a quorum device without a host"),
        ] {
            let why = read(&MODERN.replace(from, to), None).unwrap_err();
            assert!(why.contains(said), "{why}");
        }
        let why = read(MODERN.trim_end().trim_end_matches('}'), None).unwrap_err();
        assert!(why.contains("a section without an end"), "{why}");
        assert!(read(TOTEM, None).unwrap_err().contains("has no nodelist"));
        assert!(read(TOTEM, Some("<cluster>")).unwrap_err().contains("not XML"));
        let why =
            read(TOTEM, Some(&CLUSTER.replace("fencedevice name=\"pcmk\"", "fencedevice name=\"ipmi\"")))
                .unwrap_err();
        assert!(why.contains("there is no fence device `pcmk`"), "{why}");
    }
}
