//! The lock value blocks (LVBs) through which nodes pass state along with a lock.
//!
//! The kernel ignores a resource group's or quota's LVB that lacks the magic number, and reads the disk instead.

use zerocopy::big_endian::{I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, Unaligned, little_endian};

use crate::MAGIC;
use crate::quota::Quota;
use crate::resource_group::RgrpHeader;

/// A copy of a resource group's counters (`struct gfs2_rgrp_lvb`). A kernel that mounts with `rgrplvb` chooses
/// resource groups by it, and withdraws if it differs from the header on disk.
#[derive(Clone, Copy, Debug, Immutable, IntoBytes, Unaligned)]
#[repr(C)]
pub struct RgrpLvb {
    magic: U32,
    flags: U32,
    free: U32,
    dinodes: U32,
    generation: U64,
    unlinked: U32,
    pad: U32,
}

impl RgrpLvb {
    /// `unlinked` may be an upper bound: the kernel only tests it for zero, to skip a scan of the bitmap.
    pub fn new(header: &RgrpHeader, unlinked: u32) -> Self {
        let RgrpHeader { flags, free, dinodes, generation, .. } = *header;
        Self {
            magic: MAGIC.into(),
            flags,
            free,
            dinodes,
            generation,
            unlinked: unlinked.into(),
            pad: U32::ZERO,
        }
    }
}

/// A copy of a record of the `quota` file (`struct gfs2_quota_lvb`), by which the kernel enforces the limit.
#[derive(Clone, Copy, Debug, Immutable, IntoBytes, Unaligned)]
#[repr(C)]
pub struct QuotaLvb {
    magic: U32,
    pad: U32,
    limit: U64,
    warn: U64,
    value: I64,
}

impl QuotaLvb {
    pub fn new(quota: &Quota) -> Self {
        Self { magic: MAGIC.into(), pad: U32::ZERO, limit: quota.limit, warn: quota.warn, value: quota.value }
    }
}

/// The LVB of the control lock: the journals that need recovery, as of a generation of the lockspace.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, Unaligned)]
#[repr(C)]
pub struct ControlLvb {
    generation: little_endian::U32,
    unused: [u8; 4],
    /// One bit for each journal ID, least significant first.
    journals: [u8; 24],
}

impl ControlLvb {
    /// The number of journal IDs that the bitmap can hold.
    pub const JOURNALS_MAX: u32 = 24 * 8;

    /// The generation with which a node forbids further mounts.
    pub const DISABLED: u32 = u32::MAX;

    /// The lockspace generation up to which the bitmap reflects all departed members.
    pub fn generation(&self) -> u32 {
        self.generation.get()
    }

    pub fn set_generation(&mut self, generation: u32) {
        self.generation = generation.into();
    }

    /// The IDs of the journals that need recovery.
    pub fn journals(&self) -> impl Iterator<Item = u32> + use<> {
        let bitmap = self.journals;
        (0..Self::JOURNALS_MAX).filter(move |jid| bitmap[*jid as usize / 8] >> (jid % 8) & 1 == 1)
    }

    /// Has no effect for an ID from [`Self::JOURNALS_MAX`] up, with which no node may mount.
    pub fn set_needs_recovery(&mut self, jid: u32, needs_recovery: bool) {
        if let Some(byte) = self.journals.get_mut(jid as usize / 8) {
            *byte = *byte & !(1 << (jid % 8)) | u8::from(needs_recovery) << (jid % 8);
        }
    }

    /// Whether every member that departed up to `generation` has had its journal recovered.
    pub fn is_recovered_at(&self, generation: u32) -> bool {
        self.generation() == generation && self.journals().next().is_none()
    }
}

const _: () =
    assert!(size_of::<RgrpLvb>() == 32 && size_of::<QuotaLvb>() == 32 && size_of::<ControlLvb>() == 32);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_control_lvb_is_little_endian() {
        let mut lvb = ControlLvb::default();
        lvb.set_generation(0x0102);
        for jid in [0, 3, 9, 191, 192] {
            lvb.set_needs_recovery(jid, true);
        }
        lvb.set_needs_recovery(3, false);
        assert_eq!(lvb.as_bytes()[..10], [2, 1, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(lvb.journals().collect::<Vec<_>>(), [0, 9, 191]);
    }
}
