//! What INIT agreed to have sent along with whatever creates an inode.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use zerocopy::FromBytes;

use crate::abi::{ExtHeader, InitFlags, Secctx};

/// `FUSE_MAX_NR_SECCTX`: up to here the type of an extension is a number of security labels.
const LABELS_MAX: u32 = 31;
/// `FUSE_EXT_GROUPS`.
const GROUPS: u32 = 32;
/// `FUSE_REC_ALIGN`.
const ALIGNMENT_BYTES: usize = 8;

/// A label that a security module wants on a new inode, as an extended attribute that is there from the beginning.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Label<'a> {
    /// Name of the attribute (`security.selinux`).
    pub name: &'a OsStr,
    /// Its value.
    pub value: &'a [u8],
}

/// Extensions of a request; both lists are empty where INIT did not agree to them.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Extensions<'a> {
    /// With `InitFlags::SECURITY_CTX`.
    pub labels: Vec<Label<'a>>,
    /// With `InitFlags::CREATE_SUPP_GROUP`: of the caller's supplementary groups the one that the parent has.
    pub groups: Vec<u32>,
}

impl<'a> Extensions<'a> {
    /// None where parts do not fit into `bytes`.
    pub(super) fn parse(mut bytes: &'a [u8], flags: InitFlags) -> Option<Self> {
        let mut extensions = Self::default();
        while !bytes.is_empty() {
            let (&ExtHeader { size, kind }, body) = (&ExtHeader::read_from_prefix(bytes).ok()?.0, bytes);
            let body = body.get(size_of::<ExtHeader>()..size as usize)?;
            match kind {
                ..=LABELS_MAX if flags.contains(InitFlags::SECURITY_CTX) => {
                    extensions.labels = labels(body, kind)?;
                }
                GROUPS if flags.contains(InitFlags::CREATE_SUPP_GROUP) => extensions.groups = groups(body)?,
                _ => {}
            }
            bytes = bytes.get((size as usize).next_multiple_of(ALIGNMENT_BYTES)..)?;
        }
        Some(extensions)
    }
}

fn labels(mut body: &[u8], count: u32) -> Option<Vec<Label<'_>>> {
    let mut labels = Vec::new();
    for _ in 0..count {
        let (Secctx { size, .. }, rest) = Secctx::read_from_prefix(body).ok()?;
        let (name, value) = rest.split_at(rest.iter().position(|&b| b == 0)?);
        let value = value.get(1..)?.get(..size as usize)?;
        labels.push(Label { name: OsStr::from_bytes(name), value });
        let end = size_of::<Secctx>() + name.len() + 1 + value.len();
        body = body.get(end.next_multiple_of(ALIGNMENT_BYTES)..)?;
    }
    Some(labels)
}

fn groups(body: &[u8]) -> Option<Vec<u32>> {
    let (count, rest) = u32::read_from_prefix(body).ok()?;
    let bytes = rest.get(..(count as usize).checked_mul(size_of::<u32>())?)?;
    Some(bytes.chunks_exact(size_of::<u32>()).filter_map(|group| u32::read_from_bytes(group).ok()).collect())
}
