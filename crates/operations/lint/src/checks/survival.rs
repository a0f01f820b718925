//! Which servers a GlusterFS volume can lose and still read and write every file.

use crate::model::System;
use crate::model::gluster::Volume;
use crate::text::list;

/// The most servers that a GlusterFS volume may have for lint to examine the loss of every pair of them.
const PAIRED_SERVERS_MAX: usize = 128;

/// Client quorum: which bricks of a set must be up.
#[derive(Clone, Copy)]
enum Quorum {
    AtLeast(usize),
    /// `quorum-type auto`: more than half of a replica set's bricks must be up, or exactly half if that
    /// includes the first brick.
    Auto,
}

/// A volume's bricks by set and server, with its quorum rules.
pub struct Layout<'a> {
    pub servers: Vec<&'a str>,
    /// For each replica or disperse set, the server of each brick as an index into `servers`.
    pub sets: Vec<Vec<usize>>,
    quorum: Quorum,
    /// Whether the last brick of each set is an arbiter, which holds no data.
    has_arbiter: bool,
    /// How many servers the pool may lose under server quorum; `None` without server quorum.
    spare_servers: Option<usize>,
}

impl<'a> Layout<'a> {
    pub fn of(volume: &'a Volume, system: &System) -> Self {
        let mut servers = Vec::new();
        let mut identities = Vec::new();
        let mut bricks = Vec::new();
        for brick in &volume.bricks {
            let peer = system.gluster.peers.iter().find(|peer| peer.names.contains(&brick.host));
            let name = peer.map_or(&brick.host, |peer| &peer.names[0]);
            let identity = system.network.resolve(name).ok_or(name.to_ascii_lowercase());
            bricks.push(identities.iter().position(|known| *known == identity).unwrap_or_else(|| {
                identities.push(identity);
                servers.push(brick.host.as_str());
                servers.len() - 1
            }));
        }
        let size = volume.set_size();
        let quorum = match volume.text("cluster.quorum-type") {
            _ if volume.count("disperse_count").is_some() => {
                let data = size.saturating_sub(volume.count("redundancy_count").unwrap_or(1));
                Quorum::AtLeast(data.max(volume.count("disperse.quorum-count").unwrap_or(1)))
            }
            Some("fixed") => Quorum::AtLeast(volume.count("cluster.quorum-count").unwrap_or(1)),
            Some("auto") => Quorum::Auto,
            None if size > 2 => Quorum::Auto,
            _ => Quorum::AtLeast(1),
        };
        Self {
            spare_servers: spare_servers(volume, servers.len().max(system.gluster.peers.len() + 1)),
            servers,
            sets: bricks.chunks(size).map(Into::into).collect(),
            quorum,
            has_arbiter: volume.count("arbiter_count").is_some(),
        }
    }

    pub fn set_survives(&self, set: &[usize], lost: &[usize]) -> bool {
        let is_up = |server: &usize| !lost.contains(server);
        let up = set.iter().filter(|server| is_up(server)).count();
        let has_quorum = match self.quorum {
            Quorum::AtLeast(count) => up >= count,
            Quorum::Auto => 2 * up > set.len() || 2 * up == set.len() && is_up(&set[0]),
        };
        has_quorum && set[..set.len() - usize::from(self.has_arbiter)].iter().any(is_up)
    }

    fn survives(&self, lost: &[usize]) -> bool {
        self.spare_servers.is_none_or(|spare| lost.len() <= spare)
            && self.sets.iter().all(|set| self.set_survives(set, lost))
    }

    /// Whether two disjoint groups of bricks in one replica set can both have client quorum.
    pub fn can_split_brain(&self) -> bool {
        matches!(self.quorum, Quorum::AtLeast(count) if self.sets.iter().any(|set| 2 * count <= set.len()))
    }

    /// Returns two upper bounds on how many servers a GlusterFS volume can lose and stay usable: the first
    /// holds whichever servers fail, and the second if the least critical ones fail.
    pub fn tolerance(&self) -> (usize, usize) {
        let size = self.sets.first().map_or(0, Vec::len);
        let (any, best) = match self.quorum {
            Quorum::AtLeast(count) => (size.saturating_sub(count), size.saturating_sub(count)),
            Quorum::Auto => (size.saturating_sub(1) / 2, size / 2),
        };
        (any, (best * self.sets.len()).min(self.servers.len().saturating_sub(1)))
    }

    /// Describes in one sentence which losses of one and of two servers the volume survives.
    pub fn describe(&self) -> String {
        let count = self.servers.len();
        let (spare, needed): (Vec<_>, Vec<_>) = (0..count).partition(|&server| self.survives(&[server]));
        let names = |servers: &[usize]| list(servers.iter().map(|&server| self.servers[server]));
        let single = match (&spare[..], &needed[..]) {
            ([], _) => {
                return format!(
                    "this volume does not survive the loss of a server: it needs {}",
                    names(&needed)
                );
            }
            (_, []) => "this volume survives the loss of any one server".to_owned(),
            _ => format!(
                "this volume cannot lose {}; it survives the loss of one of {}",
                names(&needed),
                names(&spare)
            ),
        };
        if count > PAIRED_SERVERS_MAX {
            return single;
        }
        let pairs = (0..count).flat_map(|a| (a + 1..count).map(move |b| [a, b]));
        let (good, bad): (Vec<_>, Vec<_>) = pairs.partition(|pair| self.survives(pair));
        let pairs = |pairs: &[[usize; 2]]| {
            list(pairs.iter().map(|pair| pair.map(|server| self.servers[server]).join(" + ")))
        };
        match (&good[..], &bad[..]) {
            ([], _) => format!("{single}, but not of two"),
            (_, []) => format!("{single}, and of any two"),
            _ => format!("{single}, and of these pairs: {}; but not of {}", pairs(&good), pairs(&bad)),
        }
    }
}

fn spare_servers(volume: &Volume, pool: usize) -> Option<usize> {
    volume.text("cluster.server-quorum-type").filter(|kind| *kind == "server")?;
    let percent =
        volume.text("cluster.server-quorum-ratio").and_then(|ratio| ratio.trim_end_matches('%').parse().ok());
    let needed = percent.map_or(pool / 2 + 1, |percent: f64| (pool as f64 * percent / 100.0).ceil() as usize);
    Some(pool.saturating_sub(needed))
}
