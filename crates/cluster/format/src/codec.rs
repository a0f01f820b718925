//! Wire encoding of a heartbeat: a fixed header followed by its entries, all big-endian.

use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::{Beat, History, Member, Row, ViewId};

/// The first four bytes of every heartbeat.
const MAGIC: [u8; 4] = *b"LSHB";

/// The version of the heartbeat layout. Heartbeats of any other version are rejected.
const VERSION: u16 = 2;

/// The most entries in one heartbeat: enough for every node of a cluster and some earlier incarnations.
const ROWS_MAX: usize = 256;

/// Why a datagram could not be decoded as a heartbeat.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Malformed {
    /// The datagram is shorter than the header or does not start with the magic number.
    #[error("not a heartbeat")]
    Foreign,
    /// The sender runs a release with another heartbeat version.
    #[error("the heartbeat has version {0}, but this release supports only version {VERSION}")]
    Version(u16),
    /// The length of the datagram does not match the entry count in its header.
    #[error("the heartbeat announces {rows} entries but is {bytes} bytes long")]
    Size {
        /// The entry count in the header.
        rows: u16,
        /// The length of the datagram.
        bytes: usize,
    },
    /// The entries are not sorted by member, or a member appears twice.
    #[error("the heartbeat's entries are not sorted")]
    Order,
}

#[derive(Clone, Copy, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct MemberBytes {
    node: U32,
    life: U64,
}

#[derive(Clone, Copy, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct ViewBytes {
    number: U64,
    representative: MemberBytes,
}

pub(crate) type HistoryBytes = [ViewBytes; History::LEN];

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Head {
    magic: [u8; 4],
    version: U16,
    rows: U16,
    flags: U32,
    weight: U32,
    from: MemberBytes,
    sent_ns: U64,
    view: ViewBytes,
    accepted: ViewBytes,
    permitted: HistoryBytes,
}

/// Bits of `Header::flags`.
const HAS_ACCEPTED: u32 = 1;
const LEAVES: u32 = 2;
const IS_ADMITTED: u32 = 4;
const IS_FREE: u32 = 8;

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct RowBytes {
    member: MemberBytes,
    flags: U32,
    granted_ns: U64,
}

/// Bits of `EntryBytes::flags`.
const HEARD: u32 = 1;
const WANTED: u32 = 2;
const IN_VIEW: u32 = 4;
const GONE: u32 = 8;
const GRANTED: u32 = 16;

impl From<Member> for MemberBytes {
    fn from(Member { node, life }: Member) -> Self {
        Self { node: node.into(), life: life.into() }
    }
}

impl From<MemberBytes> for Member {
    fn from(MemberBytes { node, life }: MemberBytes) -> Self {
        Self { node: node.get(), life: life.get() }
    }
}

impl From<ViewId> for ViewBytes {
    fn from(ViewId { number, representative }: ViewId) -> Self {
        Self { number: number.into(), representative: representative.into() }
    }
}

impl From<ViewBytes> for ViewId {
    fn from(ViewBytes { number, representative }: ViewBytes) -> Self {
        Self { number: number.get(), representative: representative.into() }
    }
}

/// ORs together the bits whose conditions are true.
fn bits(of: &[(bool, u32)]) -> U32 {
    of.iter().filter(|(holds, _)| *holds).fold(0, |all, (_, bit)| all | bit).into()
}

impl Beat {
    /// Serializes the heartbeat for sending.
    ///
    /// # Panics
    /// If there are more than 256 entries. A configuration with that many nodes is rejected earlier.
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.rows.len() <= ROWS_MAX, "{} entries in a heartbeat", self.rows.len());
        let head = Head {
            magic: MAGIC,
            version: VERSION.into(),
            rows: (self.rows.len() as u16).into(),
            flags: bits(&[
                (self.accepted.is_some(), HAS_ACCEPTED),
                (self.leaves, LEAVES),
                (self.is_admitted, IS_ADMITTED),
                (self.is_free, IS_FREE),
            ]),
            weight: self.weight.into(),
            from: self.from.into(),
            sent_ns: self.sent_ns.into(),
            view: self.view.into(),
            accepted: self.accepted.unwrap_or_default().into(),
            permitted: self.permitted.0.map(ViewBytes::from),
        };
        let mut bytes = head.as_bytes().to_vec();
        for row in &self.rows {
            let row = RowBytes {
                member: row.member.into(),
                flags: bits(&[
                    (row.is_heard, HEARD),
                    (row.is_wanted, WANTED),
                    (row.is_in_view, IN_VIEW),
                    (row.is_gone, GONE),
                    (row.granted_ns.is_some(), GRANTED),
                ]),
                granted_ns: row.granted_ns.unwrap_or_default().into(),
            };
            bytes.extend_from_slice(row.as_bytes());
        }
        bytes
    }

    /// Parses a received heartbeat.
    ///
    /// # Errors
    /// If `bytes` is not a well-formed heartbeat of the current version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (head, rest) = Head::ref_from_prefix(bytes).map_err(|_| Malformed::Foreign)?;
        if head.magic != MAGIC {
            return Err(Malformed::Foreign);
        }
        if head.version != VERSION {
            return Err(Malformed::Version(head.version.get()));
        }
        let count = head.rows.get();
        let rows = <[RowBytes]>::ref_from_bytes(rest).ok();
        let rows = rows.filter(|rows| rows.len() == usize::from(count) && rows.len() <= ROWS_MAX);
        let rows = rows.ok_or(Malformed::Size { rows: count, bytes: bytes.len() })?;
        let rows: Vec<Row> = rows
            .iter()
            .map(|row| {
                let says = |bit| row.flags.get() & bit != 0;
                Row {
                    member: row.member.into(),
                    is_heard: says(HEARD),
                    is_wanted: says(WANTED),
                    is_in_view: says(IN_VIEW),
                    is_gone: says(GONE),
                    granted_ns: says(GRANTED).then(|| row.granted_ns.get()),
                }
            })
            .collect();
        if !rows.is_sorted_by(|a, b| a.member < b.member) {
            return Err(Malformed::Order);
        }
        let says = |bit| head.flags.get() & bit != 0;
        Ok(Self {
            from: head.from.into(),
            sent_ns: head.sent_ns.get(),
            view: head.view.into(),
            accepted: says(HAS_ACCEPTED).then(|| head.accepted.into()),
            permitted: History(head.permitted.map(ViewId::from)),
            leaves: says(LEAVES),
            is_admitted: says(IS_ADMITTED),
            is_free: says(IS_FREE),
            weight: head.weight.get(),
            rows,
        })
    }
}
