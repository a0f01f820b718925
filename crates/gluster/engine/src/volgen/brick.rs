//! Generates a brick's volfile.

use gluster_api::bitrot::{FREQUENCY, SCRUB, SIGNING_TIME, THROTTLE};
use gluster_api::{Brick, Volume};
use gluster_conf::options::{self, DEBUG_POSITIONS, TABLE};

use super::{Graph, Node, set, set_tls};

/// The server-specific inputs of a brick's volfile.
#[derive(Clone, Copy, Debug)]
pub struct BrickContext<'a> {
    /// The `working-directory` of `glusterd`.
    pub directory: &'a str,
    /// The number of bricks on the same file system (`shared-brick-count`).
    pub shared_bricks: usize,
    /// The bind address configured for `glusterd`, if any.
    pub bind_address: Option<&'a str>,
    /// The graph is that of GlusterFS 11, which always has `features/simple-quota`.
    pub has_simple_quota: bool,
}

/// Generates the volfile for one brick of a volume.
pub fn brick(volume: &Volume, brick: &Brick, context: &BrickContext<'_>) -> String {
    graph(volume, brick, context).text()
}

pub(super) fn graph<'a>(volume: &'a Volume, brick: &Brick, context: &BrickContext<'_>) -> Graph<'a> {
    let set_options = &volume.options;
    let is_on = |key: &str| options::is_on(set_options, key);
    let path = brick.path.as_str();
    let id = volume.id.to_string();
    let index = volume.bricks.iter().position(|other| other.id == brick.id).unwrap_or_default();
    let mut graph = Graph::new(volume);

    let posix = graph.add("storage/posix", &[("directory", path), ("volume-id", &id)]);
    if is_on("features.quota") || is_on("features.trash") {
        set(posix, "update-link-count-parent", "on");
    }
    set(posix, "fips-mode-rchecksum", "on");
    set(posix, "shared-brick-count", context.shared_bricks.to_string());
    if volume.is_arbiter(index) {
        graph.add("features/arbiter", &[]);
    }
    graph.add(
        "features/trash",
        &[("trash-dir", ".trashcan"), ("brick-path", path), ("trash-internal-op", "off")],
    );
    let changelogs = format!("{path}/.glusterfs/changelogs");
    graph.add(
        "features/changelog",
        &[("changelog-brick", path), ("changelog-dir", &changelogs), ("changelog-notification", "off")],
    );
    let bitrot = options::value(set_options, "features.bitrot").unwrap_or("disable");
    let stub = graph.add("features/bitrot-stub", &[("export", path), ("bitrot", bitrot)]);
    // Lockstep's bricks sign and scrub by themselves. GlusterFS's bricks ignore these options.
    for (key, value) in set_options.iter().filter(|_| volume.has_bitrot()) {
        if [FREQUENCY, SIGNING_TIME, THROTTLE].contains(&key.as_str())
            || key == SCRUB && volume.is_scrub_paused()
        {
            set(stub, key.trim_start_matches("features."), value);
        }
    }
    if is_on("features.acl") {
        graph.add("features/access-control", &[]);
    }
    graph.add("features/locks", &[]);
    if context.has_simple_quota {
        let node = graph.add("features/simple-quota", &[]);
        if volume.subvolume_count() == 1 {
            set(node, "no-distribute", "true");
        }
    }
    graph.add("features/worm", &[]);
    graph.add("features/read-only", &[("read-only", "off")]);
    graph.add("features/leases", &[]);
    graph.add("features/upcall", &[]);
    graph.add("performance/io-threads", &[]);
    graph.add("features/selinux", &[]);
    let stamp = format!("{}/vols/{}/marker.tstamp", context.directory, volume.name);
    let quota_version = volume.quota_version().to_string();
    graph.add(
        "features/marker",
        &[("volume-uuid", &id), ("timestamp-file", &stamp), ("quota-version", &quota_version)],
    );
    graph.add("features/barrier", &[]);
    let index = graph.add("features/index", &[("index-base", &format!("{path}/.glusterfs/indices"))]);
    if volume.is_dispersed() {
        set(index, "xattrop64-watchlist", "trusted.ec.dirty");
    } else {
        set(index, "xattrop-dirty-watchlist", "trusted.afr.dirty");
        set(index, "xattrop-pending-watchlist", format!("trusted.afr.{}-", volume.name));
    }
    let quota = options::value(set_options, "features.quota").unwrap_or("off");
    graph.add("features/quota", &[("volume-uuid", &volume.name), ("server-quota", quota)]);
    if is_on("network.compression") {
        graph.add("features/cdc", &[("mode", "server")]);
    }
    if is_on("features.tag-namespaces") {
        graph.add("features/namespace", &[]);
    }
    if is_on("features.sdfs") {
        graph.add("features/sdfs", &[("pass-through", "false")]);
    }
    graph.add_as("debug/io-stats", path, &[("unique-id", path), ("volume-id", &id)]);
    graph.server(path, context.bind_address.map(|_| brick.host.as_str()));
    graph.insert_debugging();
    graph.apply_io_stats_options(set_options, "brick");
    graph.apply_options(set_options, |_| None);
    graph
}

/// Generates the volfile of GlusterFS's snapshot daemon, which admits the same clients as the bricks.
pub fn snapshot_daemon(volume: &Volume, bind_address: Option<&str>) -> String {
    let mut graph = Graph::new(volume);
    let name = format!("snapd-{}", volume.name);
    graph.add("features/snapview-server", &[("volname", &volume.name)]);
    graph.add("performance/io-threads", &[]);
    graph.add_as("debug/io-stats", &name, &[]);
    graph.server(&name, bind_address);
    graph.apply_options(&volume.options, |_| None);
    graph.text()
}

impl Graph<'_> {
    /// Inserts each debugging translator above the translator that its option names, or where that one would be.
    fn insert_debugging(&mut self) {
        let rank = |name: &str| DEBUG_POSITIONS.iter().position(|position| *position == name);
        let suffix = |kind: &'_ str| kind.split_once('/').map_or(String::new(), |(_, name)| name.to_owned());
        for option in TABLE.iter().filter(|option| option.name == "!debug") {
            let Some(own) = options::value(&self.volume.options, option.key).and_then(rank) else { continue };
            let is_above = |node: &Node| rank(&suffix(&node.kind)).is_some_and(|other| other > own);
            let at = self.nodes.iter().position(is_above).unwrap_or(self.nodes.len() - 1);
            let name = format!("{}-{}", self.volume.name, suffix(option.translator));
            let mut node = Node::new(&name, option.translator);
            node.subvolumes = std::mem::replace(&mut self.nodes[at].subvolumes, vec![name]);
            self.nodes.insert(at, node);
        }
    }

    /// Adds `protocol/server` with the volume's access rules for the translator `path`.
    fn server(&mut self, path: &str, bind_address: Option<&str>) {
        let volume = self.volume;
        let value = |key: &str| options::value(&volume.options, key);
        let node = self.add("protocol/server", &[("transport-type", "tcp")]);
        if let Some(address) = bind_address {
            set(node, "transport.socket.bind-address", address);
        }
        set_tls(node, volume);
        if let Some(family) = value("transport.address-family") {
            set(node, "transport.address-family", family);
        }
        set(node, &format!("auth.login.{path}.allow"), &volume.user);
        set(node, &format!("auth.login.{}.password", volume.user), &volume.password);
        set(node, "auth-path", path);
        if volume.name == "gluster_shared_storage" {
            set(node, "strict-auth-accept", "true");
        }
        if let Some((_, names)) = volume.options.iter().find(|(key, _)| key == "auth.ssl-allow") {
            set(node, &format!("auth.login.{path}.ssl-allow"), names);
        }
        for word in ["allow", "reject"] {
            if let Some(addresses) = value(&format!("auth.{word}")) {
                set(node, &format!("auth.addr.{path}.{word}"), addresses);
            }
        }
    }
}
