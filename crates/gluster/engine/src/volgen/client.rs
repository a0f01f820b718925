//! Generates the volfiles of clients, including the self-heal daemon and the rebalance process.

use gluster_api::Volume;
use gluster_conf::options;

use super::{Graph, Trust, set, set_tls};

/// Generates the volfile for mounts of a volume.
pub fn client(volume: &Volume, trust: Trust) -> String {
    graph(volume, trust).text()
}

pub(super) fn graph(volume: &Volume, trust: Trust) -> Graph<'_> {
    let mut graph = Graph::new(volume);
    graph.add_protocol_clients(trust);
    graph.add_replicate();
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
    if is_on("network.compression") {
        graph.add("features/cdc", &[("mode", "client")]);
    }
    graph.add_performance();
    graph.add_as("debug/io-stats", &volume.name, &[]);
    let mut effective_options = volume.options.clone();
    let sends_groups = if is_on("server.manage-gids") { "false" } else { "true" };
    effective_options.retain(|(key, _)| key != "client.send-gids");
    effective_options.push(("client.send-gids".into(), sends_groups.into()));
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
    graph.add_replicate();
    graph.add_distribute();
    graph.apply_options(&volume.options, |_| None);
    graph.text()
}

/// Generates the self-heal daemon's volfile for a replicated volume.
pub fn self_heal(volume: &Volume) -> String {
    let mut graph = Graph::new(volume);
    graph.add_protocol_clients(Trust::Trusted);
    graph.add_replicate();
    let mut effective_options = volume.options.clone();
    let forced = [
        ("cluster.background-self-heal-count", "0"),
        ("cluster.data-self-heal", "on"),
        ("cluster.metadata-self-heal", "on"),
        ("cluster.entry-self-heal", "on"),
    ];
    effective_options.retain(|(key, _)| !forced.iter().any(|(forced, _)| forced == key));
    effective_options.extend(forced.map(|(key, value)| (key.into(), value.into())));
    if !effective_options.iter().any(|(key, _)| key == "cluster.self-heal-daemon") {
        effective_options.push(("cluster.self-heal-daemon".into(), "enable".into()));
    }
    graph.apply_options(&effective_options, |name| match name {
        "!self-heal-daemon" => Some("self-heal-daemon"),
        "!heal-timeout" => Some("heal-timeout"),
        _ => None,
    });
    let replicate_nodes = graph.nodes.iter_mut().filter(|node| node.kind == "cluster/replicate");
    let names: Vec<String> = replicate_nodes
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
    /// Adds a `protocol/client` for each brick.
    fn add_protocol_clients(&mut self, trust: Trust) {
        let volume = self.volume;
        let family = options::value(&volume.options, "transport.address-family");
        for brick in &volume.bricks {
            let node = self.add_as("protocol/client", &brick.id, &[("ping-timeout", "42")]);
            node.subvolumes.clear();
            set(node, "remote-host", &brick.host);
            set(node, "remote-subvolume", &brick.path);
            set(node, "transport-type", "tcp");
            if let Some(family) = family {
                set(node, "transport.address-family", family);
            }
            if trust == Trust::Trusted {
                set(node, "username", &volume.user);
                set(node, "password", &volume.password);
            }
            set_tls(node, volume);
        }
    }

    /// Adds a `cluster/replicate` for each replica set.
    fn add_replicate(&mut self) {
        let volume = self.volume;
        if !volume.is_replicated() {
            return;
        }
        let (bricks, each) = (volume.bricks.len(), volume.replicas as usize);
        self.group("cluster/replicate", 0..bricks, each, |number| {
            format!("{}-replicate-{number}", volume.name)
        });
        for node in &mut self.nodes[bricks..] {
            let pending = node.subvolumes.join(",");
            set(node, "afr-pending-xattr", pending);
            set(node, "volume-id", volume.id.to_string());
            if volume.has_arbiter {
                set(node, "arbiter-count", "1");
            }
        }
    }

    /// Adds `cluster/distribute` above all replica sets.
    fn add_distribute(&mut self) {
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
        let sets = volume.bricks.chunks(volume.replicas as usize).zip(&self.nodes[from..until]);
        let leaving: Vec<_> = sets
            .filter(|(set, _)| volume.is_decommissioned(&set[0]))
            .map(|(_, node)| node.name.clone())
            .collect();
        if !leaving.is_empty() {
            set(&mut self.nodes[until], "decommissioned-bricks", leaving.join(","));
        }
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
