//! Logs what the group protocol has to tell, and keeps it for `dlm_tool dump`.

use cluster_engine::dlm::controld::Notice;

use crate::dlm::State;

pub(in crate::dlm) fn log(notice: Notice, state: &mut State) {
    let event = match notice {
        Notice::Progress(event) => return state.log_event(event),
        Notice::DirtyJournal(lockspace) => {
            tracing::error!(
                lockspace,
                "a mount has ended with a dirty journal; shutting down Corosync, so that this node is fenced and recovered"
            );
            format!("lockspace {lockspace}: a mount has ended with a dirty journal")
        }
        Notice::InvalidMessage { from, why } => {
            tracing::warn!(from, why, "ignored an invalid message from another node's dlm_controld");
            format!("ignored a message from node {from}: {why}")
        }
        Notice::Refused { lockspace, why } => {
            tracing::error!(lockspace, why, "refused to join a lockspace");
            format!("lockspace {lockspace}: refused to join: {why}")
        }
        Notice::StatefulMerge(node) => {
            tracing::error!(
                node,
                "stateful merge: a node has returned from a partition with its old locks; one side must restart"
            );
            format!("node {node} has merged with its old locks")
        }
        Notice::FencingFailed { node, actor, status } => {
            tracing::error!(
                node,
                actor,
                status,
                "a node could not be fenced; lockspaces stay stopped until it is"
            );
            format!("node {actor} could not fence node {node}: status {status}")
        }
        Notice::NoFenceActor(node) => {
            tracing::error!(
                node,
                "no member is left to fence a failed node; turn it off and run `dlm_tool fence_ack`"
            );
            format!("no member is left to fence node {node}")
        }
        Notice::PlockOwnership { lockspace, node } => {
            tracing::error!(
                lockspace,
                node,
                "a member runs with plock_ownership=1; this node grants no POSIX locks until it has left"
            );
            format!("lockspace {lockspace}: node {node} runs with plock_ownership=1")
        }
        Notice::IncompatibleMember { lockspace, why } => {
            tracing::error!(
                lockspace,
                why,
                "an incompatible node has joined; the lockspace stays stopped until it has left"
            );
            format!("lockspace {lockspace}: {why}")
        }
    };
    state.record_event(event);
}
