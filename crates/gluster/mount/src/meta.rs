//! The contents of `.meta`, the read-only directory in a mount's root that shows the client's translators.
//!
//! A node's ID is a hash of its path, so the tree needs no state that a successor would have to restore.

use std::ops::RangeInclusive;

use gluster_client::TranslatorState;
use gluster_format::volfile::Volume as Translator;
use xxhash_rust::xxh64::xxh64;

/// The directory's name in the mount's root.
pub const NAME: &str = ".meta";

/// The FUSE node IDs of the tree. No random gfid maps to one, because its variant bits are `10`.
pub const NODES: RangeInclusive<u64> = 0x7f00 << 48..=(0x7f01 << 48) - 1;

/// Options that grant access to the bricks. Every user can read the tree.
const SECRETS: [&str; 2] = ["username", "password"];

/// What a path of the tree is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Content {
    Directory,
    File(String),
    Link(String),
}

/// A snapshot of the tree.
pub struct Tree {
    /// Every path, starting with [`NAME`], in the order in which directories list them.
    paths: Vec<(String, Content)>,
}

/// The node ID of a path that starts with [`NAME`].
pub fn node(path: &str) -> u64 {
    NODES.start() | xxh64(path.as_bytes(), 0) >> 16
}

/// The kernel caches the target of a symbolic link, so a link with another target is another node.
fn node_with(path: &str, content: &Content) -> u64 {
    match content {
        Content::Link(target) => node(&format!("{path}/{target}")),
        _ => node(path),
    }
}

impl Tree {
    /// Builds the tree for numbered graphs, of which the last is the current one and has the `states`.
    pub fn new(graphs: &[(u64, Vec<Translator>)], states: &[TranslatorState]) -> Self {
        let mut tree = Self { paths: vec![(NAME.to_owned(), Content::Directory)] };
        let version = format!("{{\n  \"Package Version\": \"Lockstep {}\"\n}}", env!("CARGO_PKG_VERSION"));
        tree.add_file("version", &version);
        let all = tree.add(NAME, "graphs", Content::Directory);
        let Some(((number, translators), earlier)) = graphs.split_last() else { return tree };
        tree.add(&all, "active", Content::Link(number.to_string()));
        tree.add_graph(&all, *number, translators, states);
        for (number, translators) in earlier {
            tree.add_graph(&all, *number, translators, &[]);
        }
        tree
    }

    /// Adds a file of one or more lines below [`NAME`], and the directories that lead to it.
    pub fn add_file(&mut self, path: &str, text: &str) {
        for (end, _) in path.match_indices('/') {
            let directory = format!("{NAME}/{}", &path[..end]);
            if !self.paths.iter().any(|(known, _)| *known == directory) {
                self.paths.push((directory, Content::Directory));
            }
        }
        self.paths.push((format!("{NAME}/{path}"), line(text)));
    }

    /// Adds `root`, which stands for upstream's translator `mount/fuse`.
    pub fn add_root(&mut self, mount_point: &str, state: &TranslatorState) {
        let root = Translator::new("root", "mount/fuse").option("mountpoint", mount_point);
        self.add_translator(NAME, &root, Some(state));
    }

    fn add_graph(
        &mut self,
        graphs: &str,
        number: u64,
        translators: &[Translator],
        states: &[TranslatorState],
    ) {
        let graph = self.add(graphs, &number.to_string(), Content::Directory);
        for translator in translators {
            self.add_translator(&graph, translator, states.iter().find(|it| it.name == translator.name));
        }
        if let Some(top) = translators.last() {
            self.add(&graph, "top", Content::Link(file_name(&top.name)));
        }
    }

    fn add_translator(&mut self, graph: &str, translator: &Translator, state: Option<&TranslatorState>) {
        let directory = self.add(graph, &translator.name, Content::Directory);
        self.add(&directory, "name", line(&translator.name));
        self.add(&directory, "type", line(&translator.kind));
        let fields = state.iter().flat_map(|state| &state.fields);
        let private: String = fields.map(|(key, value)| format!("{key} = {value}\n")).collect();
        self.add(&directory, "private", Content::File(private));
        let options = self.add(&directory, "options", Content::Directory);
        for (key, value) in translator.options.iter().filter(|(key, _)| !SECRETS.contains(&key.as_str())) {
            self.add(&options, key, line(value));
        }
        let subvolumes = self.add(&directory, "subvolumes", Content::Directory);
        for (index, name) in translator.subvolumes.iter().enumerate() {
            self.add(&subvolumes, &index.to_string(), Content::Link(format!("../../{}", file_name(name))));
        }
    }

    /// Adds an entry to `directory`, and returns its path.
    fn add(&mut self, directory: &str, name: &str, content: Content) -> String {
        let path = format!("{directory}/{}", file_name(name));
        self.paths.push((path.clone(), content));
        path
    }

    /// The content of a node, unless a graph switch has removed it.
    pub fn content(&self, id: u64) -> Option<&Content> {
        self.paths.iter().find(|(path, content)| node_with(path, content) == id).map(|(_, content)| content)
    }

    /// The name, node ID and content of each entry of a directory.
    pub fn entries(&self, directory: u64) -> impl Iterator<Item = (&str, u64, &Content)> {
        self.paths.iter().filter_map(move |(path, content)| {
            let (parent, name) = path.rsplit_once('/')?;
            (node(parent) == directory).then(|| (name, node_with(path, content), content))
        })
    }
}

fn line(text: &str) -> Content {
    Content::File(format!("{text}\n"))
}

/// A volfile's names may contain slashes.
fn file_name(name: &str) -> String {
    name.replace('/', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_shows_options_and_state_but_no_password() {
        let text = "volume c\n type protocol/client\n option password secret\n option remote-host h\nend-volume\n\
                    volume /top\n type cluster/distribute\n subvolumes c\nend-volume\n";
        let state = TranslatorState {
            section: String::new(),
            name: "c".to_owned(),
            fields: vec![("connected".to_owned(), "1".to_owned())],
        };
        let graph = gluster_format::volfile::parse(text).unwrap();
        let mut tree = Tree::new(&[(0, graph.clone()), (1, graph)], &[state]);
        tree.add_file("logging/loglevel", "7");
        assert_eq!(tree.entries(node(".meta/logging")).map(|it| it.2).collect::<Vec<_>>(), [&line("7")]);
        assert_eq!(tree.content(node(".meta/graphs/active/1")), Some(&Content::Link("1".to_owned())));
        assert_eq!(tree.content(node(".meta/graphs/0/c/private")), Some(&Content::File(String::new())));
        let id = |path: &str| node(&format!(".meta/graphs/1/{path}"));
        assert_eq!(tree.content(id("c/private")), Some(&line("connected = 1")));
        assert_eq!(tree.content(id("-top/subvolumes/0/../../c")), Some(&Content::Link("../../c".to_owned())));
        let options: Vec<_> = tree.entries(id("c/options")).collect();
        assert_eq!(options, [("remote-host", id("c/options/remote-host"), &line("h"))]);
        assert!(tree.paths.iter().all(|(path, _)| NODES.contains(&node(path))));
    }
}
