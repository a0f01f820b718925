//! The extensions of requests that create an inode: security labels and supplementary groups.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use zerocopy::FromBytes;

use crate::abi::{ExtHeader, InitFlags, Secctx};

/// Extension types up to this value give a number of security labels (`FUSE_MAX_NR_SECCTX`).
const LABELS_MAX: u32 = 31;
/// The extension type for supplementary groups (`FUSE_EXT_GROUPS`).
const GROUPS: u32 = 32;
/// The alignment of each extension and label (`FUSE_REC_ALIGN`).
const ALIGNMENT_BYTES: usize = 8;

/// A security label, which the server must set as an extended attribute when it creates the inode.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Label<'a> {
    /// Name of the attribute (`security.selinux`).
    pub name: &'a OsStr,
    /// The security label itself, to be stored as the value of the extended attribute.
    pub value: &'a [u8],
}

/// The optional data that the kernel appends to a FUSE request that creates an inode: security labels and
/// supplementary groups. Each list is empty unless it was negotiated in FUSE INIT.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Extensions<'a> {
    /// The new inode's security labels, with `InitFlags::SECURITY_CTX`.
    pub labels: Vec<Label<'a>>,
    /// The parent directory's group if it is among the caller's supplementary groups, with
    /// `InitFlags::CREATE_SUPP_GROUP`.
    pub groups: Vec<u32>,
}

impl<'a> Extensions<'a> {
    /// Decodes the security labels and supplementary groups that the kernel has appended to a FUSE request.
    /// Returns `None` if the data is truncated.
    pub(super) fn parse(mut bytes: &'a [u8], flags: InitFlags) -> Option<Self> {
        let mut extensions = Self::default();
        while !bytes.is_empty() {
            let &ExtHeader { size, kind } = &ExtHeader::read_from_prefix(bytes).ok()?.0;
            let body = bytes;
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
    Some(bytes.as_chunks().0.iter().copied().map(u32::from_ne_bytes).collect())
}
