//! What a node hands to its next daemon, so that it stays a member of its view.

use std::collections::BTreeMap;

use cluster_api::membership::NodeTimes;
use cluster_engine::{Checkpoint, Event, Membership, WriteLease};
use cluster_format::{Heartbeat, Malformed, Member, NodeId, ViewId};
use serde::{Deserialize, Serialize};
use units::Instant;

use super::absences::{AbsenceRecords, Absences};
use super::exclusion::Exclusions;
use super::fencing::Promises;
use super::reload::Prepared;
use super::{AbsenceState, Node};
use crate::clock::now;
use crate::configured::Configured;
use crate::membership::MembershipBackend;

/// Later releases read this. Heartbeats are in their wire encoding.
#[derive(Deserialize, Serialize)]
pub struct NodeSnapshot {
    own: Vec<u8>,
    peers: Vec<Vec<u8>>,
    /// The number, the coordinator and its incarnation.
    known_views: Vec<(u64, NodeId, u64)>,
    highest_view_number: u64,
    write_lease_until_ns: u64,
    bound_until_ns: u64,
    absences: AbsenceRecords,
    times: BTreeMap<NodeId, NodeTimes>,
    #[serde(default)]
    promises: Promises,
}

#[derive(Debug, thiserror::Error)]
pub enum NodeObstacle {
    #[error("Corosync would take a new process for a failure")]
    OnCorosync,
    #[error("corosync.conf or the key has changed on disk; run `corosync-cfgtool -R` first")]
    FilesChanged,
    #[error("this node has no quorum, or only with the witness")]
    NoQuorum,
    #[error("the other members need this node's vote, and their watchdogs would not wait")]
    Needed,
    #[error("the membership is changing, is not saved, or a node is being fenced")]
    Unsettled,
}

impl Node {
    /// # Errors
    /// If a successor that reads `files` could not go on in this view, however long one waited.
    pub fn check_succession(&self, files: &Configured) -> Result<(), NodeObstacle> {
        let state = self.state();
        let settings = &state.settings;
        let membership = state.backend.builtin().ok_or(NodeObstacle::OnCorosync)?;
        if !settings.has_same_effect(&files.settings) || self.channels.codec().key() != files.key {
            Err(NodeObstacle::FilesChanged)
        } else if state.write_lease.until <= now()
            || !membership.would_keep_lease(now(), &settings.config(), false)
        {
            Err(NodeObstacle::NoQuorum)
        } else if state.keeps_others_alive() {
            Err(NodeObstacle::Needed)
        } else {
            Ok(())
        }
    }

    /// Asks the members to wait through a longer silence, or takes that back.
    pub fn announce_pause(&self, is_pausing: bool) {
        self.handle(Event::Pause(is_pausing));
    }

    /// Gives no vote, and takes no part in a change of membership, while `then` runs.
    ///
    /// # Errors
    /// If this is not the moment.
    pub fn freeze<T>(&self, then: impl FnOnce(NodeSnapshot) -> T) -> Result<T, NodeObstacle> {
        let state = self.state();
        let is_calm = state.unsaved_view.is_none()
            && !state.fencing.is_busy()
            && state.reload.as_ref().is_none_or(Prepared::is_abandoned)
            && state
                .absences
                .states()
                .iter()
                .all(|(node, it)| *it >= AbsenceState::Left || !state.awaited.contains(node));
        let checkpoint = state.backend.builtin().and_then(|own| own.checkpoint(now())).filter(|_| is_calm);
        let checkpoint = checkpoint.ok_or(NodeObstacle::Unsettled)?;
        Ok(then(NodeSnapshot {
            own: checkpoint.own.encode(),
            peers: checkpoint.peers.iter().map(Heartbeat::encode).collect(),
            known_views: checkpoint
                .known_views
                .iter()
                .map(|it| (it.number, it.coordinator.node, it.coordinator.incarnation))
                .collect(),
            highest_view_number: checkpoint.highest_view_number,
            write_lease_until_ns: checkpoint.write_lease_until.0,
            bound_until_ns: checkpoint.bound_until.0,
            absences: state.absences.records(),
            times: state.times.clone(),
            promises: state.fencing.promises().clone(),
        }))
    }

    /// Goes on where the previous daemon was. Call it before any thread uses the node.
    ///
    /// # Errors
    /// If the snapshot is damaged. The node is then unchanged.
    pub fn resume(&self, snapshot: NodeSnapshot) -> Result<(), Malformed> {
        let view = |(number, node, incarnation)| ViewId { number, coordinator: Member { node, incarnation } };
        let checkpoint = Checkpoint {
            own: Heartbeat::decode(&snapshot.own)?,
            peers: snapshot.peers.iter().map(|bytes| Heartbeat::decode(bytes)).collect::<Result<_, _>>()?,
            known_views: snapshot.known_views.into_iter().map(view).collect(),
            highest_view_number: snapshot.highest_view_number,
            write_lease_until: Instant(snapshot.write_lease_until_ns),
            bound_until: Instant(snapshot.bound_until_ns),
        };
        let mut state = self.state();
        state.write_lease = WriteLease { view: checkpoint.own.view, until: checkpoint.write_lease_until };
        state.backend = MembershipBackend::Builtin(Box::new(Membership::resume(
            state.settings.config(),
            now(),
            checkpoint,
        )));
        state.absences = Absences::from_records(snapshot.absences);
        state.times = snapshot.times;
        state.exclusions = Exclusions::of_member(self.id);
        state.fencing.restore_promises(snapshot.promises);
        Ok(())
    }
}
