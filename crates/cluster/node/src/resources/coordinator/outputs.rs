//! Carries out the controller's outputs.

use std::sync::Arc;
use std::time::Duration;

use cluster_controller::Output;

use super::{Event, Term};
use crate::resources::message::CoordinatorMessage;

impl Term<'_> {
    pub(super) fn carry_out(&mut self, output: Output) {
        match output {
            Output::Task { node, number, task } => {
                if let Some((resource, action)) =
                    task.resource().zip(task.action().filter(|action| *action != "notify"))
                {
                    tracing::info!(resource, node, "{action}");
                }
                self.send(&node, &CoordinatorMessage::Task { number, task });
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

    /// Starts to fence a member. The membership protocol then notices that it is gone.
    pub(super) fn fence(&self, name: &str, action: &'static str, delay: Duration) {
        let fencer = Arc::clone(&self.coordinator.fencer);
        let name = name.to_owned();
        let inbox = self.inbox.clone();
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
