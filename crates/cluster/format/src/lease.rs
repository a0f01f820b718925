//! The lease record on a witness disk (quorum disk), which occupies one sector.

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::codec::{HistoryBytes, ViewBytes};
use crate::{ViewHistory, ViewId};

/// The size of each read and write of the witness disk's lease record: the largest sector size of any disk.
pub const LEASE_BYTES: usize = 4096;

const MAGIC: [u8; 8] = *b"LSLEASE2";
const IS_HELD: u32 = 1;

/// Records which view holds, or is claiming, the witness disk's vote.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LeaseRecord {
    /// The membership view that holds or claims the witness disk's lease.
    pub view: ViewId,
    /// Increases with every write of the lease record, so that other nodes can see renewals.
    pub count: u64,
    /// `true` once the witness disk's lease is held, `false` while it is only claimed.
    pub is_held: bool,
    /// The most recent membership views that held the witness disk's lease before the current holder.
    pub former_holders: ViewHistory,
}

/// Why a disk cannot serve as this cluster's witness.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NotAWitness {
    /// The sector does not contain a lease record.
    #[error("the disk is not a witness disk")]
    BadMagic,
    /// The witness disk's lease record was written by a cluster with another name, or with other nodes, votes
    /// or timeouts.
    #[error("the witness disk belongs to a cluster with another name, other nodes, votes or timeouts")]
    Configuration,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct RecordBytes {
    magic: [u8; 8],
    digest: [u8; 8],
    flags: U32,
    view: ViewBytes,
    count: U64,
    former_holders: HistoryBytes,
}

impl LeaseRecord {
    /// Serializes the record into a sector, tagged with the `digest` of the cluster configuration.
    pub fn encode(&self, digest: [u8; 8]) -> [u8; LEASE_BYTES] {
        let Self { view, count, is_held, former_holders } = *self;
        let bytes = RecordBytes {
            magic: MAGIC,
            digest,
            flags: U32::new(if is_held { IS_HELD } else { 0 }),
            view: view.into(),
            count: count.into(),
            former_holders: former_holders.0.map(ViewBytes::from),
        };
        let mut sector = [0; LEASE_BYTES];
        sector[..size_of::<RecordBytes>()].copy_from_slice(bytes.as_bytes());
        sector
    }

    /// Parses a sector that was read from the witness disk.
    ///
    /// # Errors
    /// If the sector has no lease record, or one with another configuration digest.
    pub fn decode(sector: &[u8; LEASE_BYTES], digest: [u8; 8]) -> Result<Self, NotAWitness> {
        let (bytes, _) = RecordBytes::ref_from_prefix(sector).map_err(|_| NotAWitness::BadMagic)?;
        if bytes.magic != MAGIC {
            return Err(NotAWitness::BadMagic);
        }
        if bytes.digest != digest {
            return Err(NotAWitness::Configuration);
        }
        Ok(Self {
            view: bytes.view.into(),
            count: bytes.count.get(),
            is_held: bytes.flags.get() & IS_HELD != 0,
            former_holders: ViewHistory(bytes.former_holders.map(ViewId::from)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;

    #[test]
    fn a_lease_sector_is_rejected_by_another_cluster() {
        let view = ViewId { number: 7, coordinator: Member { node: 2, incarnation: 9 } };
        let former_holders = ViewHistory::default().with(ViewId { number: 5, ..view });
        let record = LeaseRecord { view, count: 3, is_held: true, former_holders };
        let sector = record.encode([1; 8]);
        assert_eq!(LeaseRecord::decode(&sector, [1; 8]), Ok(record));
        assert_eq!(LeaseRecord::decode(&sector, [2; 8]), Err(NotAWitness::Configuration));
        assert_eq!(LeaseRecord::decode(&[0; LEASE_BYTES], [1; 8]), Err(NotAWitness::BadMagic));
    }
}
