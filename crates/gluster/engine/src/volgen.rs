//! Generates the volfiles of clients, bricks and daemons, byte for byte as GlusterFS 10.3 and 11.1 do
//! (`glusterd-volgen.c`).

mod brick;
mod client;

use std::collections::HashSet;

use gluster_api::Volume;
use gluster_conf::options::{self, Default, Release, TABLE};
use gluster_format::volfile::Volume as Node;

pub use brick::{BrickContext, brick, snapshot_daemon};
pub use client::{client, quota_daemon, rebalance, self_heal, snapshot_client};

/// Selects which variant of a client volfile to generate.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Trust {
    /// For any client. Contains no credentials.
    Untrusted,
    /// For processes on the pool's servers. Contains the user name and password that bricks accept from any
    /// address.
    Trusted,
}

/// The translator types in the volume's client and brick graphs.
pub fn translators(volume: &Volume) -> HashSet<String> {
    let context =
        BrickContext { directory: "", shared_bricks: 1, bind_address: None, has_simple_quota: true };
    let served = volume.bricks.first().map(|first| brick::graph(volume, first, &context));
    let graphs = served.into_iter().chain([client::graph(volume, Trust::Untrusted, Release::V10)]);
    graphs.flat_map(|graph| graph.nodes).map(|node| node.kind).collect()
}

/// A translator graph under construction, ordered from the leaves to the root.
struct Graph<'a> {
    volume: &'a Volume,
    nodes: Vec<Node>,
}

/// Sets a translator option. A new key goes first and an existing one keeps its position, which reproduces
/// the order of upstream's dictionaries.
fn set(node: &mut Node, key: &str, value: impl Into<String>) {
    match node.options.iter_mut().find(|(own, _)| own == key) {
        Some((_, own)) => *own = value.into(),
        None => node.options.insert(0, (key.to_owned(), value.into())),
    }
}

/// Copies the volume's `ssl.*` options to a protocol translator, for GlusterFS's own bricks and clients.
fn set_tls(node: &mut Node, volume: &Volume) {
    for option in TABLE.iter().filter(|option| option.key.starts_with("ssl.")) {
        if let Some(value) = options::value(&volume.options, option.key) {
            set(node, &format!("transport.socket.{}", option.name.trim_start_matches('!')), value);
        }
    }
}

impl<'a> Graph<'a> {
    const fn new(volume: &'a Volume) -> Self {
        Self { volume, nodes: Vec::new() }
    }

    /// Adds a translator named VOLUME-TRANSLATOR on top of the graph.
    fn add(&mut self, kind: &str, values: &[(&str, &str)]) -> &mut Node {
        let (_, suffix) = kind.split_once('/').unwrap_or(("", kind));
        let name = format!("{}-{suffix}", self.volume.name);
        self.add_as(kind, name, values)
    }

    fn add_as(&mut self, kind: &str, name: impl Into<String>, values: &[(&str, &str)]) -> &mut Node {
        let mut node = Node::new(name, kind);
        node.subvolumes.extend(self.nodes.last().map(|below| below.name.clone()));
        for (key, value) in values {
            set(&mut node, key, *value);
        }
        self.nodes.push(node);
        self.nodes.last_mut().expect("a node was just pushed")
    }

    /// Splits the translators at the indices `below` into groups of `each`, and adds a translator of type
    /// `kind` above every group.
    fn group(
        &mut self,
        kind: &str,
        below: std::ops::Range<usize>,
        each: usize,
        name: impl Fn(usize) -> String,
    ) {
        let below: Vec<String> = self.nodes[below].iter().map(|node| node.name.clone()).collect();
        for (number, set) in below.chunks(each).enumerate() {
            let mut node = Node::new(name(number), kind);
            node.subvolumes = set.to_vec();
            self.nodes.push(node);
        }
    }

    /// Copies volume options into the translators that they belong to: those in `set_options`, and those
    /// whose default upstream always writes to the volfile. A name that starts with `!` in the option table
    /// needs translating: `special` returns its name in the volfile, or `None` to omit it.
    fn apply_options(
        &mut self,
        set_options: &[(String, String)],
        special: impl Fn(&str) -> Option<&'static str>,
    ) {
        for option in options::all() {
            let own = set_options.iter().find(|(key, _)| key == option.key).map(|(_, value)| value.as_str());
            let value = match (own, option.default) {
                (Some(value), _) | (None, Default::Volfile(value)) => value,
                _ => continue,
            };
            let name = if option.name.starts_with('!') {
                let Some(name) = special(option.name) else { continue };
                name
            } else {
                option.name
            };
            let is_port = name == "ta-remote-port";
            let is_thin_arbiter = |node: &Node| self.volume.bricks.iter().all(|brick| brick.id != node.name);
            for node in self.nodes.iter_mut().filter(|node| node.kind == option.translator) {
                if !is_port || is_thin_arbiter(node) {
                    set(node, if is_port { "remote-port" } else { name }, value);
                }
            }
        }
    }

    /// Sets the logging and thread options of `debug/io-stats`. `role` is `client` or `brick`.
    fn apply_io_stats_options(&mut self, set_options: &[(String, String)], role: &str) {
        let keys = [
            (format!("diagnostics.{role}-log-level"), "log-level"),
            (format!("diagnostics.{role}-sys-log-level"), "sys-log-level"),
            (format!("diagnostics.{role}-logger"), "logger"),
            (format!("diagnostics.{role}-log-format"), "log-format"),
            (format!("diagnostics.{role}-log-buf-size"), "log-buf-size"),
            (format!("diagnostics.{role}-log-flush-timeout"), "log-flush-timeout"),
            (format!("config.{role}-threads"), "threads"),
        ];
        for (key, name) in keys {
            let Some(value) = options::value(set_options, &key) else { continue };
            for node in self.nodes.iter_mut().filter(|node| node.kind == "debug/io-stats") {
                set(node, name, value);
            }
        }
    }

    /// Formats the volfile, with a blank line between translators and none at the end.
    fn text(&self) -> String {
        let mut text: String = self.nodes.iter().map(Node::to_string).collect();
        text.pop();
        text
    }
}
