//! Completes the changes that a dead process had buffered.
//!
//! Some may have reached the bricks already. Repeating them is harmless, because each has a fixed offset, and
//! the reclaimed delegation has kept other clients away.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::future::join_all;
use gluster_format::Gfid;

use super::change::Change;
use super::{Layers, change};
use crate::{Buffer, Result, WriteFailure};

/// Returns the failures that applications have yet to learn of, including those of the dead process.
pub(crate) async fn replay(layers: &Layers, inherited: Vec<Box<dyn Buffer>>) -> Vec<Arc<WriteFailure>> {
    let mut changes: Vec<Change> = inherited.into_iter().filter_map(Change::inherit).collect();
    changes.sort_by_key(Change::position);
    let mut failures: Vec<Arc<WriteFailure>> = Vec::new();
    let mut files: BTreeMap<Gfid, VecDeque<Change>> = BTreeMap::new();
    for change in changes {
        match change.failure() {
            Some(errno) => failures.extend(change::give_up(errno, vec![change])),
            None => files.entry(change.position().0).or_default().push_back(change),
        }
    }
    let replay_file = async |(gfid, mut changes): (Gfid, VecDeque<Change>)| {
        tracing::info!(gfid = %uuid::Uuid::from_bytes(gfid), "replaying {} buffered changes", changes.len());
        let outcome =
            layers.volume().delegations().confined(&[gfid], apply_all(layers, gfid, &mut changes)).await;
        change::give_up(outcome.err()?, changes.into())
    };
    failures.extend(join_all(files.into_iter().map(&replay_file)).await.into_iter().flatten());
    failures
}

async fn apply_all(layers: &Layers, gfid: Gfid, changes: &mut VecDeque<Change>) -> Result<()> {
    let volume = layers.volume();
    let inode = volume.delegations().outlast_outage(async || volume.resolve(gfid).await).await?;
    while let Some(oldest) = changes.front() {
        change::apply(layers, &inode, std::slice::from_ref(oldest)).await?;
        changes.drain(..1).for_each(|done| done.into_buffer().discard());
    }
    layers.finish_writes(&inode).await;
    Ok(())
}
