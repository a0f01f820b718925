//! Carries out the controller's outputs, also on members of release 0.1.0.

use std::sync::Arc;
use std::time::Duration;

use cluster_controller::{Output, Task};
use cluster_manager_api::Verb;

use super::{Event, Term};
use crate::resources::message::{Command, CoordinatorMessage};

impl Term<'_> {
    pub(super) fn carry_out(&mut self, output: Output) {
        match output {
            Output::Task { node, number, task } => {
                if let Some((resource, action)) =
                    task.resource().zip(task.action().filter(|action| *action != "notify"))
                {
                    tracing::info!(resource, node, "{action}");
                }
                let message = match task {
                    Task::Run { resource, action, .. } if !self.is_capable(&node) => {
                        let command =
                            Command { node: node.clone(), resource, operation: Verb::standing_for(&action) };
                        CoordinatorMessage::Execute { number, command }
                    }
                    task => CoordinatorMessage::Task { number, task },
                };
                self.send(&node, &message);
            }
            Output::Unconfirmed { node, task } => {
                for_first_release(&node, task).iter().for_each(|message| self.send(&node, message))
            }
            Output::Fence(fence) => {
                tracing::error!(
                    node = fence.node,
                    why = fence.reason,
                    "fencing a member; its resources cannot run elsewhere until that succeeds. After a failed stop you can instead stop the resource by hand and run `crm resource cleanup`"
                );
                self.fence(&fence.node, fence.action, fence.delay);
            }
            Output::Warn(warning) => tracing::warn!("{warning}"),
        }
    }

    /// Whether a member is later than release 0.1.0.
    pub(super) fn is_capable(&self, member: &str) -> bool {
        self.controller.latest(member).is_some_and(|latest| latest.attributes.is_some())
    }

    /// Starts to fence a member. The membership protocol then notices that it is gone.
    pub(super) fn fence(&self, name: &str, action: &'static str, delay: Duration) {
        let (fencer, name, inbox) =
            (Arc::clone(&self.coordinator.fencer), name.to_owned(), self.inbox.clone());
        threads::spawn(move || {
            if let Err(why) = fencer.fence_member(&name, action, delay) {
                tracing::error!(
                    node = name,
                    why = why.to_string(),
                    "fencing failed; repair the fence device, or power the node off and run `lockstep cluster confirm-off`"
                );
                // The view may have ended meanwhile.
                let _ = inbox.send(Event::FencingFailed(name));
            }
        });
    }
}

/// That release has cleanups, and notifications after the start or stop of a peer.
fn for_first_release(member: &str, task: Task) -> Vec<CoordinatorMessage> {
    match task {
        Task::ClearFailures { resource } | Task::DeleteHistory { resource } => {
            vec![CoordinatorMessage::CleanUp(Some(resource))]
        }
        Task::Run { resource, meta, .. } => {
            let variable = |name: &str| meta.get(&format!("notify_{name}")).map_or("", String::as_str);
            let operation = variable("operation");
            let is_known = variable("type") == "post" && ["start", "stop"].contains(&operation);
            let peers = variable(&format!("{operation}_uname"))
                .split_whitespace()
                .filter(|node| is_known && *node != member);
            let changed = |node: &str| CoordinatorMessage::PeerChanged {
                resource: resource.clone(),
                node: node.to_owned(),
                is_up: operation == "start",
            };
            peers.map(changed).collect()
        }
        Task::Unfence { .. } => Vec::new(),
    }
}
