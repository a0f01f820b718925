//! Finds the replicas that a change with `--accept-data-loss` leaves out when it fills a new one.

use gluster_api::{Brick, Volume};
use gluster_engine::pool::Bypass;

use super::{DataLoss, Replica, ReplicaSafety, check_filling};
use crate::glusterd::random;

fn bypasses_in(volume: &Volume, set: &[Replica<'_>], leaving: &[&Brick]) -> Vec<Bypass> {
    if check_filling(set, leaving).is_ok() {
        return Vec::new();
    }
    let staying = set.iter().filter(|one| !leaving.contains(&one.brick));
    let (serving, absent) = staying.partition::<Vec<_>, _>(|one| one.unavailability(true).is_none());
    // An empty brick passes nothing on, and an absent one must be able to fill it.
    let sources = serving.iter().filter(|one| !one.is_empty());
    let sources: Vec<String> = sources.map(|one| one.brick.id.clone()).collect();
    if sources.is_empty() {
        return Vec::new();
    }
    let bypass = |one: &Replica<'_>| Bypass {
        id: random::uuid(),
        volume_id: volume.id,
        server: one.brick.server,
        path: one.brick.path.clone(),
        sources: sources.clone(),
    };
    absent.into_iter().map(bypass).collect()
}

impl ReplicaSafety {
    /// The bricks that a new replica would bypass. It replaces `leaving`, or else one joins every set. Without the
    /// acceptance of a loss there are none, because the change is refused.
    pub fn find_bypasses(&self, volume: &Volume, leaving: Option<&Brick>, loss: DataLoss) -> Vec<Bypass> {
        if loss == DataLoss::Refused || !volume.is_replicated() {
            return Vec::new();
        }
        let sets = volume.sets().filter(|set| leaving.is_none_or(|brick| set.contains(brick)));
        sets.flat_map(|set| bypasses_in(volume, &self.inspector.inspect(volume, set), leaving.as_slice()))
            .collect()
    }
}
