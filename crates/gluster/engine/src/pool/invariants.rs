//! What [`Pool::apply`] preserves. Debug builds check it after every change.
//!
//! A pool from a store or a snapshot can break these rules, and must still be served and repaired. They are
//! therefore asserted only for a pool that kept them before the change.

use std::collections::BTreeSet;

use gluster_api::{Brick, Volume};

use super::{Change, Pool};

fn are_distinct<T: Ord>(mut items: impl Iterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    items.all(|item| seen.insert(item))
}

/// The first rule that the pool's structure breaks.
fn broken_rule(pool: &Pool) -> Option<&'static str> {
    let all = |holds: fn(&Volume) -> bool| pool.volumes.iter().all(holds);
    let rules = [
        ("peers have distinct UUIDs", are_distinct(pool.peers.iter().map(|peer| peer.id))),
        ("volumes have distinct names", are_distinct(pool.volumes.iter().map(|volume| &volume.name))),
        ("a pool-wide option has one value", are_distinct(pool.options.iter().map(|(key, _)| key))),
        ("a volume option has one value", all(|it| are_distinct(it.options.iter().map(|(key, _)| key)))),
        ("bricks have distinct ids", all(|it| are_distinct(it.bricks.iter().map(|brick| &brick.id)))),
        ("a volume has bricks", all(|it| !it.bricks.is_empty())),
        ("bricks form whole sets", all(|it| it.bricks.len().is_multiple_of(it.geometry.set_size()))),
        ("only whole sets are being removed", all(removes_whole_sets)),
    ];
    rules.into_iter().find(|(_, holds)| !holds).map(|(rule, _)| rule)
}

fn removes_whole_sets(volume: &Volume) -> bool {
    let mut sets = volume.bricks.chunks(volume.geometry.set_size());
    sets.all(|set| {
        set.iter().all(|brick| volume.is_decommissioned(brick) == volume.is_decommissioned(&set[0]))
    })
}

/// Whether every brick is on a peer, and has a directory of its own.
fn are_bricks_placed(pool: &Pool) -> bool {
    let bricks = || pool.volumes.iter().flat_map(|volume| &volume.bricks);
    bricks().all(|brick| pool.peer(brick.server).is_some())
        && are_distinct(bricks().map(|brick| (brick.server, &brick.path)))
}

/// Panics if `change` has broken an invariant on its way from `before` to `after`.
pub(super) fn check_step(before: &Pool, change: &Change, is_refused: bool, after: &Pool) {
    if is_refused {
        assert!(before == after, "a refused change has modified the pool");
        return;
    }
    assert!(after.op_version() >= before.op_version(), "the op-version has fallen");
    assert!(
        after.options == before.options || after.options_version != before.options_version,
        "the pool-wide options have changed without their version"
    );
    if broken_rule(before).is_some() {
        return;
    }
    assert_eq!(broken_rule(after), None, "a change has broken this rule");
    // `reset-brick` takes the brick's server from the proposal, unchecked.
    let is_reset = matches!(change, Change::ReplaceBrick { old, new, .. } if *old == new.to_string());
    assert!(
        is_reset || !are_bricks_placed(before) || are_bricks_placed(after),
        "a brick is on no peer, or shares its directory"
    );
    for volume in &after.volumes {
        let Ok(old) = before.volume(&volume.name) else { continue };
        let has_left = |brick: &&Brick| volume.bricks.iter().all(|own| own.id != brick.id);
        assert!(
            !matches!(change, Change::RemoveBricks { .. })
                || old.removal().is_none()
                || old.bricks.iter().filter(has_left).all(|brick| old.is_decommissioned(brick)),
            "volume {} has lost a brick to which another was being drained",
            volume.name
        );
        // The store and the mounts recognize a change by the version. Quota limits have a version of their own.
        assert!(
            volume.version != old.version || *old == Volume { quota: old.quota.clone(), ..volume.clone() },
            "volume {} has changed without its version",
            volume.name
        );
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use fastrand::Rng;
    use gluster_api::rebalance::{RebalanceMode, RemovalStep};
    use gluster_api::{Geometry, HealFeature};
    use uuid::Uuid;

    use super::super::{NewBrick, NewVolume, Peer, QuotaChange};
    use super::*;

    fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
        items[rng.usize(..items.len())]
    }

    fn server(rng: &mut Rng) -> Uuid {
        Uuid::from_u128(rng.u128(1..5))
    }

    /// Host names are unrelated to servers, as they can be in a log entry.
    fn new_brick(rng: &mut Rng) -> NewBrick {
        let host = pick(rng, &["a", "b"]).into();
        let path = format!("/{}", rng.u8(..24));
        NewBrick { server: server(rng), host, path }
    }

    fn random_change(rng: &mut Rng, pool: &Pool) -> Change {
        let volume = pick(rng, &["one", "two", "all"]).to_owned();
        let bricks = (0..rng.u8(..5)).map(|_| new_brick(rng)).collect();
        let own = pool.volume(&volume).map_or(&[][..], |volume| &volume.bricks);
        let leaving: Vec<_> = own.iter().filter(|_| rng.bool()).map(ToString::to_string).collect();
        let replicas = rng.bool().then(|| rng.u32(..4));
        let key = pick(rng, &["cluster.brick-multiplex", "nfs.disable", "diagnostics.count-fop-hits"]);
        let id = Uuid::from_u128(rng.u128(..));
        let force = rng.bool();
        match rng.u8(..20) {
            0 | 1 => Change::AddPeer(Peer { id: server(rng), names: Vec::new() }),
            2 => Change::RemovePeer { peer: server(rng), keeps_snapshots: force },
            3..6 => {
                let dispersed = Geometry::Dispersed { disperse_count: 3, redundancy_count: 1 };
                let geometry = replicas.map_or(dispersed, Geometry::replicated);
                let name = volume;
                let user = String::new();
                let password = String::new();
                let new = NewVolume {
                    name,
                    id,
                    geometry,
                    bricks,
                    user,
                    password,
                    force,
                    thin_arbiter: None,
                    brick_numbers: None,
                    former_quota_version: None,
                };
                Change::Create(Box::new(new))
            }
            6 => Change::Start { volume, force },
            7 => Change::Stop { volume, force },
            8 => Change::Delete { volume },
            9 => Change::Set { volume, options: vec![(key.into(), pick(rng, &["on", "off", "?"]).into())] },
            10 => Change::Reset { volume, key: force.then(|| key.into()) },
            11 => Change::Profile { volume, is_on: force },
            12 => Change::SetHealing { volume, what: HealFeature::Granular, is_on: force },
            13 => Change::AddBricks { volume, replicas, has_arbiter: rng.bool(), bricks, force },
            14 => Change::ReplaceBrick {
                volume,
                old: leaving.first().cloned().unwrap_or_default(),
                new: new_brick(rng),
                keeps_logical_volume: force,
            },
            15 => Change::StartRebalance { volume, id, mode: RebalanceMode::Force },
            16 => Change::Quota {
                volume,
                change: if force { QuotaChange::Enable } else { QuotaChange::Disable },
            },
            _ => {
                let step = pick(
                    rng,
                    &[RemovalStep::Start, RemovalStep::Stop, RemovalStep::Commit, RemovalStep::Force],
                );
                Change::RemoveBricks { volume, bricks: leaving, replicas, step, id }
            }
        }
    }

    fn with_volume() -> Pool {
        let mut rng = Rng::with_seed(0);
        let mut pool = Pool::default();
        while pool.volumes.is_empty() {
            let _ = pool.apply(&random_change(&mut rng, &pool));
        }
        pool
    }

    #[test]
    fn random_changes_keep_the_rules() {
        let mut accepted = HashSet::new();
        for seed in 0..100 {
            let mut rng = Rng::with_seed(seed);
            let mut pool = Pool::default();
            for _ in 0..300 {
                let change = random_change(&mut rng, &pool);
                if pool.apply(&change).is_ok() {
                    accepted.insert(std::mem::discriminant(&change));
                }
                assert_eq!(broken_rule(&pool), None, "seed {seed}");
            }
        }
        assert_eq!(accepted.len(), 15, "each kind of change was accepted at least once");
    }

    #[test]
    fn a_pool_that_was_stored_broken_can_be_changed() {
        let mut pool = with_volume();
        pool.volumes.push(pool.volumes[0].clone());
        pool.peers.clear();
        let volume = pool.volumes[0].name.clone();
        assert_eq!(pool.apply(&Change::Start { volume, force: false }), Ok(()));
        assert_eq!(broken_rule(&pool), Some("volumes have distinct names"));
    }

    #[test]
    #[should_panic = "has changed without its version"]
    fn a_change_that_keeps_the_version_is_caught() {
        let before = with_volume();
        let mut after = before.clone();
        after.volumes[0].options.clear();
        check_step(&before, &Change::Adopt, false, &after);
    }
}
