//! The command line of `lockstep lab fault volume`.

use clap::{Args, Subcommand};

use super::{
    ByteRange, FAULTS_MAX, FaultKind, SLOW_US_MAX, VolumeFault, add, choose_bit, flip, heal, refuse_raw,
};
use crate::error::{Error, Result};
use crate::events;
use crate::layout::Lab;
use crate::state::{Records, Volume};

/// The arguments of `lockstep lab fault volume`.
#[derive(Clone, Debug, Args)]
pub struct VolumeFaultCommand {
    /// Name or id of the volume, attached or not
    volume: String,
    #[command(subcommand)]
    what: Action,
}

impl VolumeFaultCommand {
    /// Checks that the virtual disk named in this command exists in the test lab.
    pub fn check(&self, records: &Records) -> Result<()> {
        records.volume("fault volume", &self.volume).map(drop)
    }
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Requests fail (EIO)
    Error(RequestFilter),
    /// Requests block until the fault is healed or the server's power is cut
    Hang(RequestFilter),
    /// Delay each request, independently of the others
    Slow {
        /// Delay in milliseconds; 0.2 is 200 microseconds
        #[arg(value_name = "MS", value_parser = milliseconds)]
        us: u64,
        #[command(flatten)]
        requests: RequestFilter,
    },
    /// Writes to unallocated ranges fail (ENOSPC), as on a thin volume whose pool is exhausted
    Full(RangeArg),
    /// Writes fail (EROFS, which the server sees as EIO), as on a write-protected disk
    ReadOnly(RangeArg),
    /// Silently flip one stored bit; overwriting the byte repairs it
    Flip {
        /// Offset of the byte; by default the seed picks one that holds data
        #[arg(long, value_name = "BYTE", value_parser = bytes)]
        at: Option<u64>,
        /// The bit, 0 to 7; by default the seed picks one
        #[arg(long, value_parser = clap::value_parser!(u8).range(0..8))]
        bit: Option<u8>,
        /// Seed for the byte and the bit; by default derived from the volume, and different for each flip
        #[arg(long)]
        seed: Option<u64>,
        #[command(flatten)]
        place: RangeArg,
    },
    /// Undo all faults of this volume
    Heal,
}

#[derive(Clone, Debug, Args)]
struct RequestFilter {
    /// Reads only
    #[arg(long)]
    read: bool,
    /// Writes, discards and flushes only
    #[arg(long, conflicts_with = "read")]
    write: bool,
    #[command(flatten)]
    place: RangeArg,
}

#[derive(Clone, Debug, Args)]
struct RangeArg {
    /// Only requests that overlap this byte range (TO is exclusive), such as 0-4K or 1M-1G
    #[arg(long, value_name = "FROM-TO", value_parser = range)]
    range: Option<ByteRange>,
}

/// Parses a byte count with an optional suffix K, M, G or T, in powers of 1024.
fn bytes(text: &str) -> std::result::Result<u64, String> {
    let shift = match text.bytes().last() {
        Some(b'K' | b'k') => 10,
        Some(b'M' | b'm') => 20,
        Some(b'G' | b'g') => 30,
        Some(b'T' | b't') => 40,
        _ => 0,
    };
    let digits = if shift == 0 { text } else { &text[..text.len() - 1] };
    let number: Option<u64> = digits.parse().ok();
    let scaled = number.and_then(|number| number.checked_mul(1 << shift));
    scaled.ok_or_else(|| format!("{text:?} is not a number of bytes; write 4096, 4K, 1M or 2G"))
}

/// Parses a possibly fractional number of milliseconds, and returns microseconds.
fn milliseconds(text: &str) -> std::result::Result<u64, String> {
    let parsed: Option<f64> = text.parse().ok();
    let us = parsed.map(|ms| (ms * 1000.0).round()).filter(|us| (1.0..=SLOW_US_MAX as f64).contains(us));
    us.map(|us| us as u64)
        .ok_or_else(|| format!("use a number of milliseconds from 0.001 to {}", SLOW_US_MAX / 1000))
}

fn range(text: &str) -> std::result::Result<ByteRange, String> {
    let (from, to) = text.split_once('-').ok_or_else(|| format!("{text:?}: write FROM-TO, such as 0-4K"))?;
    let range = ByteRange { from: bytes(from)?, to: bytes(to)? };
    if range.from < range.to { Ok(range) } else { Err(format!("{text:?} is empty: TO is not included")) }
}

/// Runs `lockstep lab fault volume`: injects a fault into a virtual disk of the test lab or heals its faults,
/// and adds that to the lab's event log.
pub fn run(lab: &Lab, command: &VolumeFaultCommand) -> Result<()> {
    let lock = lab.lock()?;
    let mut records = Records::load(lab)?;
    let volume = records.volume("fault volume", &command.volume)?.clone();
    let name = volume.display_name();
    if matches!(command.what, Action::Heal) {
        heal(lab, &lock, &mut records, Some(volume.id))?;
        events::append(lab, events::EventKind::Heal, &["volume", &name, "heal"])?;
    } else {
        let fault = fault(lab, &volume, &command.what)?;
        if let Err(error) = add(lab, &lock, &mut records, volume.id, fault) {
            // Undo a flip that was not recorded, because it could never be healed.
            heal_flip(lab, &volume, fault)?;
            return Err(error);
        }
        let fault = fault.to_string();
        let words: Vec<&str> = ["volume", &name].into_iter().chain(fault.split(' ')).collect();
        events::append(lab, events::EventKind::Fault, &words)?;
    }
    Ok(())
}

fn heal_flip(lab: &Lab, volume: &Volume, fault: VolumeFault) -> Result<()> {
    match fault.kind {
        FaultKind::Flip { at, bit, was } => {
            crate::store::exchange_byte(lab, volume.id, at, was ^ (1 << bit), was).map(drop)
        }
        _ => Ok(()),
    }
}

/// Validates the arguments and builds the fault. For `flip`, also flips the bit.
fn fault(lab: &Lab, volume: &Volume, what: &Action) -> Result<VolumeFault> {
    let size = volume.size_gib << 30;
    let refused = |message: String| Err(Error::refused(format!("fault volume: {message}")));
    let (kind, requests, range) = match what {
        Action::Error(requests) => (FaultKind::Error, Some(requests), requests.place.range),
        Action::Hang(requests) => (FaultKind::Hang, Some(requests), requests.place.range),
        Action::Slow { us, requests } => (FaultKind::Slow { us: *us }, Some(requests), requests.place.range),
        Action::Full(place) => (FaultKind::Full, None, place.range),
        Action::ReadOnly(place) => (FaultKind::ReadOnly, None, place.range),
        Action::Flip { place, .. } => (FaultKind::Flip { at: 0, bit: 0, was: 0 }, None, place.range),
        Action::Heal => return refused("heal is not a fault".into()),
    };
    if let Some(range) = range.filter(|range| range.to > size) {
        return refused(format!(
            "range {}-{} is beyond volume {}, which has {size} bytes",
            range.from,
            range.to,
            volume.display_name()
        ));
    }
    let reads = requests.is_some_and(|requests| !requests.write);
    let writes = requests.is_none_or(|requests| !requests.read);
    let Action::Flip { at, bit, seed, .. } = what else {
        return Ok(VolumeFault { kind, reads, writes, range });
    };
    refuse_raw(volume)?;
    if volume.faults.len() >= FAULTS_MAX {
        return refused(format!(
            "volume {} has {FAULTS_MAX} faults, which is the limit",
            volume.display_name()
        ));
    }
    let seed = seed.unwrap_or_else(|| volume.seed.wrapping_add(volume.faults.len() as u64));
    let (chosen_at, chosen_bit) = choose_bit(lab, volume, range, seed)?;
    let at = at.unwrap_or(chosen_at);
    let bit = bit.unwrap_or(chosen_bit);
    if at >= size {
        return refused(format!(
            "byte {at} is beyond volume {}, which has {size} bytes",
            volume.display_name()
        ));
    }
    let was = flip(lab, volume.id, at, bit)?;
    Ok(VolumeFault { kind: FaultKind::Flip { at, bit, was }, reads: true, writes: false, range: None })
}

#[cfg(test)]
mod tests {
    use super::{ByteRange, bytes, range};

    #[test]
    fn ranges_in_bytes() {
        assert_eq!(range("0-4K"), Ok(ByteRange { from: 0, to: 4096 }));
        assert_eq!(range("512-2g"), Ok(ByteRange { from: 512, to: 2 << 30 }));
        for wrong in ["4K", "4K-4K", "-", "1-", "a-b", "0-99999999T", "8-4"] {
            assert!(range(wrong).is_err(), "{wrong} was taken");
        }
        assert!(bytes("").is_err() && bytes("K").is_err() && bytes("1é").is_err());
    }
}
