//! Applies `volume create`, and validates new bricks.

use std::collections::BTreeSet;

use gluster_api::quota::QuotaRecord;
use gluster_api::{
    Brick, BrickSpec, Geometry, Refusal, THIN_ARBITER_SETS_MAX, Volume, VolumeState, default_options,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Pool;

/// The parameters of `volume create`, with host names resolved and random values drawn.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct NewVolume {
    pub name: String,
    /// The permanent `volume-id`.
    pub id: Uuid,
    #[serde(flatten)]
    pub geometry: Geometry,
    /// The bricks, ordered by set.
    pub bricks: Vec<NewBrick>,
    /// The user name with which trusted clients log in to bricks.
    pub user: String,
    /// The password for `user`.
    pub password: String,
    /// Allow bricks of one set on the same server.
    pub force: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub thin_arbiter: Option<BrickSpec>,
    /// The number in each brick's id, if changelogs in the directories need others than the usual ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub brick_numbers: Option<Vec<u32>>,
    /// The highest `quota-version` of which the directories have xattrs. Quota starts above it, so that the limits and
    /// sizes of a former volume do not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_quota_version: Option<u32>,
}

impl NewVolume {
    /// Counts from 0. A thin arbiter takes every third number.
    pub fn usual_numbers(&self) -> Vec<u32> {
        (0..)
            .filter(|number| self.thin_arbiter.is_none() || number % 3 != 2)
            .take(self.bricks.len())
            .collect()
    }

    fn numbers(&self) -> Result<Vec<u32>, Refusal> {
        let Some(numbers) = &self.brick_numbers else { return Ok(self.usual_numbers()) };
        if self.thin_arbiter.is_some() {
            return Refusal::new(
                "The bricks have pending heals, which a thin arbiter records by position. List them in their former order",
            );
        }
        if numbers.len() != self.bricks.len() || BTreeSet::from_iter(numbers).len() != numbers.len() {
            return Refusal::new(format!("Each brick of volume {} needs a number of its own", self.name));
        }
        Ok(numbers.clone())
    }
}

/// A directory that is to become a brick.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NewBrick {
    /// The UUID of the peer that `host` resolves to.
    pub server: Uuid,
    /// The host part of the brick's `HOST:PATH`, as the user typed it.
    pub host: String,
    /// The path of the brick's directory on the server that hosts it.
    pub path: String,
}

impl std::fmt::Display for NewBrick {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.path)
    }
}

/// Whether `above` is `path` or one of its ancestors.
pub(super) fn is_ancestor_or_same(above: &str, path: &str) -> bool {
    let rest = path.strip_prefix(above.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Pool {
    /// Checks that each new brick is on a peer, and neither contains nor lies inside another new or existing
    /// brick.
    ///
    /// # Errors
    /// For the first brick that fails a check.
    pub fn check_bricks(&self, new: &[NewBrick]) -> Result<(), Refusal> {
        for (index, brick) in new.iter().enumerate() {
            if self.peer(brick.server).is_none() {
                return Refusal::new(format!("Host {} is not in 'Peer in Cluster' state", brick.host));
            }
            let overlaps = |other: &Brick| {
                other.server == brick.server
                    && (is_ancestor_or_same(&other.path, &brick.path)
                        || is_ancestor_or_same(&brick.path, &other.path))
            };
            let mut undo_points = self.snapshots.iter().filter(|snapshot| snapshot.is_undo_point());
            if let Some(holder) = undo_points.find(|snapshot| snapshot.volume.bricks.iter().any(overlaps)) {
                return Refusal::new(format!(
                    "Brick: {brick} not available. Snapshot {} keeps the files there that a restore has replaced.",
                    holder.name
                ));
            }
            let known = self
                .volumes
                .iter()
                .chain(self.snapshots.iter().map(|it| &it.volume))
                .flat_map(|volume| &volume.bricks);
            let known = known.map(|brick| (brick.server, brick.path.as_str()));
            let before = new[..index].iter().map(|brick| (brick.server, brick.path.as_str()));
            let is_taken = known.chain(before).any(|(server, path)| {
                server == brick.server
                    && (is_ancestor_or_same(path, &brick.path) || is_ancestor_or_same(&brick.path, path))
            });
            if is_taken {
                return Refusal::new(format!(
                    "Brick: {brick} not available. Brick may be containing or be contained by an existing brick."
                ));
            }
        }
        Ok(())
    }

    pub(super) fn create(&mut self, new: &NewVolume) -> Result<(), Refusal> {
        if self.volume(&new.name).is_ok() {
            return Refusal::new(format!("Volume {} already exists", new.name));
        }
        new.geometry.check()?;
        if new.bricks.is_empty() || !new.bricks.len().is_multiple_of(new.geometry.set_size()) {
            return Refusal::new(format!(
                "number of bricks is not a multiple of {} count",
                new.geometry.keyword()
            ));
        }
        let has_thin_arbiter = new.thin_arbiter.is_some();
        if has_thin_arbiter
            && (new.geometry != Geometry::replicated(2) || new.bricks.len() > 2 * THIN_ARBITER_SETS_MAX)
        {
            return Refusal::new("Lockstep has thin arbiters only for one or two replica sets of two bricks");
        }
        self.check_bricks(&new.bricks)?;
        if !new.force {
            check_order(&new.bricks, new.geometry)?;
        }
        let numbered = new.numbers()?.into_iter().zip(&new.bricks);
        self.volumes.push(Volume {
            name: new.name.clone(),
            id: new.id,
            geometry: new.geometry,
            bricks: numbered.map(|(number, brick)| brick.numbered(&new.name, number as usize)).collect(),
            options: default_options(new.geometry.replicas() > 1),
            user: new.user.clone(),
            password: new.password.clone(),
            task: None,
            preserved: Vec::new(),
            quota: new
                .former_quota_version
                .map(|xattr_version| QuotaRecord { xattr_version, ..QuotaRecord::default() }),
            thin_arbiter: new.thin_arbiter.clone(),
            state: VolumeState::Created,
            version: 1,
        });
        Ok(())
    }
}

impl From<&Brick> for NewBrick {
    fn from(brick: &Brick) -> Self {
        Self { server: brick.server, host: brick.host.clone(), path: brick.path.clone() }
    }
}

impl NewBrick {
    pub(super) fn numbered(&self, volume: &str, number: usize) -> Brick {
        Brick {
            server: self.server,
            host: self.host.clone(),
            path: self.path.clone(),
            id: format!("{volume}-client-{number}"),
            logical_volume: None,
        }
    }
}

/// Refuses a set with two bricks on one server, which would fail together.
pub(super) fn check_order(bricks: &[NewBrick], geometry: Geometry) -> Result<(), Refusal> {
    let is_doubled = |set: &[NewBrick]| {
        set.iter().enumerate().any(|(index, brick)| set[..index].iter().any(|o| o.server == brick.server))
    };
    if bricks.chunks(geometry.set_size()).any(is_doubled) {
        return Refusal::new(format!(
            "Multiple bricks of a {} volume are present on the same server. This setup is not optimal. Bricks should be \
             on different nodes to have best fault tolerant configuration. Use 'force' at the end of the command if you want \
             to override this behavior. ",
            geometry.translator()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::is_ancestor_or_same;

    #[test]
    fn nested_paths_are_detected() {
        assert!(
            is_ancestor_or_same("/exports/a", "/exports/a")
                && is_ancestor_or_same("/exports/a", "/exports/a/b")
        );
        assert!(is_ancestor_or_same("/", "/exports") && !is_ancestor_or_same("/exports/a", "/exports/ab"));
        assert!(!is_ancestor_or_same("/exports/a/b", "/exports/a"));
    }
}
