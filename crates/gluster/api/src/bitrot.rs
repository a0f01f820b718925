//! The commands and options of `volume bitrot`.

use gluster_conf::options;
use gluster_format::bitrot::ScrubReport;
use serde::{Deserialize, Serialize};

use crate::{Refusal, Volume, VolumeState};

pub const BITROT: &str = "features.bitrot";
/// `Active`, `pause` or `Inactive`.
pub const SCRUB: &str = "features.scrub";
pub const THROTTLE: &str = "features.scrub-throttle";
pub const FREQUENCY: &str = "features.scrub-freq";
pub const SIGNING_TIME: &str = "features.expiry-time";
pub const SIGNER_THREADS: &str = "features.signer-threads";

/// The options that `volume reset` keeps unless it is forced.
pub const PROTECTED: [&str; 2] = [BITROT, SCRUB];

/// A `volume bitrot` command that changes the volume's options.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum BitrotChange {
    Enable,
    Disable,
    Pause,
    Resume,
    Throttle(String),
    Frequency(String),
    SigningTime(u32),
    SignerThreads(u32),
}

/// One server's part of `volume bitrot … scrub status`.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ServerScrub {
    /// The server's name, or `localhost` for the responding server.
    pub host: String,
    /// The directory of its logs.
    pub logs: String,
    /// The path of each of its bricks that has data, with its report or the reason why there is none.
    pub bricks: Vec<(String, Result<ScrubReport, String>)>,
}

impl Volume {
    pub fn has_bitrot(&self) -> bool {
        options::is_on(&self.options, BITROT)
    }

    pub fn is_scrub_paused(&self) -> bool {
        self.options.iter().any(|(key, value)| key == SCRUB && value == "pause")
    }

    /// # Errors
    /// If the volume is not started.
    pub fn require_started_for_bitrot(&self) -> Result<(), Refusal> {
        if self.state == VolumeState::Started {
            return Ok(());
        }
        Refusal::new("Volume is stopped, start volume before executing bit rot command.")
    }

    /// # Errors
    /// If the volume is not started, or bitrot detection is off.
    pub fn require_bitrot(&self) -> Result<(), Refusal> {
        self.require_started_for_bitrot()?;
        if self.has_bitrot() {
            Ok(())
        } else {
            Refusal::new(format!("Bitrot is not enabled on volume {}", self.name))
        }
    }
}
