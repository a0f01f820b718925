//! What a client's volfile says of a volume.

use std::sync::Arc;

use gluster_format::volfile::{self, Volume};

use crate::hash::NameHash;

/// Translators that change nothing of what is where: caches, counters and clocks, which a mount has of its own.
const PASSED: [&str; 5] = ["performance/", "debug/", "features/utime", "meta", "features/read-only"];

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
    /// Places in [`Graph::bricks`].
    pub bricks: Vec<usize>,
    /// Options of `cluster/replicate`; none of a single brick.
    pub replicate: Volume,
}

/// Why a volume cannot be mounted.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Unsupported {
    /// It is no volfile.
    #[error("{0}")]
    Malformed(#[from] gluster_format::Malformed),
    /// A translator whose work this client does not know.
    #[error(
        "it needs `{kind}` ({name}), which this client does not have: the original's `glusterfs` mounts it"
    )]
    Kind {
        /// `type`.
        kind: String,
        /// Its name in the volfile.
        name: String,
    },
    /// Names would be looked for elsewhere than other clients put them.
    #[error(
        "this client cannot evaluate the value of its option `{0}`: the original's `glusterfs` mounts it"
    )]
    Option(&'static str),
    /// A translator that stands on nothing, or on something that is not there.
    #[error("its volfile says nothing of what `{0}` stands on")]
    Below(String),
}

impl Graph {
    /// From the volfile that `glusterd` gives a client, or a self-heal daemon: that has several subvolumes, and nothing above them.
    ///
    /// # Errors
    /// See [`Unsupported`].
    pub fn read(text: &str) -> Result<Self, Unsupported> {
        let all = volfile::parse(text)?;
        let find = |name: &str| all.iter().find(|volume| volume.name == name);
        let below = |volume: &Volume| -> Result<Vec<&Volume>, Unsupported> {
            let found: Option<Vec<_>> = volume.subvolumes.iter().map(|name| find(name)).collect();
            found.filter(|found| !found.is_empty()).ok_or_else(|| Unsupported::Below(volume.name.clone()))
        };
        let mut top = all.last().ok_or_else(|| Unsupported::Below("volume".to_owned()))?;
        let is_passed = |volume: &Volume| PASSED.iter().any(|kind| volume.kind.starts_with(kind));
        while is_passed(top) && top.subvolumes.len() < 2 {
            top = below(top)?[0];
        }
        let mut graph = Self::default();
        if top.kind == "cluster/distribute" || is_passed(top) {
            graph.hash = Arc::new(NameHash::new(top).map_err(Unsupported::Option)?);
            graph.distribute = top.clone();
            for subvolume in below(top)? {
                graph.add(subvolume, &below)?;
            }
        } else {
            graph.add(top, &below)?;
        }
        Ok(graph)
    }

    fn add<'a>(
        &mut self,
        volume: &Volume,
        below: &impl Fn(&Volume) -> Result<Vec<&'a Volume>, Unsupported>,
    ) -> Result<(), Unsupported> {
        let mut subvolume = Subvolume { name: volume.name.clone(), ..Subvolume::default() };
        let bricks = match &*volume.kind {
            "protocol/client" => vec![volume],
            "cluster/replicate" if volume.get("thin-arbiter").is_none() => {
                subvolume.replicate = volume.clone();
                below(volume)?
            }
            _ => return Err(unknown(volume)),
        };
        for brick in bricks {
            if brick.kind != "protocol/client" {
                return Err(unknown(brick));
            }
            subvolume.bricks.push(self.bricks.len());
            self.bricks.push(brick.clone());
        }
        self.subvolumes.push(subvolume);
        Ok(())
    }
}

fn unknown(volume: &Volume) -> Unsupported {
    Unsupported::Kind { kind: volume.kind.clone(), name: volume.name.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(options: &str) -> Result<Graph, Unsupported> {
        let brick = |name: &str| format!("volume {name}\n type protocol/client\nend-volume\n");
        let names = format!("volume v-dht\n type cluster/distribute\n{options} subvolumes a b\nend-volume\n");
        Graph::read(&(brick("a") + &brick("b") + &names))
    }

    #[test]
    fn who_puts_names_elsewhere_is_not_mounted() {
        assert_eq!(read("").unwrap().subvolumes.len(), 2);
        let refused = read(" option extra-hash-regex (.*)(?=_)\n").unwrap_err();
        assert_eq!(refused, Unsupported::Option("extra-hash-regex"));
    }
}
