//! The payloads of the daemon group: protocol versions, fencing and remote commands.

use std::fmt;

use zerocopy::little_endian::{I32, U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::read;
use crate::NodeId;
use crate::dlm::Malformed;

/// `PV_STATEFUL`, in the flags of the daemon version in use.
const STATEFUL: u16 = 1;

/// A protocol version: major, minor and patch. All three are zero while it is not known, and none otherwise.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Version(pub [u16; 3]);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0[0], self.0[1], self.0[2])
    }
}

/// A daemon's protocol versions (`struct protocol`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Protocol {
    /// The latest daemon and kernel versions that the sender supports.
    pub max: [Version; 2],
    /// The daemon and kernel versions that the sender uses or proposes.
    pub run: Option<[Version; 2]>,
    /// The sender has started a lockspace since it joined the group, so it may hold locks.
    pub is_stateful: bool,
}

impl Protocol {
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (fields, _): ([[U16; 4]; 4], &[u8]) = read("a protocol message", bytes)?;
        let versions = fields.map(|[a, b, c, _]| Version([a, b, c].map(U16::get)));
        let given: usize = if versions[2].0[0] == 0 { 2 } else { 4 };
        if versions[..given].iter().any(|version| version.0.contains(&0)) {
            return Err(Malformed::Kind { what: "a part of a protocol version", found: 0 });
        }
        Ok(Self {
            max: [versions[0], versions[1]],
            run: (given == 4).then_some([versions[2], versions[3]]),
            is_stateful: fields[2][3].get() & STATEFUL != 0,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let run = self.run.unwrap_or_default();
        let mut fields =
            [self.max[0], self.max[1], run[0], run[1]].map(|Version([a, b, c])| [a, b, c, 0].map(U16::new));
        fields[2][3] = U16::new(if self.is_stateful { STATEFUL } else { 0 });
        fields.as_bytes().to_vec()
    }
}

/// The payload of both fencing messages (`struct fence_result`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FenceReport {
    /// The node that was fenced, or the member that a `FenceClear` is about.
    pub node: NodeId,
    /// The `FR_…` flags of a `FenceClear`.
    pub flags: u32,
    /// 0, the fence agent's exit status, or a negated errno.
    pub result: i32,
    /// When the node was fenced, in seconds since 1970.
    pub walltime_s: u64,
}

#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
struct FenceBytes {
    version: U32,
    flags: U32,
    node: U32,
    result: I32,
    walltime_s: U64,
    unused: [u8; 1000],
}

impl FenceReport {
    /// The sender does not know whether fencing is in progress (`FR_FIPU`). The result is [`Self::NO_DATA`].
    pub const UNKNOWN: u32 = 1;
    /// The new member need not fence the nodes that it has not seen (`FR_CLEAR_STARTUP`).
    pub const CLEAR_STARTUP: u32 = 2;
    /// No fencing is in progress (`FR_CLEAR_FIPU`).
    pub const CLEAR_UNKNOWN: u32 = 4;
    /// `-ENODATA`.
    pub const NO_DATA: i32 = -61;
    /// `-ECANCELED`: an administrator has confirmed that the node is off (`dlm_tool fence_ack`).
    pub const ACKNOWLEDGED: i32 = -125;

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (report, _): (FenceBytes, &[u8]) = read("a fencing message", bytes)?;
        Ok(Self {
            node: report.node.get(),
            flags: report.flags.get(),
            result: report.result.get(),
            walltime_s: report.walltime_s.get(),
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let report = FenceBytes {
            version: 0.into(),
            flags: self.flags.into(),
            node: self.node.into(),
            result: self.result.into(),
            walltime_s: self.walltime_s.into(),
            unused: [0; 1000],
        };
        report.as_bytes().to_vec()
    }
}

/// A remote command without its text (`struct run_info` and the command's UUID).
#[derive(Clone, Copy, Debug, Eq, FromBytes, Immutable, IntoBytes, KnownLayout, PartialEq, Unaligned)]
#[repr(C)]
pub struct RunInfo {
    /// The node that is to run the command, or 0 for all.
    pub target: U32,
    pub requester: U32,
    pid: U32,
    /// In a reply, the command's exit status.
    pub result: I32,
    counters_and_flags: [U32; 4],
    uuid: [u8; 64],
}
