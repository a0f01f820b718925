//! The options of `cluster/distribute`.

use std::sync::Arc;

use gluster_sets::graph::{Graph, Subvolume, number_and_unit, parse_size};
use gluster_sets::hash::NameHash;

use crate::TranslatorState;

/// The free space or inodes below which a subvolume gets no new files (`min-free-disk`, `min-free-inodes`).
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Reserve {
    Percent(f64),
    Bytes(u64),
}

impl Reserve {
    /// Parses `10%`, `10` or `5GB`. A plain number below 100 is a percentage
    /// (`gf_string2percent_or_bytesize`).
    fn parse(text: &str) -> Option<Self> {
        let (number, unit) = number_and_unit(text)?;
        match &*unit {
            "%" => Some(Self::Percent(number)),
            "" if number < 100.0 => Some(Self::Percent(number)),
            _ => parse_size(text).map(Self::Bytes),
        }
    }

    /// The reserve as an absolute amount, for a file system of size `total`.
    pub fn of(self, total: u64) -> u64 {
        match self {
            Self::Percent(percent) => (total as f64 * percent / 100.0) as u64,
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// The subvolume that gets new files in place of their hashed one (`cluster/nufa`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Preference {
    None,
    /// The first subvolume with a brick on this machine.
    Local,
    /// The subvolume that `local-volume-name` names, or that has the brick of that name.
    Subvolume(usize),
}

impl Preference {
    fn of(graph: &Graph) -> Self {
        if graph.distribute.kind != "cluster/nufa" {
            return Self::None;
        }
        let Some(name) = graph.distribute.get("local-volume-name") else { return Self::Local };
        let is_named = |it: &Subvolume| {
            it.name == name
                || it.alias == name
                || it.bricks.iter().any(|brick| graph.bricks[*brick].name == name)
        };
        let found = graph.subvolumes.iter().position(is_named);
        if found.is_none() {
            tracing::warn!("local-volume-name: the volume has no subvolume {name}; files are placed by hash");
        }
        found.map_or(Self::None, Self::Subvolume)
    }
}

#[derive(Debug)]
pub(crate) struct DhtOptions {
    pub name: String,
    /// The graph has no DHT translator, as in a mount of one subvolume with `volume-name=`.
    pub is_absent: bool,
    pub hash: Arc<NameHash>,
    /// For each subvolume, whether `remove-brick` is draining it (`decommissioned-bricks`).
    pub is_decommissioned: Vec<bool>,
    /// `weighted-rebalance`: hash ranges are proportional to disk sizes.
    pub is_weighted: bool,
    /// `randomize-hash-range-by-gfid`: a directory's gfid, not its path, selects the subvolume with the first range.
    pub rotates_by_gfid: bool,
    /// `lookup-optimize`: new layouts carry the commit hash, so upstream's clients query only a name's hashed
    /// subvolume.
    pub optimizes_lookups: bool,
    /// `directory-layout-spread`: the maximum number of subvolumes that get a hash range in one directory.
    pub spread: usize,
    /// `ensure-durability`: a rebalance flushes a copy before it removes the source.
    pub flushes_copies: bool,
    /// `use-readdirp`: listings fetch attributes even if the application needs none, to hide stale link files.
    pub forces_readdirp: bool,
    pub preference: Preference,
    pub min_free_disk: Reserve,
    pub min_free_inodes: Reserve,
}

impl DhtOptions {
    pub fn new(graph: &Graph) -> Self {
        let option = |key| graph.distribute.get(key);
        let is_on = |key, default| {
            let words = ["on", "yes", "true", "enable", "1"];
            option(key).map_or(default, |value| words.iter().any(|word| value.eq_ignore_ascii_case(word)))
        };
        let reserve =
            |key, percent| option(key).and_then(Reserve::parse).unwrap_or(Reserve::Percent(percent));
        let leaving = || option("decommissioned-bricks").unwrap_or_default().split([',', ' ']);
        let is_leaving = |it: &Subvolume| leaving().any(|name| name == it.name || name == it.alias);
        let spread = option("directory-layout-spread").and_then(|count| count.parse().ok());
        Self {
            name: graph.distribute.name.clone(),
            is_absent: graph.distribute.name.is_empty(),
            hash: Arc::clone(&graph.hash),
            is_decommissioned: graph.subvolumes.iter().map(is_leaving).collect(),
            is_weighted: is_on("weighted-rebalance", true),
            rotates_by_gfid: is_on("randomize-hash-range-by-gfid", false),
            optimizes_lookups: is_on("lookup-optimize", true),
            spread: spread.filter(|count| *count > 0).unwrap_or(usize::MAX),
            flushes_copies: is_on("ensure-durability", true),
            forces_readdirp: is_on("use-readdirp", true),
            preference: Preference::of(graph),
            min_free_disk: reserve("min-free-disk", 10.0),
            min_free_inodes: reserve("min-free-inodes", 5.0),
        }
    }

    pub fn state(&self) -> TranslatorState {
        let mut state = TranslatorState::new("cluster/dht", &self.name);
        state.add("subvol_cnt", self.is_decommissioned.len());
        state.add("use-readdirp", u8::from(self.forces_readdirp));
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nufa_prefers_the_named_subvolume() {
        let preference = |top: &str| {
            let text = format!(
                "volume a type protocol/client end-volume volume b type protocol/client end-volume
                 volume r type cluster/replicate subvolumes b end-volume volume d type {top} subvolumes a r end-volume"
            );
            Preference::of(&Graph::read(&text).unwrap())
        };
        assert_eq!(preference("cluster/distribute option local-volume-name a"), Preference::None);
        assert_eq!(preference("cluster/nufa"), Preference::Local);
        let named = ["a", "b", "r", "x"]
            .map(|name| preference(&format!("cluster/nufa option local-volume-name {name}")));
        assert_eq!(
            named,
            [Preference::Subvolume(0), Preference::Subvolume(1), Preference::Subvolume(1), Preference::None]
        );
    }

    #[test]
    fn a_reserve_is_a_percentage_or_a_size() {
        let of_1000 = |text| Reserve::parse(text).map(|reserve| reserve.of(1000));
        let parsed = ["10%", "12.5", "100", "2kb", "1.5MB", "much", "5XB"].map(of_1000);
        assert_eq!(parsed, [Some(100), Some(125), Some(100), Some(2048), Some(3 << 19), None, None]);
    }
}
