//! The description of a lockspace's membership change (`struct ls_info` and its `id_info` list).

use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::{Header, read};
use crate::NodeId;
use crate::dlm::Malformed;

/// The maximum number of members of a process group (`CPG_MEMBERS_MAX`).
pub const MEMBERS_MAX: usize = 128;

/// The header flags (`DLM_MFLG_…`).
const JOINING: u32 = 1;
const HAVE_PLOCKS: u32 = 2;
const NACK: u32 = 4;

/// How many nodes a membership change concerns. Corosync does not number changes, so the counts and the
/// members are all that identifies one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ChangeCounts {
    pub members: u32,
    pub joined: u32,
    /// The nodes that left or failed.
    pub removed: u32,
    pub failed: u32,
}

/// One member's statement about a membership change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ChangeReport {
    /// The sender's own number for the change. It means nothing to other nodes.
    pub sequence: u32,
    /// The sender has not started the lockspace yet.
    pub is_joining: bool,
    /// The sender has the lockspace's POSIX locks.
    pub has_plocks: bool,
    /// The sender has skipped this change, and its next report is for a later one that looks the same.
    pub is_nack: bool,
    /// How often the sender has started the lockspace.
    pub started_count: u32,
    pub counts: ChangeCounts,
    pub members: Vec<NodeId>,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct InfoBytes {
    info_bytes: U32,
    id_bytes: U32,
    ids: U32,
    started_count: U32,
    counts: [U32; 4],
}

impl ChangeReport {
    pub(super) fn decode(header: &Header, bytes: &[u8]) -> Result<Self, Malformed> {
        let (info, rest): (InfoBytes, &[u8]) = read("a membership change", bytes)?;
        let ids = info.ids.get() as usize;
        let id_bytes = info.id_bytes.get() as usize;
        if ids > MEMBERS_MAX || id_bytes < size_of::<U32>() || rest.len() / id_bytes < ids {
            return Err(Malformed::Size { what: "the members of a change", bytes: rest.len() });
        }
        let member = |entry: &[u8]| read::<U32>("a member", entry).map(|(node, _)| node.get());
        let [members, joined, removed, failed] = info.counts.map(U32::get);
        let flags = header.flags.get();
        Ok(Self {
            sequence: header.data.get(),
            is_joining: flags & JOINING != 0,
            has_plocks: flags & HAVE_PLOCKS != 0,
            is_nack: flags & NACK != 0,
            started_count: info.started_count.get(),
            counts: ChangeCounts { members, joined, removed, failed },
            members: rest.chunks(id_bytes).take(ids).map(member).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn encode(&self, header: &mut Header) -> Vec<u8> {
        let flag = |is_set: bool, bit: u32| if is_set { bit } else { 0 };
        header.data = self.sequence.into();
        header.flags =
            (flag(self.is_joining, JOINING) | flag(self.has_plocks, HAVE_PLOCKS) | flag(self.is_nack, NACK))
                .into();
        let ChangeCounts { members, joined, removed, failed }: ChangeCounts = self.counts;
        let info = InfoBytes {
            info_bytes: (size_of::<InfoBytes>() as u32).into(),
            id_bytes: (size_of::<U32>() as u32).into(),
            ids: (self.members.len() as u32).into(),
            started_count: self.started_count.into(),
            counts: [members, joined, removed, failed].map(U32::new),
        };
        let ids = self.members.iter().flat_map(|node| node.to_le_bytes());
        info.as_bytes().iter().copied().chain(ids).collect()
    }
}
