//! A beat's bytes: a head, then its rows; big-endian.

use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::{Beat, History, Member, Row, ViewId};

/// What every beat begins with.
const MAGIC: [u8; 4] = *b"LSHB";

/// Of this layout.
const VERSION: u16 = 2;

/// Rows of a beat: more nodes than any cluster has, and some of their earlier lives.
const ROWS_MAX: usize = 256;

/// Why some bytes are no beat.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Malformed {
    /// Something else was sent here.
    #[error("not a heartbeat")]
    Foreign,
    /// From a later release that does not speak this one's version.
    #[error("a heartbeat of version {0}, and version {VERSION} is the latest known here")]
    Version(u16),
    /// It ends too early, or too late.
    #[error("a heartbeat of {rows} rows in {bytes} bytes")]
    Size {
        /// How many it says it has.
        rows: u16,
        /// How long it is.
        bytes: usize,
    },
    /// Rows out of order, or two of one member.
    #[error("a heartbeat whose rows are out of order")]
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

/// Bits of `Head::flags`.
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

/// Bits of `RowBytes::flags`.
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

/// The bits whose conditions hold.
fn bits(of: &[(bool, u32)]) -> U32 {
    of.iter().filter(|(holds, _)| *holds).fold(0, |all, (_, bit)| all | bit).into()
}

impl Beat {
    /// Its bytes.
    ///
    /// # Panics
    /// If it has more than 256 rows: a configuration of so many nodes is refused.
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.rows.len() <= ROWS_MAX, "{} rows in a heartbeat", self.rows.len());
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

    /// Reads one.
    ///
    /// # Errors
    /// If these bytes are none, or of another version.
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
