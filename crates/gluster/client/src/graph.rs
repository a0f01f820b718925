//! The structure of a volume, as a client's volfile gives it.

use std::sync::Arc;

use gluster_format::volfile::{self, Volume};

use crate::hash::NameHash;

/// Prefixes of the translators that change nothing of what is stored where, and may stand anywhere. The last adds a
/// directory of snapshots from its second subvolume.
const PASSED: [&str; 6] =
    ["performance/", "debug/", "features/utime", "meta", "features/read-only", "features/snapview-client"];

/// The last two only choose another subvolume for new files, and leave a link where the first looks for them.
const DISTRIBUTING: [&str; 3] = ["cluster/distribute", "cluster/nufa", "cluster/switch"];

/// The bits of `Members`.
const REPLICAS_MAX: usize = 32;

/// A volume as a client has to see it.
#[derive(Clone, Debug, Default)]
pub struct Graph {
    /// Every brick: `protocol/client`, with its options.
    pub bricks: Vec<Volume>,
    /// Bricks that hold the same, in the order of their names' hashes.
    pub subvolumes: Vec<Subvolume>,
    /// `cluster/distribute` with its options.
    pub distribute: Volume,
    pub(crate) hash: Arc<NameHash>,
}

/// One of them.
#[derive(Clone, Debug, Default)]
pub struct Subvolume {
    /// By this name links refer to it.
    pub name: String,
    /// What `cluster/distribute` calls it: with `performance.parallel-readdir`, the name of a cache between the two.
    pub alias: String,
    /// Places in [`Graph::bricks`].
    pub bricks: Vec<usize>,
    /// For each brick, its attribute in the changelogs of the others.
    pub changelog_keys: Vec<String>,
    /// `strict-locks` of its bricks.
    pub has_strict_locks: bool,
    /// Options of `cluster/replicate`; none of a single brick.
    pub replicate: Volume,
}

/// Why a volume cannot be mounted.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Unsupported {
    /// It is no volfile.
    #[error("{0}")]
    Malformed(#[from] gluster_format::Malformed),
    /// A translator that this client lacks, at least in this place.
    #[error("{kind} is unsupported: this client cannot run it where {name} stands")]
    Kind {
        /// `type`.
        kind: String,
        /// Its name in the volfile.
        name: String,
    },
    /// Data would be looked for elsewhere than other clients put it.
    #[error("option {0} is unsupported: this client cannot evaluate its value")]
    Option(&'static str),
    /// A translator that stands on nothing, or on something that is not defined before it.
    #[error("the volfile does not define the subvolumes of `{0}` before it")]
    Below(String),
}

/// A translator, and those that are defined before it. It can stand only on these, so a walk downwards ends.
#[derive(Clone, Copy)]
struct Node<'a> {
    volume: &'a Volume,
    earlier: &'a [Volume],
}

impl<'a> Node<'a> {
    fn last(all: &'a [Volume]) -> Option<Self> {
        all.split_last().map(|(volume, earlier)| Self { volume, earlier })
    }

    fn below(self) -> Result<Vec<Self>, Unsupported> {
        let find = |name: &String| {
            let at: usize = self.earlier.iter().position(|volume| volume.name == *name)?;
            Self::last(&self.earlier[..=at])
        };
        let found: Option<Vec<Self>> = self.volume.subvolumes.iter().map(find).collect();
        found.filter(|found| !found.is_empty()).ok_or_else(|| Unsupported::Below(self.volume.name.clone()))
    }

    fn is_passed(self) -> bool {
        PASSED.iter().any(|prefix| self.volume.kind.starts_with(prefix))
    }

    /// The first translator from here downwards that is not passed over.
    fn effective(mut self) -> Result<Self, Unsupported> {
        while self.is_passed()
            && (self.volume.subvolumes.len() < 2 || self.volume.kind == "features/snapview-client")
        {
            self = self.below()?[0];
        }
        Ok(self)
    }

    fn unsupported(self) -> Unsupported {
        Unsupported::Kind { kind: self.volume.kind.clone(), name: self.volume.name.clone() }
    }
}

impl Graph {
    /// [`Self::of`] the text of a volfile.
    ///
    /// # Errors
    /// See [`Unsupported`].
    pub fn read(text: &str) -> Result<Self, Unsupported> {
        Self::of(&volfile::parse(text)?)
    }

    /// From the translators of a client's volfile, or of a self-heal daemon's, whose top one stands on all replica sets.
    ///
    /// # Errors
    /// See [`Unsupported`].
    pub fn of(translators: &[Volume]) -> Result<Self, Unsupported> {
        let top =
            Node::last(translators).ok_or_else(|| Unsupported::Below("volume".to_owned()))?.effective()?;
        let mut graph = Self::default();
        if DISTRIBUTING.contains(&&*top.volume.kind) || top.is_passed() {
            graph.hash = Arc::new(NameHash::new(top.volume).map_err(Unsupported::Option)?);
            graph.distribute = top.volume.clone();
            top.below()?.into_iter().try_for_each(|subvolume| graph.add(subvolume))?;
        } else {
            graph.add(top)?;
        }
        Ok(graph)
    }

    fn add(&mut self, named: Node<'_>) -> Result<(), Unsupported> {
        let node: Node<'_> = named.effective()?;
        let (name, alias) = (node.volume.name.clone(), named.volume.name.clone());
        let mut subvolume = Subvolume { name, alias, ..Subvolume::default() };
        let bricks: Vec<Node<'_>> = match &*node.volume.kind {
            "protocol/client" => vec![node],
            "cluster/replicate" if node.volume.get("thin-arbiter").is_some() => {
                return Err(Unsupported::Option("thin-arbiter"));
            }
            "cluster/replicate" if node.volume.subvolumes.len() <= REPLICAS_MAX => {
                subvolume.replicate = node.volume.clone();
                node.below()?
            }
            _ => return Err(node.unsupported()),
        };
        subvolume.changelog_keys = changelog_keys(&subvolume.replicate, &bricks)?;
        for brick in bricks {
            let brick: Node<'_> = brick.effective()?;
            if brick.volume.kind != "protocol/client" {
                return Err(brick.unsupported());
            }
            subvolume.has_strict_locks |= brick.volume.flag("strict-locks") == Some(true);
            subvolume.bricks.push(self.bricks.len());
            self.bricks.push(brick.volume.clone());
        }
        self.subvolumes.push(subvolume);
        Ok(())
    }
}

/// A pool whose op-version is below 3.9.0 does not write `afr-pending-xattr`. The bricks' names in the volfile count
/// then (`afr_pending_xattrs_init`).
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

    /// Each translator is `NAME TYPE REST`, above the bricks `a` and `b`.
    fn read(translators: &[&str]) -> Result<Graph, Unsupported> {
        let all = ["a protocol/client", "b protocol/client"].iter().chain(translators);
        Graph::read(
            &all.map(|line| format!("volume {} end-volume\n", line.replacen(' ', " type ", 1)))
                .collect::<String>(),
        )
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
    fn tuning_is_passed_over_at_any_position() {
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
    fn a_cycle_is_refused() {
        let cycle = read(&["x debug/io-stats subvolumes y", "y debug/io-stats subvolumes x"]);
        assert_eq!(cycle.unwrap_err(), Unsupported::Below("x".into()));
    }
}
