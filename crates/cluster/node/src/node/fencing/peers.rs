//! What the fencers of a view say to each other. Each message has a TCP connection of its own.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::fencing::{Action, Event, FenceRequest};
use cluster_format::{Member, NodeId};
use serde::{Deserialize, Serialize};
use threads::mpsc::{Receiver, RecvTimeoutError, channel};

use super::operation::{Step, StepResult};
use super::{Fencer, FencingError, POLL_INTERVAL};
use crate::channel::{Channel, ChannelSender, Channels};
use crate::node::{Node, reload};
use crate::resources::CoordinatorMessage;

/// The first and only message on a connection between fencers.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct FencerMessage {
    /// The sender's node id and incarnation. Only members of the receiver's view are answered.
    from: (NodeId, u64),
    request: PeerRequest,
    /// How long after the end of its write lease the sender is certainly reset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    resets_after: Option<Duration>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum PeerRequest {
    /// Asks whether the receiver takes care of a lost node.
    Claim(NodeId),
    Execute(Step),
    /// Asks the receiver to direct the fencing of the sender.
    Direct(FenceRequest),
    /// `fenced` is the node id and the incarnation that the event has ended.
    Record {
        event: Event,
        fenced: Option<(NodeId, u64)>,
    },
    History,
    CleanUp(Option<String>),
    Reload(reload::Step),
    /// Asks the receiver to reset itself. Only a member that has sent `resets_after` knows this.
    Reset(Action),
    /// Asks a coordinator whether it cannot connect to itself, and is to be fenced.
    IsSick,
}

#[derive(Debug, Deserialize, Serialize)]
pub enum PeerReply {
    Claim(Claim),
    Executed(StepResult),
    Directed(Result<(), FencingError>),
    History(Vec<Event>),
    Reloaded(reload::StepResult),
    /// The own `resets_after`, for a member that has announced its: it may have forgotten this one in an upgrade.
    Promise(Option<Duration>),
    IsSick(bool),
    Done,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Claim {
    /// It cannot fence the node now.
    Unable,
    /// It will fence the node unless a member with a lower id does.
    Willing,
    /// It directs an attempt now.
    Active,
}

/// An answer that may still arrive.
pub struct PendingReply(Member, Receiver<PeerReply>);

impl PendingReply {
    pub fn is_from(&self, node: NodeId) -> bool {
        self.0.node == node
    }
}

fn exchange(addresses: &[SocketAddr], channels: &Arc<Channels>, message: FencerMessage) -> Option<PeerReply> {
    let Channel { mut to, mut from, .. } =
        addresses.iter().find_map(|address| channels.connect(*address).ok())?;
    if matches!(message.request, PeerRequest::Execute(_) | PeerRequest::Direct(_)) {
        // The agents' timeouts and TCP's keepalive limit the wait.
        from.clear_read_timeout().ok()?;
    }
    to.send(&CoordinatorMessage::Fencer(message)).ok()?;
    let reply = from.receive().ok();
    // The side that closes first keeps its port for a minute. Without a key, this side's is one of few privileged ones.
    let _ = from.receive::<()>();
    reply
}

impl Node {
    pub(in crate::node) fn members(&self) -> Vec<Member> {
        self.state().backend.view().members.clone()
    }

    /// Does not wait for the peer.
    pub(in crate::node) fn send(&self, peer: Member, request: PeerRequest) -> PendingReply {
        let state = self.state();
        let own = state.backend.me();
        let resets_after = state.fencing.promises.of(own);
        let message = FencerMessage { from: (own.node, own.incarnation), request, resets_after };
        let addresses = state.links.addresses_of(peer.node);
        let channels = Arc::clone(&self.channels);
        drop(state);
        let (answer, answered) = channel();
        threads::spawn(move || {
            drop(exchange(&addresses, &channels, message).map(|reply| answer.send(reply)))
        });
        PendingReply(peer, answered)
    }

    /// `None` if the peer does not answer, or leaves the view first.
    pub(in crate::node) fn receive(&self, PendingReply(peer, answered): PendingReply) -> Option<PeerReply> {
        loop {
            match answered.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) if self.members().contains(&peer) => {}
                result => return result.ok(),
            }
        }
    }

    pub(super) fn broadcast(&self, request: &PeerRequest) -> Vec<PendingReply> {
        let peers = self.members().into_iter().filter(|member| member.node != self.id);
        peers.map(|peer| self.send(peer, request.clone())).collect()
    }
}

impl Fencer {
    /// Answers another member's fencer.
    ///
    /// # Errors
    /// If the answer cannot be sent.
    pub fn serve(&self, message: FencerMessage, mut to: ChannelSender) -> io::Result<()> {
        let FencerMessage { from: (node, incarnation), request, resets_after } = message;
        if !self.node.members().contains(&Member { node, incarnation }) {
            return Ok(());
        }
        if let Some(timeout) = resets_after {
            self.node.state().fencing.promises.insert(Member { node, incarnation }, timeout);
        }
        let reply = match request {
            PeerRequest::Claim(lost) if lost == node && resets_after.is_some() => {
                let state = self.node.state();
                PeerReply::Promise(state.fencing.promises.of(state.backend.me()))
            }
            PeerRequest::Reset(action) => {
                self.reset_self(action);
                PeerReply::Done
            }
            PeerRequest::IsSick => PeerReply::IsSick(self.node.admits_sickness()),
            PeerRequest::Claim(node) => PeerReply::Claim(self.claim(node)),
            PeerRequest::Execute(step) => PeerReply::Executed(self.execute_here(&step)),
            PeerRequest::Direct(request) => PeerReply::Directed(self.direct(&request)),
            PeerRequest::Record { event, fenced } => {
                self.take_event(event, fenced.map(|(node, incarnation)| Member { node, incarnation }));
                PeerReply::Done
            }
            PeerRequest::Reload(step) => PeerReply::Reloaded(self.node.take_reload_step(step)),
            PeerRequest::History => PeerReply::History(self.node.state().fencing.history.events().to_vec()),
            PeerRequest::CleanUp(target) => {
                self.node.state().fencing.history.clean_up(target.as_deref());
                PeerReply::Done
            }
        };
        to.send(&reply)
    }
}
