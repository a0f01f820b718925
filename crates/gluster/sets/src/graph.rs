//! Extracts a volume's topology from a client volfile.

mod disperse_options;
mod shard_options;
mod sizes;

use std::sync::Arc;

use gluster_format::volfile::{self, Volume};

use crate::hash::NameHash;
use crate::shard_names::XATTRS;

pub(crate) use disperse_options::DisperseOptions;
pub use shard_options::ShardOptions;
pub use sizes::{number_and_unit, parse_size};

/// Type prefixes of translators that do not affect data placement, and are skipped wherever they appear.
/// `snapview-client` only adds a snapshot directory from its second subvolume.
const PASS_THROUGH: [&str; 7] = [
    "performance/",
    "playground/template",
    "debug/",
    "features/utime",
    "meta",
    "features/read-only",
    "features/snapview-client",
];

/// Translator types that are treated as DHT. `nufa` and `switch` only place new files differently, and leave
/// a link file on the hashed subvolume. The patterns of `switch` are not applied.
const DISTRIBUTING: [&str; 3] = ["cluster/distribute", "cluster/nufa", "cluster/switch"];

/// The largest replica count: the number of bits in a `BrickSet`.
const REPLICAS_MAX: usize = 32;

/// The option of `cluster/replicate` that makes its third child a thin arbiter. It also marks that child.
const THIN_ARBITER: &str = "thin-arbiter";

/// A thin arbiter has no `glusterd` to map ports, and listens on `glusterd`'s port itself.
const THIN_ARBITER_PORT: &str = "24007";

/// A volume's topology: its bricks, their grouping into subvolumes, and the translators' options.
#[derive(Clone, Debug, Default)]
pub struct Graph {
    /// The `protocol/client` translator of every brick and thin arbiter.
    pub bricks: Vec<Volume>,
    /// The replica sets, in the order in which `cluster/distribute` lists them.
    pub subvolumes: Vec<Subvolume>,
    /// The `cluster/distribute` translator; empty if the volfile has none.
    pub distribute: Volume,
    pub hash: Arc<NameHash>,
    pub shard: Option<ShardOptions>,
    /// The volfile has `performance/write-behind`, without `pass-through`.
    pub writes_behind: bool,
    /// The volfile has `performance/quick-read`, and reads do not update the atime.
    pub prefetches_files: bool,
}

/// A child of DHT: a replica set, a disperse set or a single brick.
#[derive(Clone, Debug, Default)]
pub struct Subvolume {
    /// The name by which link files refer to this subvolume.
    pub name: String,
    /// The name in `cluster/distribute`'s list of children. With `performance.parallel-readdir` it names a
    /// cache translator above the subvolume.
    pub alias: String,
    /// Indices into [`Graph::bricks`].
    pub bricks: Vec<usize>,
    /// For each brick, the name of the `trusted.afr.*` xattr in which the others count its pending changes.
    pub changelog_keys: Vec<String>,
    /// At least one brick's `protocol/client` has `strict-locks` on.
    pub has_strict_locks: bool,
    /// The thin arbiter's index into [`Graph::bricks`], and the name of this replica set's file there.
    pub(crate) thin_arbiter: Option<(usize, String)>,
    /// The `cluster/replicate` translator; empty for a single brick.
    pub replicate: Volume,
    pub disperse: Option<DisperseOptions>,
    /// The xattrs that the layer above DHT needs from every LOOKUP and READDIRP.
    pub requested_xattrs: &'static [&'static str],
}

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Unsupported {
    #[error("{0}")]
    Malformed(#[from] gluster_format::Malformed),
    /// The client does not implement this translator, or not at this position in the graph.
    #[error("{kind} is unsupported: this client cannot run translator {name} at its position in the graph")]
    Kind {
        /// The translator's `type` line in the volfile, such as `cluster/replicate`.
        kind: String,
        name: String,
    },
    /// This client cannot evaluate the named volfile option's value. Ignoring it would make the client
    /// disagree with other clients about data placement or changelogs.
    #[error("option {0} is unsupported: this client cannot evaluate its value")]
    Option(&'static str),
    /// The named translator lists no subvolumes, or lists one that the volfile does not define before it.
    #[error("the volfile does not define the subvolumes of `{0}` before it")]
    Below(String),
}

/// A volfile translator together with the translators defined before it. Children are looked up only among
/// those, so a cycle cannot cause an endless walk.
#[derive(Clone, Copy)]
struct Node<'a> {
    volume: &'a Volume,
    earlier: &'a [Volume],
}

impl<'a> Node<'a> {
    fn last(all: &'a [Volume]) -> Option<Self> {
        all.split_last().map(|(volume, earlier)| Self { volume, earlier })
    }

    fn children(self) -> Result<Vec<Self>, Unsupported> {
        let find = |name: &String| {
            let at = self.earlier.iter().position(|volume| volume.name == *name)?;
            Self::last(&self.earlier[..=at])
        };
        let found: Option<Vec<Self>> = self.volume.subvolumes.iter().map(find).collect();
        found.filter(|found| !found.is_empty()).ok_or_else(|| Unsupported::Below(self.volume.name.clone()))
    }

    fn is_pass_through(self) -> bool {
        PASS_THROUGH.iter().any(|prefix| self.volume.kind.starts_with(prefix))
    }

    /// Returns this translator or, if it only passes requests on without affecting data placement, the first
    /// one below it that does more.
    fn effective(mut self) -> Result<Self, Unsupported> {
        while self.is_pass_through()
            && (self.volume.subvolumes.len() < 2 || self.volume.kind == "features/snapview-client")
        {
            self = self.children()?[0];
        }
        Ok(self)
    }

    fn unsupported(self) -> Unsupported {
        Unsupported::Kind { kind: self.volume.kind.clone(), name: self.volume.name.clone() }
    }
}

impl Graph {
    /// Parses the text of a volfile.
    pub fn read(text: &str) -> Result<Self, Unsupported> {
        Self::of(&volfile::parse(text)?)
    }

    /// Takes a client's volfile, or a self-heal daemon's, whose top translator has all replica sets as children.
    pub fn of(translators: &[Volume]) -> Result<Self, Unsupported> {
        let mut top =
            Node::last(translators).ok_or_else(|| Unsupported::Below("volume".to_owned()))?.effective()?;
        let is_active = |kind: &str| {
            translators.iter().any(|it| it.kind == kind && it.flag("pass-through") != Some(true))
        };
        let stamps_reads =
            translators.iter().any(|it| it.kind == "features/utime" && it.flag("noatime") == Some(false));
        let mut graph = Self {
            prefetches_files: is_active("performance/quick-read") && !stamps_reads,
            writes_behind: is_active("performance/write-behind"),
            ..Self::default()
        };
        if top.volume.kind == "features/shard" && top.volume.subvolumes.len() == 1 {
            graph.shard = Some(ShardOptions::new(top.volume).map_err(Unsupported::Option)?);
            top = top.children()?[0].effective()?;
        }
        if DISTRIBUTING.contains(&&*top.volume.kind) || top.is_pass_through() {
            graph.hash = Arc::new(NameHash::new(top.volume).map_err(Unsupported::Option)?);
            graph.distribute = top.volume.clone();
            top.children()?.into_iter().try_for_each(|subvolume| graph.add(subvolume))?;
        } else {
            graph.add(top)?;
        }
        if graph.is_sharded() {
            graph.subvolumes.iter_mut().for_each(|subvolume| subvolume.requested_xattrs = &XATTRS);
        }
        Ok(graph)
    }

    pub const fn is_sharded(&self) -> bool {
        self.shard.is_some()
    }

    pub fn is_dispersed(&self) -> bool {
        self.subvolumes.first().is_some_and(|subvolume| subvolume.disperse.is_some())
    }

    fn add(&mut self, named: Node<'_>) -> Result<(), Unsupported> {
        let node = named.effective()?;
        let name = node.volume.name.clone();
        let alias = named.volume.name.clone();
        let mut subvolume = Subvolume { name, alias, ..Subvolume::default() };
        let is_dispersed = node.volume.kind == "cluster/disperse";
        let bricks = match &*node.volume.kind {
            _ if !self.subvolumes.is_empty() && is_dispersed != self.is_dispersed() => {
                return Err(node.unsupported());
            }
            "cluster/disperse" => node.children()?,
            "protocol/client" => vec![node],
            "cluster/replicate" if node.volume.subvolumes.len() <= REPLICAS_MAX => {
                subvolume.replicate = node.volume.clone();
                node.children()?
            }
            _ => return Err(node.unsupported()),
        };
        subvolume.changelog_keys = changelog_keys(&subvolume.replicate, &bricks)?;
        for brick in bricks {
            let brick = brick.effective()?;
            if brick.volume.kind != "protocol/client" {
                return Err(brick.unsupported());
            }
            subvolume.has_strict_locks |= brick.volume.flag("strict-locks") == Some(true);
            subvolume.bricks.push(self.bricks.len());
            self.bricks.push(brick.volume.clone());
        }
        if subvolume.replicate.get(THIN_ARBITER).is_some() {
            self.split_off_thin_arbiter(&mut subvolume)?;
        }
        if is_dispersed {
            subvolume.disperse = Some(DisperseOptions::read(node.volume, subvolume.has_strict_locks)?);
        }
        self.subvolumes.push(subvolume);
        Ok(())
    }

    /// Takes the third child out of a replica set, because it stores no files.
    fn split_off_thin_arbiter(&mut self, subvolume: &mut Subvolume) -> Result<(), Unsupported> {
        let (&[_, _, index], Some(file)) = (&subvolume.bricks[..], subvolume.changelog_keys.pop()) else {
            return Err(Unsupported::Option(THIN_ARBITER));
        };
        subvolume.bricks.pop();
        subvolume.replicate.subvolumes.pop();
        subvolume.thin_arbiter = Some((index, file));
        let client = &mut self.bricks[index];
        client.options.push((THIN_ARBITER.to_owned(), "on".to_owned()));
        if client.get("remote-port").is_none() {
            client.options.push(("remote-port".to_owned(), THIN_ARBITER_PORT.to_owned()));
        }
        Ok(())
    }

    pub fn is_thin_arbiter(brick: &Volume) -> bool {
        brick.flag(THIN_ARBITER) == Some(true)
    }
}

/// Names each brick's changelog xattr. A pool with an op-version below 3.9.0 does not set
/// `afr-pending-xattr`; the bricks' translator names are used then (`afr_pending_xattrs_init`).
fn changelog_keys(replicate: &Volume, bricks: &[Node<'_>]) -> Result<Vec<String>, Unsupported> {
    const OPTION: &str = "afr-pending-xattr";
    let names: Vec<&str> = match replicate.get(OPTION) {
        Some(list) => list.split(',').map(str::trim).filter(|name| !name.is_empty()).collect(),
        None => bricks.iter().map(|brick| &*brick.volume.name).collect(),
    };
    let is_repeated = |at: usize| names[..at].contains(&names[at]);
    if names.len() != bricks.len() || (0..names.len()).any(is_repeated) {
        return Err(Unsupported::Option(OPTION));
    }
    Ok(names.iter().map(|name| format!("trusted.afr.{name}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a graph from translators given as `NAME TYPE REST`, on top of the bricks `a` and `b`.
    fn read(translators: &[&str]) -> Result<Graph, Unsupported> {
        let all = ["a protocol/client", "b protocol/client"].iter().chain(translators);
        let text = all.map(|line| format!("volume {} end-volume\n", line.replacen(' ', " type ", 1)));
        Graph::read(&text.collect::<String>())
    }

    #[test]
    fn a_hash_that_cannot_be_evaluated_is_refused() {
        assert_eq!(read(&["dht cluster/distribute subvolumes a b"]).unwrap().subvolumes.len(), 2);
        let refused = read(&["dht cluster/distribute option extra-hash-regex (.*)(?=_) subvolumes a b"]);
        assert_eq!(refused.unwrap_err(), Unsupported::Option("extra-hash-regex"));
    }

    #[test]
    fn changelog_keys_fall_back_to_the_names_of_the_bricks() {
        let keys = |option: &str| {
            let graph = read(&[&format!("afr cluster/replicate {option} subvolumes a b")])?;
            Ok(graph.subvolumes[0].changelog_keys.join(" "))
        };
        assert_eq!(keys("").as_deref(), Ok("trusted.afr.a trusted.afr.b"));
        assert_eq!(keys("option afr-pending-xattr x,y").as_deref(), Ok("trusted.afr.x trusted.afr.y"));
        for wrong in ["x", "x,x", "x,y,z"] {
            let refused = keys(&format!("option afr-pending-xattr {wrong}"));
            assert_eq!(refused, Err(Unsupported::Option("afr-pending-xattr")));
        }
    }

    #[test]
    fn performance_translators_are_skipped_at_any_position() {
        let graph = read(&[
            "threads performance/io-threads subvolumes b",
            "afr cluster/replicate subvolumes a threads",
            "ahead performance/readdir-ahead subvolumes afr",
            "dht cluster/distribute subvolumes ahead",
            "snapd protocol/client",
            "snaps features/snapview-client subvolumes dht snapd",
            "top debug/io-stats subvolumes snaps",
        ]);
        let Graph { bricks, subvolumes, .. } = graph.unwrap();
        assert_eq!(bricks.iter().map(|brick| &*brick.name).collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!((&*subvolumes[0].name, &*subvolumes[0].alias), ("afr", "ahead"));
    }

    #[test]
    fn other_translators_are_refused_at_any_position() {
        let worm = Unsupported::Kind { kind: "features/worm".into(), name: "w".into() };
        for above in [
            "top debug/io-stats subvolumes w",
            "top cluster/distribute subvolumes a w",
            "top cluster/replicate subvolumes a w",
        ] {
            assert_eq!(read(&["w features/worm subvolumes b", above]).unwrap_err(), worm);
        }
    }

    #[test]
    fn sharding_is_accepted_only_above_distribution() {
        let dht = "dht cluster/distribute subvolumes a b";
        assert!(read(&[dht, "s features/shard subvolumes dht"]).unwrap().is_sharded());
        assert!(!read(&[dht]).unwrap().is_sharded());
        let refused = read(&[dht, "s features/shard option shard-block-size 0 subvolumes dht"]);
        assert_eq!(refused.unwrap_err(), Unsupported::Option("shard-block-size"));
        let below = read(&["s features/shard subvolumes b", "dht cluster/distribute subvolumes a s"]);
        assert_eq!(below.unwrap_err(), Unsupported::Kind { kind: "features/shard".into(), name: "s".into() });
    }

    #[test]
    fn a_disperse_set_needs_a_redundancy_that_fits_and_no_other_kind_of_sibling() {
        let set =
            |redundancy: u32| format!("ec cluster/disperse option redundancy {redundancy} subvolumes a b c");
        assert!(read(&["c protocol/client", &set(1)]).unwrap().is_dispersed());
        assert_eq!(read(&["c protocol/client", &set(2)]).unwrap_err(), Unsupported::Option("redundancy"));
        let mixed = read(&["c protocol/client", &set(1), "dht cluster/distribute subvolumes a ec"]);
        let unsupported = Unsupported::Kind { kind: "cluster/disperse".into(), name: "ec".into() };
        assert_eq!(mixed.unwrap_err(), unsupported);
    }

    #[test]
    fn a_thin_arbiter_is_the_third_child_and_no_replica() {
        let set =
            |children: &str| format!("afr cluster/replicate option thin-arbiter c:/ta subvolumes {children}");
        let Graph { bricks, subvolumes, .. } = read(&["c protocol/client", &set("a b c")]).unwrap();
        assert_eq!((&subvolumes[0].bricks, subvolumes[0].changelog_keys.len()), (&vec![0, 1], 2));
        assert_eq!(subvolumes[0].thin_arbiter, Some((2, "trusted.afr.c".to_owned())));
        assert_eq!(bricks.iter().map(Graph::is_thin_arbiter).collect::<Vec<bool>>(), [false, false, true]);
        assert_eq!(read(&[&set("a b")]).unwrap_err(), Unsupported::Option("thin-arbiter"));
    }

    #[test]
    fn a_cycle_is_refused() {
        let cycle = read(&["x debug/io-stats subvolumes y", "y debug/io-stats subvolumes x"]);
        assert_eq!(cycle.unwrap_err(), Unsupported::Below("x".into()));
    }
}
