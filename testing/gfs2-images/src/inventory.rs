//! The files that can be reached on a disk, read without the checker's code.

use std::collections::{BTreeMap, HashSet};

use block::Device;
use gfs2_format::dinode::Flags;
use gfs2_format::xattr::{self, Value};
use gfs2_format::{BlockKind, HEADER_BYTES};
use gfs2_reader::{Inode, Reader, nonzero_pointers};
use xxhash_rust::xxh64::{Xxh64, xxh64};
use zerocopy::IntoBytes;

/// The digest of the type, mode, owner, content and attributes at each path.
pub struct Inventory(BTreeMap<String, u64>);

/// How many of an inventory's files another one has unchanged.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Survivors {
    /// Under any path, such as one in lost+found.
    pub intact: usize,
    pub at_their_paths: usize,
}

impl Inventory {
    /// Leaves out what cannot be read.
    pub fn of(device: &dyn Device) -> Self {
        let mut files = BTreeMap::new();
        let Ok(reader) = Reader::new(device) else { return Self(files) };
        let mut pending = Vec::from_iter(reader.path("/").map(|root| (String::new(), root)));
        let mut seen = HashSet::new();
        while let Some((path, directory)) = pending.pop() {
            let names = reader.names(&directory).unwrap_or_default();
            for (name, _) in names.iter().filter(|(name, _)| name != "." && name != "..") {
                let (Ok(inode), path) = (reader.find(&directory, name), format!("{path}/{name}")) else {
                    continue;
                };
                files.extend(digest(&reader, &inode).map(|digest| (path.clone(), digest)));
                if inode.dinode.is_directory() && seen.insert(inode.addr) {
                    pending.push((path, inode));
                }
            }
        }
        Self(files)
    }

    pub fn survivors_in(&self, other: &Self) -> Survivors {
        let ours = HashSet::<&u64>::from_iter(self.0.values());
        let theirs = HashSet::from_iter(other.0.values());
        let at_their_paths =
            self.0.iter().filter(|(path, digest)| other.0.get(*path) == Some(digest)).count();
        Survivors { intact: ours.intersection(&theirs).count(), at_their_paths }
    }
}

fn digest(reader: &Reader<'_>, inode: &Inode) -> Option<u64> {
    let dinode = &inode.dinode;
    let mut hasher = Xxh64::new(xattrs(reader, inode)?);
    hasher.update([dinode.mode, dinode.uid].as_bytes());
    if dinode.is_directory() {
        return Some(hasher.digest());
    }
    hasher.update(dinode.size.as_bytes());
    if dinode.is_stuffed() {
        hasher.update(inode.body.get(..dinode.size.get().try_into().ok()?)?);
        return Some(hasher.digest());
    }
    let blocks = reader.geometry.blocks(dinode.size.get());
    for (index, addr) in reader.content_blocks(inode).ok()?.into_iter().filter(|(index, _)| *index < blocks) {
        hasher.update(index.as_bytes());
        hasher.update(&reader.block(addr).ok()?);
    }
    Some(hasher.digest())
}

/// A digest of the attributes that does not depend on their order.
fn xattrs(reader: &Reader<'_>, inode: &Inode) -> Option<u64> {
    let read = |addr: u64, kind: BlockKind| {
        reader.block(addr).ok().filter(|block| BlockKind::of(block) == Some(kind))
    };
    let blocks = match inode.dinode.eattr.get() {
        0 => Vec::new(),
        first if inode.dinode.flags().contains(Flags::EA_INDIRECT) => {
            nonzero_pointers(&read(first, BlockKind::Indirect)?[HEADER_BYTES..], 0)
        }
        only => vec![(0, only)],
    };
    let mut sum: u64 = 0;
    for (_, addr) in blocks {
        for attribute in xattr::attributes(&read(addr, BlockKind::Attributes)?[HEADER_BYTES..]) {
            let attribute = attribute.ok()?;
            let Some(namespace) = attribute.namespace else { continue };
            let mut bytes = attribute.name.to_vec();
            match attribute.value {
                Value::Stuffed(value) => bytes.extend(value),
                Value::Blocks(parts, length) => {
                    for part in parts {
                        bytes.extend(&read(part.get(), BlockKind::AttributeData)?[HEADER_BYTES..]);
                    }
                    bytes.truncate(attribute.name.len() + length);
                }
            }
            sum = sum.wrapping_add(xxh64(&bytes, namespace as u64));
        }
    }
    Some(sum)
}
