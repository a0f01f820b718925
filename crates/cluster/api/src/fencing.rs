//! Requests to a node's fencer, which travel inside [`membership`](crate::membership) requests, and the
//! fencing history.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Action {
    Reboot,
    Off,
    /// Unfences a node.
    On,
}

/// A request to fence or unfence a node.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct FenceRequest {
    pub target: String,
    pub action: Action,
    /// The wait before the first device. `None` also disables the devices' own delays.
    pub delay_ms: Option<u64>,
    /// Replaces `stonith-timeout`.
    pub timeout_ms: Option<u64>,
    /// The program that asks, for the history.
    pub client: String,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Request {
    /// Answered when the action has ended.
    Fence(FenceRequest),
    /// Lists the devices that this node may use, or those of them that can fence `target`.
    Devices { target: Option<String> },
    /// Asks a device for its ports.
    Targets { device: String, timeout_ms: u64 },
    /// Asks a device whether it works.
    Monitor { device: String, timeout_ms: u64 },
    /// With `is_refreshed`, the node first collects the histories of all members.
    History { is_refreshed: bool },
    /// Makes all members forget the finished events of one node, or of all.
    CleanUp { target: Option<String> },
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Reply {
    Done,
    Names(Vec<String>),
    /// The newest event comes first.
    History(Vec<Event>),
    /// There is no such device, or none that can fence the node.
    NoDevice(String),
    Failed(String),
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum EventState {
    Pending,
    Failed,
    Succeeded,
}

/// One attempt to fence or unfence a node.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Event {
    /// A random number.
    pub id: u64,
    /// Of two versions of an event, the one with the higher revision is the later one.
    pub revision: u64,
    pub target: String,
    pub action: Action,
    /// The node that directs the attempt.
    pub origin: String,
    pub client: String,
    /// The node that ran the last agent.
    pub delegate: Option<String>,
    pub state: EventState,
    /// When it ended, or began if it is pending, in microseconds since 1970.
    pub changed_us: i64,
    /// Why it failed. Only administrators see it, because an agent may print its parameters.
    pub reason: String,
}

impl Action {
    /// The name that fence agents know.
    pub fn name(self) -> &'static str {
        match self {
            Self::Reboot => "reboot",
            Self::Off => "off",
            Self::On => "on",
        }
    }
}
