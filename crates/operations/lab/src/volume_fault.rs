//! Volume faults: `lockstep lab fault volume …`.
//!
//! A fault is part of the volume's record, so it survives store restarts, reboots and reattachment until it
//! is healed. The [`crate::store`] applies it to each request; only a bit flip changes the stored data.

mod command;

use std::fmt;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;

use rustix::fs::{SeekFrom, seek};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use command::{VolumeFaultCommand, run};

use crate::error::{Context, Error, Result};
use crate::layout::{Lab, LabLock};
use crate::random::Random;
use crate::state::{Records, Volume, VolumeKind};
use crate::store;

/// The maximum number of faults per volume. Every request is checked against all of them.
pub const FAULTS_MAX: usize = 32;

/// The longest delay per I/O request, in microseconds, that `lockstep lab fault volume … slow` accepts.
pub const SLOW_US_MAX: u64 = 600_000_000;

/// A half-open range of byte offsets in a volume.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ByteRange {
    pub from: u64,
    /// The offset after the last byte.
    pub to: u64,
}

/// The effect of a volume fault.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum FaultKind {
    /// Requests fail with EIO.
    Error,
    /// Requests wait until the fault is healed or the server's power is cut.
    Hang,
    /// Requests are delayed, independently of each other.
    Slow {
        /// The delay added to each I/O request, in microseconds.
        us: u64,
    },
    /// Writes to unallocated ranges fail with ENOSPC.
    Full,
    /// Writes fail with EROFS, which the loop device reports as EIO.
    ReadOnly,
    /// One stored bit is inverted.
    Flip {
        /// The byte's offset in the volume.
        at: u64,
        /// The bit's number, 0 to 7.
        bit: u8,
        /// The value that the corrupted byte had before its bit was flipped.
        was: u8,
    },
}

/// A fault of a volume, with the requests that it applies to.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct VolumeFault {
    #[serde(flatten)]
    pub kind: FaultKind,
    /// Whether the fault applies to reads.
    pub reads: bool,
    /// Whether the fault applies to writes, discards and flushes.
    pub writes: bool,
    /// The affected range. `None` means the whole volume, including flushes.
    pub range: Option<ByteRange>,
}

/// Converts microseconds to milliseconds, for display.
fn milliseconds(us: u64) -> f64 {
    us as f64 / 1000.0
}

impl fmt::Display for VolumeFault {
    /// Writes the arguments of `fault volume NAME` that reproduce this fault.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            FaultKind::Error => f.write_str("error"),
            FaultKind::Hang => f.write_str("hang"),
            FaultKind::Slow { us } => write!(f, "slow {}", milliseconds(us)),
            FaultKind::Full => f.write_str("full"),
            FaultKind::ReadOnly => f.write_str("read-only"),
            FaultKind::Flip { at, bit, .. } => write!(f, "flip --at {at} --bit {bit}"),
        }?;
        if matches!(self.kind, FaultKind::Error | FaultKind::Hang | FaultKind::Slow { .. }) {
            match (self.reads, self.writes) {
                (true, false) => f.write_str(" --read")?,
                (false, true) => f.write_str(" --write")?,
                _ => {}
            }
        }
        self.range.map_or(Ok(()), |range| write!(f, " --range {}-{}", range.from, range.to))
    }
}

impl VolumeFault {
    /// Describes the fault's effect on the named volume in one sentence.
    pub fn describe(&self, volume: &str) -> String {
        let requests = match (self.reads, self.writes) {
            (true, false) => "reads",
            (false, true) => "writes",
            _ => "requests",
        };
        let place = self.range.map_or_else(
            || volume.to_owned(),
            |range| format!("bytes {} to {} of {volume}", range.from, range.to),
        );
        match self.kind {
            FaultKind::Error => format!("{requests} of {place} fail"),
            FaultKind::Hang => format!("{requests} of {place} wait"),
            FaultKind::Slow { us } => format!("{requests} of {place} take {} ms longer", milliseconds(us)),
            FaultKind::Full => format!("what would fill {place} fails for want of space"),
            FaultKind::ReadOnly => format!("writes of {place} fail"),
            FaultKind::Flip { at, bit, .. } => format!("bit {bit} of byte {at} of {volume} is flipped"),
        }
    }
}

/// Injects a fault into a virtual disk of the test lab, and saves it in the lab's state. Fails if the disk
/// has the type `raw`, which does not support faults, or already has [`FAULTS_MAX`] faults.
pub fn add(lab: &Lab, lock: &LabLock, records: &mut Records, volume: Uuid, fault: VolumeFault) -> Result<()> {
    let record = record(records, volume)?;
    refuse_raw(record)?;
    if record.faults.len() >= FAULTS_MAX {
        return Err(Error::refused(format!(
            "fault volume: volume {} has {FAULTS_MAX} faults, which is the limit; heal it first",
            record.display_name()
        )));
    }
    record.faults.push(fault);
    apply(lab, lock, records, volume)
}

/// Heals the faults of one volume or of all, and returns their number. A flipped bit is restored unless its
/// byte has changed since.
pub fn heal(lab: &Lab, lock: &LabLock, records: &mut Records, only: Option<Uuid>) -> Result<usize> {
    let chosen: Vec<Volume> = (records.volumes.iter())
        .filter(|volume| !volume.faults.is_empty() && only.is_none_or(|only| only == volume.id))
        .cloned()
        .collect();
    let mut healed = 0;
    for volume in chosen {
        for fault in volume.faults.iter().rev() {
            if let FaultKind::Flip { at, bit, was } = fault.kind {
                store::exchange_byte(lab, volume.id, at, was ^ (1 << bit), was)?;
            }
            healed += 1;
        }
        record(records, volume.id)?.faults.clear();
        apply(lab, lock, records, volume.id)?;
    }
    Ok(healed)
}

fn record(records: &mut Records, volume: Uuid) -> Result<&mut Volume> {
    let found = records.volumes.iter_mut().find(|record| record.id == volume);
    found.ok_or_else(|| Error::refused(format!("fault volume: volume {volume} is gone")))
}

fn refuse_raw(volume: &Volume) -> Result<()> {
    if volume.kind != VolumeKind::Raw {
        return Ok(());
    }
    Err(Error::refused(format!(
        "fault volume: volume {} is of type raw: its I/O bypasses the store, which injects \
         the faults; use a volume of type SATA, SSD or volatile",
        volume.display_name()
    )))
}

/// Saves the lab's records and then tells the volume daemon to reload the volume's faults. In this order, a
/// daemon that is just starting also sees the change.
fn apply(lab: &Lab, lock: &LabLock, records: &Records, volume: Uuid) -> Result<()> {
    records.save(lab, lock)?;
    store::read_faults(lab, volume)
}

/// Picks a byte and a bit to flip from `seed`, preferring allocated parts of `range`.
fn choose_bit(lab: &Lab, volume: &Volume, range: Option<ByteRange>, seed: u64) -> Result<(u64, u8)> {
    let path = lab.volume_file(volume.id);
    let file = File::open(&path).context(|| format!("open {}", path.display()))?;
    let whole = ByteRange { from: 0, to: volume.size_gib << 30 };
    let range = range.unwrap_or(whole);
    let mut parts = data_extents(&file, range);
    if parts.is_empty() {
        parts.push(range);
    }
    let total: u64 = parts.iter().map(|part| part.to - part.from).sum();
    // The generator's first value selects the byte, and its second the bit.
    let mut random = Random::new(seed);
    let mut offset = random.bits() % total.max(1);
    for part in parts {
        let length = part.to - part.from;
        if offset < length {
            return Ok((part.from + offset, (random.bits() % 8) as u8));
        }
        offset -= length;
    }
    Ok((range.from, 0))
}

/// Returns the data extents of a sparse file within `range`.
fn data_extents(file: &File, range: ByteRange) -> Vec<ByteRange> {
    let mut parts = Vec::new();
    let mut at = range.from;
    while let Ok(from) = seek(file, SeekFrom::Data(at))
        && from < range.to
    {
        let to = seek(file, SeekFrom::Hole(from)).unwrap_or(range.to).min(range.to);
        if to <= from {
            break;
        }
        parts.push(ByteRange { from, to });
        at = to;
    }
    parts
}

/// Flips a bit of the volume and returns the byte's previous value.
fn flip(lab: &Lab, volume: Uuid, at: u64, bit: u8) -> Result<u8> {
    let path = lab.volume_file(volume);
    let mut byte = [0];
    let file = OpenOptions::new().read(true).open(&path).context(|| format!("open {}", path.display()))?;
    loop {
        file.read_exact_at(&mut byte, at).context(|| format!("read {} at {at}", path.display()))?;
        // A concurrent write can change the byte. In that case, read it again.
        if store::exchange_byte(lab, volume, at, byte[0], byte[0] ^ (1 << bit))? {
            return Ok(byte[0]);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::{ByteRange, FaultKind, VolumeFault, data_extents};

    #[test]
    fn faults_format_as_arguments_and_json() {
        let range = Some(ByteRange { from: 4096, to: 8192 });
        let slow = VolumeFault { kind: FaultKind::Slow { us: 20_200 }, reads: false, writes: true, range };
        assert_eq!(slow.to_string(), "slow 20.2 --write --range 4096-8192");
        let json =
            r#"{"kind":"slow","us":20200,"reads":false,"writes":true,"range":{"from":4096,"to":8192}}"#;
        assert_eq!(serde_json::to_string(&slow).expect("plain data"), json);
        assert_eq!(serde_json::from_str::<VolumeFault>(json).expect("its own"), slow);
        let full = VolumeFault { kind: FaultKind::Full, reads: false, writes: true, range: None };
        assert_eq!(full.to_string(), "full");
    }

    #[test]
    fn a_bit_flips_where_data_is() {
        let file = tempfile::tempfile().expect("a file");
        file.set_len(1 << 24).expect("16 MiB");
        file.write_all_at(&[1; 8192], 1 << 20).expect("write");
        let found = data_extents(&file, ByteRange { from: 0, to: 1 << 24 });
        // A file system without hole detection reports one extent for the whole file.
        assert!(found.iter().any(|part| part.from <= 1 << 20 && part.to >= (1 << 20) + 8192), "{found:?}");
        let half = data_extents(&file, ByteRange { from: (1 << 20) + 4096, to: 1 << 24 });
        assert!(half.first().is_some_and(|part| part.from == (1 << 20) + 4096), "{half:?}");
    }
}
