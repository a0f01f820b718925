//! The impairment settings of a link.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The impairments of one direction of a link. All zeros means none.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct LinkQuality {
    /// The percentage of frames to drop.
    pub loss_percent: f64,
    /// The delay added to each frame.
    pub delay_ms: f64,
    /// The maximum random deviation from the delay. Frames still stay in order.
    pub jitter_ms: f64,
    /// The bandwidth limit of the emulated network link in megabits per second, or 0 for no limit.
    pub rate_mbit: f64,
}

impl LinkQuality {
    /// Whether the emulated network link has no delay, loss, rate limit or other impairment.
    pub fn is_perfect(&self) -> bool {
        *self == Self::default()
    }
}

/// The impairments of one server interface, in both directions.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub struct ImpairedLink {
    pub server: Uuid,
    /// Which network interface of the test lab's container is impaired: the N in ethN.
    pub index: usize,
    /// The impairments of frames that the server receives.
    pub inbound: LinkQuality,
    /// The impairments of frames that the server sends.
    pub outbound: LinkQuality,
}
