//! Applies the `volume bitrot` commands.

use gluster_api::bitrot::{BITROT, BitrotChange, FREQUENCY, SCRUB, SIGNER_THREADS, SIGNING_TIME, THROTTLE};
use gluster_api::{Refusal, Volume};
use gluster_format::bitrot::{FREQUENCIES, THROTTLES};

use super::set::replace;

pub(super) fn apply(volume: &mut Volume, change: &BitrotChange) -> Result<(), Refusal> {
    if *change == BitrotChange::Enable {
        volume.require_started_for_bitrot()
    } else {
        volume.require_bitrot()
    }?;
    let already = |state: &str| Refusal::new(format!("Scrub is already {state} for volume {}", volume.name));
    let new: Vec<(&str, String)> = match change {
        BitrotChange::Enable if volume.has_bitrot() => return Refusal::new("Bitrot is already enabled"),
        BitrotChange::Enable => vec![(BITROT, "on".into()), (SCRUB, "Active".into())],
        BitrotChange::Disable => vec![(BITROT, "off".into()), (SCRUB, "Inactive".into())],
        BitrotChange::Pause if volume.is_scrub_paused() => return already("paused"),
        BitrotChange::Pause => vec![(SCRUB, "pause".into())],
        BitrotChange::Resume if !volume.is_scrub_paused() => return already("resumed"),
        BitrotChange::Resume => vec![(SCRUB, "Active".into())],
        BitrotChange::Throttle(name) if THROTTLES.iter().any(|(known, _)| known == name) => {
            vec![(THROTTLE, name.clone())]
        }
        BitrotChange::Frequency(name) if FREQUENCIES.iter().any(|(known, _)| known == name) => {
            vec![(FREQUENCY, name.clone())]
        }
        BitrotChange::Throttle(name) | BitrotChange::Frequency(name) => {
            return Refusal::new(format!("Invalid option {name} for bitrot"));
        }
        BitrotChange::SigningTime(seconds) => vec![(SIGNING_TIME, seconds.to_string())],
        BitrotChange::SignerThreads(count) => vec![(SIGNER_THREADS, count.to_string())],
    };
    new.iter().for_each(|(key, value)| replace(&mut volume.options, key, value));
    Ok(())
}
