//! Encodes and decodes one activity log transaction.

use zerocopy::big_endian::{U16, U32};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{BLOCK_BYTES, CONTEXT_MAX, EXTENT_FREE, UPDATES_MAX};
use crate::Malformed;

/// The magic number of a transaction (`DRBD_AL_MAGIC`).
const MAGIC: u32 = 0x69cb_65a2;

/// The slot number that fills unused update entries.
const NO_SLOT: u16 = u16::MAX;

#[derive(Clone, Copy, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct OnDisk {
    magic: U32,
    tr_number: U32,
    crc32c: U32,
    transaction_type: U16,
    n_updates: U16,
    context_size: U16,
    context_start_slot_nr: U16,
    reserved: [U32; 4],
    update_slot_nr: [U16; UPDATES_MAX],
    update_extent_nr: [U32; UPDATES_MAX],
    context: [U32; CONTEXT_MAX],
}
const _: () = assert!(size_of::<OnDisk>() == BLOCK_BYTES);

/// The type of an activity log transaction (`enum al_transaction_types`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Kind(pub u16);

impl Kind {
    /// A regular transaction that activates or drops extents (`AL_TR_UPDATE`).
    pub const UPDATE: Self = Self(0);
    /// The empty transaction with which `drbdmeta create-md` and `apply-al` fill the ring
    /// (`AL_TR_INITIALIZED`).
    pub const INITIALIZED: Self = Self(0xffff);
}

/// An activity log transaction. It lists the slots that change, and as context a window of all slots, so that
/// the newest few transactions together describe the whole log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Transaction {
    /// The sequence number, which wraps around at 2^32 (`tr_number`).
    pub number: u32,
    pub kind: Kind,
    /// Pairs of a slot and its new extent, or [`EXTENT_FREE`]. At most [`UPDATES_MAX`] entries.
    pub updates: Vec<(u16, u32)>,
    /// The total number of slots (`al-extents` in drbd.conf(5)).
    pub context_size: u16,
    /// The first activity log slot whose extent this transaction repeats as context. The next transaction
    /// starts [`CONTEXT_MAX`] slots later, or wraps around to 0.
    pub context_start: u16,
    /// The extents in up to [`CONTEXT_MAX`] consecutive activity log slots, beginning with slot
    /// `context_start`. Replay applies the transaction's updates on top of them.
    pub context: Vec<u32>,
}

impl Transaction {
    /// Returns the empty transaction that fills an unused ring.
    pub fn initialized() -> Self {
        Self {
            number: 0,
            kind: Kind::INITIALIZED,
            updates: Vec::new(),
            context_size: 0,
            context_start: 0,
            context: Vec::new(),
        }
    }

    /// Encodes the on-disk block, including its checksum.
    ///
    /// # Panics
    /// If the updates or the context do not fit into a block.
    pub fn encode(&self) -> [u8; BLOCK_BYTES] {
        assert!(self.updates.len() <= UPDATES_MAX, "{} updates in one transaction", self.updates.len());
        assert!(
            self.context.len() <= CONTEXT_MAX,
            "{} slots of context in one transaction",
            self.context.len()
        );
        let initialized = self.kind == Kind::INITIALIZED;
        let (no_slot, no_extent) = if initialized { (0, 0) } else { (NO_SLOT, EXTENT_FREE) };
        let mut block = OnDisk {
            magic: MAGIC.into(),
            tr_number: self.number.into(),
            crc32c: U32::ZERO,
            transaction_type: self.kind.0.into(),
            n_updates: (self.updates.len() as u16).into(),
            context_size: self.context_size.into(),
            context_start_slot_nr: self.context_start.into(),
            reserved: [U32::ZERO; 4],
            update_slot_nr: [no_slot.into(); UPDATES_MAX],
            update_extent_nr: [no_extent.into(); UPDATES_MAX],
            context: [no_extent.into(); CONTEXT_MAX],
        };
        for (at, &(slot, extent)) in self.updates.iter().enumerate() {
            block.update_slot_nr[at] = slot.into();
            block.update_extent_nr[at] = extent.into();
        }
        for (out, &extent) in block.context.iter_mut().zip(&self.context) {
            *out = extent.into();
        }
        block.crc32c = checksum(block.as_bytes()).into();
        zerocopy::transmute!(block)
    }

    /// Decodes a block. The magic number and the checksum detect torn and stray writes.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let Ok(mut block) = OnDisk::read_from_bytes(bytes) else {
            return Err(wrong("length", bytes.len(), BLOCK_BYTES));
        };
        if block.magic != MAGIC {
            return Err(wrong("magic", format!("{:#010x}", block.magic), format!("{MAGIC:#010x}")));
        }
        let found = std::mem::replace(&mut block.crc32c, U32::ZERO).get();
        let expected = checksum(block.as_bytes());
        if found != expected {
            return Err(wrong("crc32c", format!("{found:#010x}"), format!("{expected:#010x}")));
        }
        let kind = Kind(block.transaction_type.get());
        if kind != Kind::UPDATE && kind != Kind::INITIALIZED {
            return Err(wrong("transaction_type", kind.0, "0 or 65535"));
        }
        let updates = usize::from(block.n_updates.get());
        if updates > UPDATES_MAX {
            return Err(wrong("n_updates", updates, format!("at most {UPDATES_MAX}")));
        }
        let size = block.context_size.get();
        let start = block.context_start_slot_nr.get();
        let context = usize::from(size.saturating_sub(start)).min(CONTEXT_MAX);
        let slots = block.update_slot_nr.iter().map(|slot| slot.get());
        let extents = block.update_extent_nr.iter().map(|extent| extent.get());
        Ok(Self {
            number: block.tr_number.get(),
            kind,
            updates: slots.zip(extents).take(updates).collect(),
            context_size: size,
            context_start: start,
            context: block.context[..context].iter().map(|extent| extent.get()).collect(),
        })
    }
}

/// Computes CRC-32C like the kernel's `crc32c(0, …)`, without the usual initial and final inversion.
fn checksum(block: &[u8]) -> u32 {
    !crc32c::crc32c_append(!0, block)
}

fn wrong(field: &'static str, found: impl std::fmt::Display, expected: impl std::fmt::Display) -> Malformed {
    Malformed::new("activity log transaction", field, found, expected)
}
