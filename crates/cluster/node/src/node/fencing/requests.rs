//! Answers `stonith_admin`.

use std::time::Duration;

use cluster_agents::fence::{Device, FenceError};
use cluster_api::fencing::{Reply, Request};

use super::peers::{PeerReply, PeerRequest};
use super::{Fencer, FencingError};

impl Fencer {
    pub(in crate::node) fn handle_request(&self, request: Request) -> Reply {
        let devices = self.devices();
        let ask = |id: &str, ask: &dyn Fn(&Device) -> Result<Reply, FenceError>| match devices
            .get(id, self.node.own_name())
        {
            Some(device) => ask(device).unwrap_or_else(|why| Reply::Failed(why.to_string())),
            None => Reply::NoDevice(format!("`{id}` is not a fence device that this node may use")),
        };
        match request {
            Request::Fence(request) => match self.carry_out(&request) {
                Ok(()) => Reply::Done,
                Err(why @ (FencingError::NoDevice | FencingError::UnknownNode(_))) => {
                    Reply::NoDevice(why.to_string())
                }
                Err(why) => Reply::Failed(why.to_string()),
            },
            Request::Devices { target } => {
                let timeout = self.node.state().options.fence_timeout;
                let can_fence = |device: &&Device| {
                    let check = |target: &str| self.runner.can_fence(device, target, timeout);
                    target.as_deref().is_none_or(|target| check(target).unwrap_or(false))
                };
                let usable = devices.usable_by(self.node.own_name()).filter(can_fence);
                Reply::Names(usable.map(|device| device.id().to_owned()).collect())
            }
            Request::Targets { device, timeout_ms } => ask(&device, &|device| {
                Ok(Reply::Names(
                    self.runner.list(device, Duration::from_millis(timeout_ms))?.into_iter().collect(),
                ))
            }),
            Request::Monitor { device, timeout_ms } => ask(&device, &|device| {
                self.node.host.monitor(device, Duration::from_millis(timeout_ms)).map(|()| Reply::Done)
            }),
            Request::History { is_refreshed } => {
                self.collect_history(is_refreshed);
                Reply::History(self.node.state().fencing.history.events().to_vec())
            }
            Request::CleanUp { target } => {
                self.node.state().fencing.history.clean_up(target.as_deref());
                self.node
                    .broadcast(&PeerRequest::CleanUp(target))
                    .into_iter()
                    .for_each(|reply| drop(self.node.receive(reply)));
                Reply::Done
            }
        }
    }

    /// What this node has recorded so far, with the newest event first.
    pub fn history(&self) -> Vec<cluster_api::fencing::Event> {
        self.node.state().fencing.history.events().to_vec()
    }

    /// Fetches what other members recorded while this node was away. Once per view is enough.
    fn collect_history(&self, is_forced: bool) {
        let view = self.node.state().backend.view().id;
        if !is_forced && *self.collected_in.lock() == view {
            return;
        }
        for reply in self.node.broadcast(&PeerRequest::History) {
            if let Some(PeerReply::History(events)) = self.node.receive(reply) {
                let mut state = self.node.state();
                events.into_iter().for_each(|event| state.fencing.history.merge(event));
            }
        }
        *self.collected_in.lock() = view;
    }
}
