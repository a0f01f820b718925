//! Wire encoding of a heartbeat: a fixed header followed by its entries and any terms, all big-endian.

mod terms;

use std::sync::Arc;

use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::{Heartbeat, Member, PeerEntry, ViewHistory, ViewId};

/// The first four bytes of every heartbeat.
const MAGIC: [u8; 4] = *b"LSHB";

/// The version of the heartbeat layout. Heartbeats of any other version are rejected.
const VERSION: u16 = 2;

/// The most entries in one heartbeat: enough for every node of a cluster and some earlier incarnations.
const ENTRIES_MAX: usize = 256;

/// The highest view number that is accepted. A node counts on from any that it has seen, and must never overflow.
const VIEW_NUMBER_MAX: u64 = u64::MAX / 2;

/// Why a datagram could not be decoded as a heartbeat.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Malformed {
    /// The datagram is shorter than the header or does not start with the magic number.
    #[error("not a heartbeat")]
    BadMagic,
    /// The sender runs a release with another heartbeat version.
    #[error("the heartbeat has version {0}, but this release supports only version {VERSION}")]
    Version(u16),
    /// The length of the datagram does not match the entry count in its header.
    #[error("the heartbeat announces {rows} entries but is {bytes} bytes long")]
    Size {
        /// The number of peer entries that the heartbeat's header announces.
        rows: u16,
        /// The actual length of the malformed heartbeat datagram.
        bytes: usize,
    },
    /// The heartbeat's entries are not sorted by member, or a member appears twice.
    #[error("the heartbeat's entries are not sorted")]
    Unsorted,
    #[error("the heartbeat's votes or token timeout are incomplete or out of range")]
    Terms,
    #[error("the heartbeat has the view number {0}, which no cluster reaches")]
    ViewNumber(u64),
}

#[derive(Clone, Copy, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct MemberBytes {
    node: U32,
    incarnation: U64,
}

#[derive(Clone, Copy, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct ViewBytes {
    number: U64,
    coordinator: MemberBytes,
}

pub(crate) type HistoryBytes = [ViewBytes; ViewHistory::LEN];

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    magic: [u8; 4],
    version: U16,
    entries: U16,
    flags: U32,
    weight: U32,
    from: MemberBytes,
    sent_ns: U64,
    view: ViewBytes,
    accepted: ViewBytes,
    write_history: HistoryBytes,
}

/// The bit in a heartbeat's `Header::flags` that says that the sender has accepted a proposed membership
/// view.
const HAS_ACCEPTED: u32 = 1;
const IS_LEAVING: u32 = 2;
const IS_ADMITTED: u32 = 4;
const IS_UNBOUND: u32 = 8;
const IS_SOLE: u32 = 16;
const READS_TERMS: u32 = 32;
const HAS_TERMS: u32 = 64;
const IS_PAUSING: u32 = 128;

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct EntryBytes {
    member: MemberBytes,
    flags: U32,
    granted_ns: U64,
}

/// The bit in a heartbeat entry's `EntryBytes::flags` that says that the sender receives the heartbeats of
/// the member that the entry describes.
const REACHABLE: u32 = 1;
const PROPOSED: u32 = 2;
const IN_VIEW: u32 = 4;
const GONE: u32 = 8;
const GRANTED: u32 = 16;

impl From<Member> for MemberBytes {
    fn from(Member { node, incarnation }: Member) -> Self {
        Self { node: node.into(), incarnation: incarnation.into() }
    }
}

impl From<MemberBytes> for Member {
    fn from(MemberBytes { node, incarnation }: MemberBytes) -> Self {
        Self { node: node.get(), incarnation: incarnation.get() }
    }
}

impl From<ViewId> for ViewBytes {
    fn from(ViewId { number, coordinator }: ViewId) -> Self {
        Self { number: number.into(), coordinator: coordinator.into() }
    }
}

impl From<ViewBytes> for ViewId {
    fn from(ViewBytes { number, coordinator }: ViewBytes) -> Self {
        Self { number: number.get(), coordinator: coordinator.into() }
    }
}

/// ORs together the bits whose conditions are true.
fn flag_bits(of: &[(bool, u32)]) -> U32 {
    of.iter().filter(|(holds, _)| *holds).fold(0, |all, (_, bit)| all | bit).into()
}

impl Heartbeat {
    /// Serializes the heartbeat for sending.
    ///
    /// # Panics
    /// If there are more than 256 entries. A configuration with that many nodes is rejected earlier.
    pub fn encode(&self) -> Vec<u8> {
        assert!(self.entries.len() <= ENTRIES_MAX, "{} entries in a heartbeat", self.entries.len());
        let header = Header {
            magic: MAGIC,
            version: VERSION.into(),
            entries: (self.entries.len() as u16).into(),
            flags: flag_bits(&[
                (self.accepted.is_some(), HAS_ACCEPTED),
                (self.is_leaving, IS_LEAVING),
                (self.is_admitted, IS_ADMITTED),
                (self.is_unbound, IS_UNBOUND),
                (self.is_sole, IS_SOLE),
                (self.reads_terms, READS_TERMS),
                (self.is_pausing, IS_PAUSING),
                (self.terms.is_some(), HAS_TERMS),
            ]),
            weight: self.weight.into(),
            from: self.from.into(),
            sent_ns: self.sent_ns.into(),
            view: self.view.into(),
            accepted: self.accepted.unwrap_or_default().into(),
            write_history: self.write_history.0.map(ViewBytes::from),
        };
        let mut bytes = header.as_bytes().to_vec();
        for entry in &self.entries {
            let entry = EntryBytes {
                member: entry.member.into(),
                flags: flag_bits(&[
                    (entry.is_reachable, REACHABLE),
                    (entry.is_proposed, PROPOSED),
                    (entry.is_in_view, IN_VIEW),
                    (entry.is_gone, GONE),
                    (entry.granted_ns.is_some(), GRANTED),
                ]),
                granted_ns: entry.granted_ns.unwrap_or_default().into(),
            };
            bytes.extend_from_slice(entry.as_bytes());
        }
        self.terms.iter().for_each(|terms| terms::encode(terms, &mut bytes));
        bytes
    }

    /// Parses a received heartbeat.
    ///
    /// # Errors
    /// If `bytes` is not a well-formed heartbeat of the current version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (header, rest) = Header::ref_from_prefix(bytes).map_err(|_| Malformed::BadMagic)?;
        if header.magic != MAGIC {
            return Err(Malformed::BadMagic);
        }
        if header.version != VERSION {
            return Err(Malformed::Version(header.version.get()));
        }
        let count = header.entries.get();
        let has_flag = |bit| header.flags.get() & bit != 0;
        let entries = <[EntryBytes]>::ref_from_prefix_with_elems(rest, count.into()).ok();
        let entries = entries.filter(|(entries, rest)| {
            entries.len() <= ENTRIES_MAX && (rest.is_empty() || has_flag(HAS_TERMS))
        });
        let (entries, rest) = entries.ok_or(Malformed::Size { rows: count, bytes: bytes.len() })?;
        let entries: Vec<PeerEntry> = entries
            .iter()
            .map(|entry| {
                let has_flag = |bit| entry.flags.get() & bit != 0;
                PeerEntry {
                    member: entry.member.into(),
                    is_reachable: has_flag(REACHABLE),
                    is_proposed: has_flag(PROPOSED),
                    is_in_view: has_flag(IN_VIEW),
                    is_gone: has_flag(GONE),
                    granted_ns: has_flag(GRANTED).then(|| entry.granted_ns.get()),
                }
            })
            .collect();
        if !entries.is_sorted_by(|a, b| a.member < b.member) {
            return Err(Malformed::Unsorted);
        }
        let views = [header.view, header.accepted].into_iter().chain(header.write_history);
        if let Some(view) = views.map(ViewId::from).find(|view| view.number > VIEW_NUMBER_MAX) {
            return Err(Malformed::ViewNumber(view.number));
        }
        let terms = has_flag(HAS_TERMS).then(|| terms::decode(rest).map(Arc::new).ok_or(Malformed::Terms));
        Ok(Self {
            from: header.from.into(),
            sent_ns: header.sent_ns.get(),
            view: header.view.into(),
            accepted: has_flag(HAS_ACCEPTED).then(|| header.accepted.into()),
            write_history: ViewHistory(header.write_history.map(ViewId::from)),
            is_leaving: has_flag(IS_LEAVING),
            is_admitted: has_flag(IS_ADMITTED),
            is_unbound: has_flag(IS_UNBOUND),
            is_sole: has_flag(IS_SOLE),
            weight: header.weight.get(),
            entries,
            terms: terms.transpose()?,
            reads_terms: has_flag(READS_TERMS),
            is_pausing: has_flag(IS_PAUSING),
        })
    }
}
