//! Link impairments: packet loss, delay and rate limits.

use super::NicSelection;
use crate::error::Result;
use crate::events::{self, EventKind};
use crate::layout::Lab;
use crate::link_emulation;
use crate::link_emulation::quality::{ImpairedLink, LinkQuality};
use crate::state::Records;

/// The direction of the traffic that an impairment affects.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Direction {
    /// Frames that the server receives.
    In,
    /// Frames that the server sends.
    Out,
    Both,
}

impl Direction {
    fn flag(self) -> Option<&'static str> {
        match self {
            Self::In => Some("--in"),
            Self::Out => Some("--out"),
            Self::Both => None,
        }
    }
}

/// One impairment of a link. A value of 0 removes it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Impairment {
    /// The percentage of frames to drop.
    Loss(f64),
    /// The delay and its jitter, in milliseconds.
    Delay(f64, f64),
    /// The rate limit, in megabits per second.
    Rate(f64),
}

impl Impairment {
    /// Returns the arguments of `lockstep lab fault` that inject this packet loss, delay or rate limit on the
    /// interfaces `nics`.
    fn words(self, nics: &str, direction: Option<&str>) -> Vec<String> {
        let mut words = match self {
            Self::Loss(percent) => vec!["loss".to_owned(), nics.to_owned(), percent.to_string()],
            Self::Delay(ms, jitter_ms) => {
                let mut words = vec!["delay".to_owned(), nics.to_owned(), ms.to_string()];
                if jitter_ms > 0.0 {
                    words.extend(["--jitter".to_owned(), jitter_ms.to_string()]);
                }
                words
            }
            Self::Rate(mbit) => vec!["rate".to_owned(), nics.to_owned(), mbit.to_string()],
        };
        words.extend(direction.map(str::to_owned));
        words
    }

    fn is_zero(self) -> bool {
        matches!(self, Self::Loss(0.0) | Self::Delay(0.0, _) | Self::Rate(0.0))
    }

    fn apply(self, quality: &mut LinkQuality) {
        match self {
            Self::Loss(percent) => quality.loss_percent = percent,
            Self::Delay(ms, jitter_ms) => (quality.delay_ms, quality.jitter_ms) = (ms, jitter_ms),
            Self::Rate(mbit) => quality.rate_mbit = mbit,
        }
    }

    /// Lists the nonzero impairments in `quality`.
    fn all(quality: &LinkQuality) -> Vec<Self> {
        let all = [
            Self::Loss(quality.loss_percent),
            Self::Delay(quality.delay_ms, quality.jitter_ms),
            Self::Rate(quality.rate_mbit),
        ];
        all.into_iter().filter(|impairment| !impairment.is_zero()).collect()
    }

    fn describe(self) -> String {
        match self {
            Self::Loss(percent) => format!("{percent} % of the frames are lost"),
            Self::Delay(ms, 0.0) => format!("frames come {ms} ms late"),
            Self::Delay(ms, jitter_ms) => format!("frames come {ms} ms late, {jitter_ms} ms more or less"),
            Self::Rate(mbit) => format!("{mbit} Mbit/s pass"),
        }
    }
}

/// Sets or removes an impairment on the interfaces `SERVER[:NETWORK]`. It persists across reboots.
pub fn set(lab: &Lab, wanted: &str, impairment: Impairment, direction: Direction) -> Result<()> {
    let lock = lab.lock()?;
    let before = Records::load(lab)?;
    let mut records = before.clone();
    let words = impairment.words("", direction.flag());
    let nics = NicSelection::resolve(&records, &format!("fault {}", words[0]), wanted)?;
    for &index in &nics.indices {
        let link = records.faults.impaired_link_mut(nics.server.id, index);
        if direction != Direction::Out {
            impairment.apply(&mut link.inbound);
        }
        if direction != Direction::In {
            impairment.apply(&mut link.outbound);
        }
    }
    records.faults.impaired_links.retain(|link| !link.inbound.is_perfect() || !link.outbound.is_perfect());
    if let Err(error) = link_emulation::apply(lab, &records).and_then(|()| records.save(lab, &lock)) {
        // Roll back, and report the original error.
        let _ = link_emulation::apply(lab, &before);
        return Err(error);
    }
    let kind = if impairment.is_zero() { EventKind::Heal } else { EventKind::Fault };
    events::append(lab, kind, &impairment.words(&nics.argument(), direction.flag()))
}

/// Lists the packet loss, delay and rate limits injected on a link of the test lab. Each comes as the
/// `lockstep lab fault` arguments that set it, and a description. `cable` is the interface name to use in
/// both.
pub fn active(cable: &str, link: &ImpairedLink) -> Vec<(Vec<String>, String)> {
    let inbound = Impairment::all(&link.inbound);
    let outbound = Impairment::all(&link.outbound);
    let both: Vec<Impairment> =
        inbound.iter().copied().filter(|impairment| outbound.contains(impairment)).collect();
    let only = |impairments: &[Impairment], direction: Direction| -> Vec<(Impairment, Direction)> {
        impairments
            .iter()
            .filter(|impairment| !both.contains(impairment))
            .map(|&impairment| (impairment, direction))
            .collect()
    };
    let all = both.iter().map(|&impairment| (impairment, Direction::Both));
    all.chain(only(&inbound, Direction::In))
        .chain(only(&outbound, Direction::Out))
        .map(|(impairment, direction)| {
            let place = match direction {
                Direction::In => "to",
                Direction::Out => "from",
                Direction::Both => "to and from",
            };
            (impairment.words(cable, direction.flag()), format!("{place} {cable}, {}", impairment.describe()))
        })
        .collect()
}
