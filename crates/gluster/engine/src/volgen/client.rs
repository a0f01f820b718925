//! Generates the volfiles of clients, including the self-heal daemon, the quota daemon and the rebalance process.

use gluster_api::snapshot::Snapshot;
use gluster_api::{BrickSpec, Geometry, Volume};
use gluster_conf::options::{self, Release};

use super::{Graph, Node, Trust, set, set_tls};
use crate::store;

/// Generates the volfile for mounts of a volume.
pub fn client(volume: &Volume, trust: Trust, release: Release) -> String {
    graph(volume, trust, release).text()
}

/// Generates the volfile for mounts of a snapshot. Its translators keep the names that link files refer to.
pub fn snapshot_client(snapshot: &Snapshot, trust: Trust, release: Release) -> String {
    let volume = Volume { name: store::former_name(snapshot).to_owned(), ..store::served_volume(snapshot) };
    graph_with(&volume, trust, release, true).text()
}

pub(super) fn graph(volume: &Volume, trust: Trust, release: Release) -> Graph<'_> {
    graph_with(volume, trust, release, false)
}

fn graph_with(volume: &Volume, trust: Trust, release: Release, is_snapshot: bool) -> Graph<'_> {
    let mut graph = Graph::new(volume);
    graph.add_protocol_clients(trust);
    graph.add_sets();
    graph.add_distribute();
    let is_on = |key: &str| options::is_on(&volume.options, key);
    for (key, kind) in [("features.cloudsync", "features/cloudsync"), ("features.shard", "features/shard")] {
        if is_on(key) {
            graph.add(kind, &[]);
        }
    }
    if is_on("features.ctime") {
        graph.add("features/utime", &[]);
    }
    if is_snapshot {
        graph.add("features/read-only", &[("read-only", "on")]);
    }
    if is_on("network.compression") {
        graph.add("features/cdc", &[("mode", "client")]);
    }
    graph.add_performance();
    if is_on("features.uss") {
        graph.add_snapshot_view(trust);
    }
    graph.add_as("debug/io-stats", &volume.name, &[]);
    let mut effective_options = volume.options.clone();
    if is_on("server.manage-gids") || release == Release::V10 {
        effective_options.retain(|(key, _)| key != "client.send-gids");
        effective_options.push(("client.send-gids".into(), (!is_on("server.manage-gids")).to_string()));
    }
    if is_on("server.root-squash") {
        // A read before the open would run with the credentials of a squashed user.
        effective_options.retain(|(key, _)| key != "performance.read-after-open");
        effective_options.push(("performance.read-after-open".into(), "yes".into()));
    }
    graph.apply_io_stats_options(&effective_options, "client");
    graph.apply_options(&effective_options, |_| None);
    graph
}

/// Generates the rebalance process's volfile. It has no shard translator, so shards appear as ordinary files.
pub fn rebalance(volume: &Volume) -> String {
    let mut volume = volume.clone();
    volume.options.retain(|(key, _)| {
        !["performance.parallel-readdir", "cluster.nufa", "cluster.switch"].contains(&&**key)
    });
    let mut graph = Graph::new(&volume);
    graph.add_protocol_clients(Trust::Trusted);
    graph.add_sets();
    graph.add_distribute();
    graph.add_as("debug/io-stats", &volume.name, &[]);
    graph.apply_io_stats_options(&volume.options, "client");
    graph.apply_options(&volume.options, |_| None);
    graph.text()
}

/// Generates the quota daemon's volfile, in which each volume's top translator has the volume's name.
pub fn quota_daemon(volumes: &[&Volume]) -> String {
    let mut volumes = volumes.to_vec();
    volumes.sort_by_key(|volume| &volume.name);
    let mut top = Node::new("quotad", "features/quotad");
    let mut text = String::new();
    for volume in volumes {
        let mut graph = Graph::new(volume);
        graph.add_protocol_clients(Trust::Trusted);
        graph.add_sets();
        graph.add_distribute().name.clone_from(&volume.name);
        graph.apply_options(&volume.options, |_| None);
        text.insert_str(0, &(graph.text() + "\n"));
        set(&mut top, &format!("{}.volume-id", volume.name), &volume.name);
        top.subvolumes.push(volume.name.clone());
    }
    text += &top.to_string();
    text.pop();
    text
}

/// Generates the self-heal daemon's volfile for a replicated or dispersed volume.
pub fn self_heal(volume: &Volume) -> String {
    let mut graph = Graph::new(volume);
    graph.add_protocol_clients(Trust::Trusted);
    graph.add_sets();
    let mut effective_options = volume.options.clone();
    let forced = [
        ("cluster.background-self-heal-count", "0"),
        ("cluster.data-self-heal", "on"),
        ("cluster.metadata-self-heal", "on"),
        ("cluster.entry-self-heal", "on"),
    ];
    effective_options.retain(|(key, _)| !forced.iter().any(|(forced, _)| forced == key));
    effective_options.extend(forced.map(|(key, value)| (key.into(), value.into())));
    if !effective_options.iter().any(|(key, _)| key == volume.self_heal_key()) {
        effective_options.push((volume.self_heal_key().into(), "enable".into()));
    }
    graph.apply_options(&effective_options, |name| match name {
        "!self-heal-daemon" => Some("self-heal-daemon"),
        "!heal-timeout" => Some("heal-timeout"),
        _ => None,
    });
    let names: Vec<String> = graph
        .nodes
        .iter_mut()
        .filter(|node| node.kind != "protocol/client")
        .map(|node| {
            set(node, "iam-self-heal-daemon", "yes");
            node.name.clone()
        })
        .collect();
    graph.add_as("debug/io-stats", &volume.name, &[]).subvolumes = names;
    graph.apply_io_stats_options(&volume.options, "client");
    graph.text()
}

impl Graph<'_> {
    /// Adds a `protocol/client` for each brick, and one for the thin arbiter after each set.
    fn add_protocol_clients(&mut self, trust: Trust) {
        let volume = self.volume;
        let clients = volume.sets().enumerate().flat_map(|(number, set)| {
            let thin_arbiter =
                volume.thin_arbiter.clone().map(|brick| (volume.thin_arbiter_id(number), brick));
            set.iter().map(|brick| (brick.id.clone(), BrickSpec::from(brick))).chain(thin_arbiter)
        });
        for (name, brick) in clients {
            self.add_protocol_client(name, Some(&brick.host), &brick.path, trust);
        }
    }

    /// Adds `features/snapview-client`, with a client for GlusterFS's snapshot daemon on the volfile server.
    fn add_snapshot_view(&mut self, trust: Trust) {
        let name = &self.volume.name;
        let below = self.nodes.last().map(|node| node.name.clone());
        self.add_protocol_client(format!("{name}-snapd-client"), None, &format!("snapd-{name}"), trust);
        self.add("features/snapview-client", &[]).subvolumes.splice(0..0, below);
    }

    fn add_protocol_client(&mut self, name: String, host: Option<&str>, path: &str, trust: Trust) {
        let volume = self.volume;
        let family = options::value(&volume.options, "transport.address-family");
        let node = self.add_as("protocol/client", name, &[("ping-timeout", "42")]);
        node.subvolumes.clear();
        if let Some(host) = host {
            set(node, "remote-host", host);
        }
        set(node, "remote-subvolume", path);
        set(node, "transport-type", "tcp");
        if let Some(family) = family {
            set(node, "transport.address-family", family);
        }
        if trust == Trust::Trusted {
            set(node, "username", &volume.user);
            set(node, "password", &volume.password);
        }
        if options::is_on(&volume.options, "client.ssl") {
            set(node, "transport.socket.ssl-enabled", "true");
        }
        set_tls(node, volume);
    }

    /// Adds a `cluster/replicate` or a `cluster/disperse` for each set.
    fn add_sets(&mut self) {
        let volume = self.volume;
        if !volume.is_redundant() {
            return;
        }
        let bricks = self.nodes.len();
        let kind = format!("cluster/{}", volume.geometry.translator());
        self.group(&kind, 0..bricks, bricks / volume.subvolume_count(), |number| volume.set_name(number));
        for node in &mut self.nodes[bricks..] {
            match volume.geometry {
                Geometry::Dispersed { redundancy_count, .. } => {
                    set(node, "redundancy", redundancy_count.to_string())
                }
                Geometry::Replicated { has_arbiter, .. } => {
                    let mut pending = node.subvolumes.join(",");
                    if volume.thin_arbiter.is_some() {
                        // The last name is that of the set's file on the thin arbiter, which other volumes share.
                        pending += &format!(".{}", volume.id);
                    }
                    set(node, "afr-pending-xattr", pending);
                    set(node, "volume-id", volume.id.to_string());
                    if has_arbiter {
                        set(node, "arbiter-count", "1");
                    }
                    if let Some(thin_arbiter) = &volume.thin_arbiter {
                        set(node, "thin-arbiter", thin_arbiter.to_string());
                    }
                }
            }
        }
    }

    /// Adds `cluster/distribute` above all sets.
    fn add_distribute(&mut self) -> &mut Node {
        let volume = self.volume;
        let is_on = |key: &str| options::is_on(&volume.options, key);
        let mut from = self.nodes.len() - volume.subvolume_count();
        if is_on("performance.parallel-readdir") {
            let until = self.nodes.len();
            self.group("performance/readdir-ahead", from..until, 1, |number| {
                format!("{}-readdir-ahead-{number}", volume.name)
            });
            from = until;
            for node in &mut self.nodes[from..] {
                set(node, "performance.readdir-ahead", "on");
            }
        }
        let kind = match (is_on("cluster.nufa"), is_on("cluster.switch")) {
            (true, _) => "cluster/nufa",
            (_, true) => "cluster/switch",
            _ => "cluster/distribute",
        };
        let until = self.nodes.len();
        self.group(kind, from..until, until - from, |_| format!("{}-dht", volume.name));
        let sets = volume.sets().zip(&self.nodes[from..until]);
        let leaving: Vec<_> = sets
            .filter(|(set, _)| volume.is_decommissioned(&set[0]))
            .map(|(_, node)| node.name.clone())
            .collect();
        if !leaving.is_empty() {
            set(&mut self.nodes[until], "decommissioned-bricks", leaving.join(","));
        }
        &mut self.nodes[until]
    }

    /// Adds the enabled performance translators.
    fn add_performance(&mut self) {
        let volume = self.volume;
        for option in options::TABLE.iter().filter(|option| option.name == "!perf") {
            let is_elsewhere = option.key == "performance.readdir-ahead"
                && options::is_on(&volume.options, "performance.parallel-readdir");
            if options::is_on(&volume.options, option.key) && !is_elsewhere {
                self.add(option.translator, &[]);
            }
        }
    }
}
