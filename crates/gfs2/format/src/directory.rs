//! Directory entries on disk. They are stuffed into the dinode block, or stored in the leaf blocks of a hash
//! table.
//!
//! Entries are contiguous and fill their area. Removing one merges its space into its predecessor, so only
//! the first entry of a block can be unused. The functions here take the entry area: the block without its
//! dinode or leaf header.

use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk_hash;
use crate::header::{BlockKind, Inum, MetaHeader};
use crate::malformed::{Malformed, ensure};

/// Maximum length of a file name (`GFS2_FNAMESIZE`).
pub const NAME_BYTES_MAX: usize = 255;

/// Maximum depth of a directory's hash table (`GFS2_DIR_MAX_DEPTH`). Beyond it, full leaves are chained.
pub const DEPTH_MAX: u16 = 17;

/// The payload format of a stuffed directory and of a leaf (`GFS2_FORMAT_DE`).
pub const PAYLOAD_FORMAT: u32 = 1200;

/// The fixed part of a directory entry (`struct gfs2_dirent`). The name follows it.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Dirent {
    /// The inode that the entry refers to, or zero if the entry is unused.
    pub inum: Inum,
    /// The `disk_hash` of the name.
    pub hash: U32,
    /// Distance in bytes from the start of this entry to the next one.
    pub record_bytes: U16,
    pub name_bytes: U16,
    /// The file type, as a `DT_*` value.
    pub kind: U16,
    /// Read-ahead hint: the number of blocks after the dinode to read along with it.
    pub read_ahead: U16,
    pub pad: [u8; 12],
}

const DIRENT_BYTES: usize = size_of::<Dirent>();

/// Size of a directory entry with a one-byte name.
pub const DIRENT_BYTES_MIN: usize = dirent_size(1);

/// The size, including padding, of a directory entry whose name has `name_bytes` bytes (`GFS2_DIRENT_SIZE`).
pub const fn dirent_size(name_bytes: usize) -> usize {
    (DIRENT_BYTES + name_bytes).next_multiple_of(8)
}

/// The header of a hashed directory's leaf block (`struct gfs2_leaf`). Directory entries follow it.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Leaf {
    pub header: MetaHeader,
    /// Number of leading hash bits that all entries in this leaf have in common.
    pub depth: U16,
    /// Number of directory entries in this leaf.
    pub entries: U16,
    /// Always [`PAYLOAD_FORMAT`].
    pub dirent_format: U32,
    /// Address of the next leaf in the overflow chain, or 0.
    pub next: U64,
    /// Address of the dinode of the directory that owns this leaf.
    pub inode: U64,
    /// Position of this leaf in its overflow chain, starting at 1.
    pub distance: U32,
    /// Time of the last change to the leaf: nanoseconds within the second.
    pub time_ns: U32,
    /// Time of the last change to the leaf: seconds since the Unix epoch.
    pub time_s: U64,
    pub reserved: [u8; 40],
}

pub const LEAF_BYTES: usize = size_of::<Leaf>();

impl Leaf {
    /// Validates `block` and returns its leaf header.
    ///
    /// # Errors
    /// `Malformed` if the block is not a leaf or its depth is out of range.
    pub fn check(block: &[u8]) -> Result<&Self, Malformed> {
        const PLACE: &str = "directory leaf";
        BlockKind::Leaf.check(block)?;
        let (leaf, _) = Self::ref_from_prefix(block)
            .map_err(|_| Malformed::new(PLACE, "length", block.len(), LEAF_BYTES))?;
        let depth = leaf.depth.get();
        ensure(depth <= DEPTH_MAX, PLACE, "lf_depth", depth, format_args!("at most {DEPTH_MAX}"))?;
        Ok(leaf)
    }

    /// Builds the header of an empty leaf for the directory whose dinode is at address `directory`.
    pub fn new(directory: u64, depth: u16, distance: u32) -> Self {
        Self {
            header: BlockKind::Leaf.header(0),
            depth: U16::new(depth),
            entries: U16::ZERO,
            dirent_format: U32::new(PAYLOAD_FORMAT),
            next: U64::ZERO,
            inode: U64::new(directory),
            distance: U32::new(distance),
            time_ns: U32::ZERO,
            time_s: U64::ZERO,
            reserved: [0; 40],
        }
    }
}

/// A parsed directory entry and its position in the entry area.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Byte offset of the entry in the entry area.
    pub offset: usize,
    pub dirent: &'a Dirent,
    /// The file name, which is empty if the entry is unused.
    pub name: &'a [u8],
}

impl Entry<'_> {
    fn is_empty(&self) -> bool {
        self.name.is_empty()
    }

    /// The number of bytes that the entry occupies, excluding free space at its end.
    fn used(&self) -> usize {
        if self.is_empty() { 0 } else { dirent_size(self.name.len()) }
    }
}

/// An iterator over all entries, including an unused first one. Stops after the first malformed entry.
#[derive(Clone, Debug)]
struct Entries<'a> {
    area: &'a [u8],
    at: usize,
}

impl<'a> Entries<'a> {
    // A lookup reads up to 80 entries, and a call would return each through memory.
    #[inline(always)]
    fn read(&self) -> Result<Entry<'a>, Malformed> {
        const PLACE: &str = "gfs2_dirent";
        let rest = &self.area[self.at..];
        let (dirent, after) = Dirent::ref_from_prefix(rest)
            .map_err(|_| Malformed::new(PLACE, "room", rest.len(), DIRENT_BYTES))?;
        let record = dirent.record_bytes.get() as usize;
        let name = dirent.name_bytes.get() as usize;
        let is_valid = record >= DIRENT_BYTES && record.is_multiple_of(8) && record <= rest.len();
        if !is_valid {
            let expected = format!("{DIRENT_BYTES} to {}, a multiple of 8", rest.len());
            return Err(Malformed::new(PLACE, "de_rec_len", record, expected));
        }
        if dirent.inum.addr == 0 || dirent.inum.formal_ino == 0 {
            ensure(self.at == 0, PLACE, "de_inum", 0, "an inode in all but the first entry")?;
            return Ok(Entry { offset: self.at, dirent, name: &[] });
        }
        if !(1..=NAME_BYTES_MAX.min(record - DIRENT_BYTES)).contains(&name) {
            return Err(Malformed::new(
                PLACE,
                "de_name_len",
                name,
                format!("1 to {}", record - DIRENT_BYTES),
            ));
        }
        Ok(Entry { offset: self.at, dirent, name: &after[..name] })
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Entry<'a>, Malformed>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.at >= self.area.len() {
            return None;
        }
        let entry = self.read();
        self.at = match &entry {
            Ok(entry) => self.at + entry.dirent.record_bytes.get() as usize,
            Err(_) => self.area.len(),
        };
        Some(entry)
    }
}

/// Iterates over the used entries of an entry area.
///
/// # Errors
/// Yields `Malformed` for an invalid entry, and then stops.
pub fn entries(area: &[u8]) -> impl Iterator<Item = Result<Entry<'_>, Malformed>> {
    Entries { area, at: 0 }.filter(|entry| !entry.as_ref().is_ok_and(Entry::is_empty))
}

/// Looks up `name` and returns its entry and the offset of the preceding entry, which `remove` needs.
///
/// # Errors
/// `Malformed` if an entry is invalid.
pub fn find<'a>(
    area: &'a [u8],
    name: &[u8],
    hash: u32,
) -> Result<Option<(Entry<'a>, Option<usize>)>, Malformed> {
    let mut previous = None;
    for entry in (Entries { area, at: 0 }) {
        let entry = entry?;
        if entry.dirent.hash == hash && entry.name == name {
            return Ok(Some((entry, previous)));
        }
        previous = Some(entry.offset);
    }
    Ok(None)
}

/// Returns the offset of the first entry with enough free space for a new name of `name_bytes` bytes.
///
/// # Errors
/// `Malformed` if an entry is invalid.
pub fn find_space(area: &[u8], name_bytes: usize) -> Result<Option<usize>, Malformed> {
    for entry in (Entries { area, at: 0 }) {
        let entry = entry?;
        if entry.dirent.record_bytes.get() as usize - entry.used() >= dirent_size(name_bytes) {
            return Ok(Some(entry.offset));
        }
    }
    Ok(None)
}

/// The contents of a directory entry to insert.
#[derive(Clone, Copy, Debug)]
pub struct NewEntry<'a> {
    /// The file name, 1 to 255 bytes long.
    pub name: &'a [u8],
    /// The `disk_hash` of `name`.
    pub hash: u32,
    pub inum: Inum,
    /// The file type, as a `DT_*` value.
    pub kind: u16,
    /// Read-ahead hint: the number of blocks after the dinode to read along with it.
    pub read_ahead: u16,
}

impl<'a> NewEntry<'a> {
    /// Builds an entry, computing the hash from `name`.
    pub fn new(name: &'a [u8], inum: Inum, kind: u16) -> Self {
        Self { name, hash: disk_hash(name), inum, kind, read_ahead: 0 }
    }
}

fn dirent_mut(area: &mut [u8], at: usize) -> &mut Dirent {
    Dirent::mut_from_prefix(&mut area[at..]).expect("the offset is that of an entry").0
}

/// Initializes an entry area as a single unused entry.
///
/// # Panics
/// If the area is shorter than an entry header.
pub fn clear(area: &mut [u8]) {
    area.fill(0);
    let length = area.len() as u16;
    dirent_mut(area, 0).record_bytes = U16::new(length);
}

/// Inserts `new` into the free space of the entry at offset `at`, as returned by `find_space`.
///
/// # Panics
/// If that entry has too little free space.
pub fn insert(area: &mut [u8], at: usize, new: &NewEntry<'_>) {
    let before = dirent_mut(area, at);
    let record = before.record_bytes.get() as usize;
    let is_empty = before.inum.addr == 0 || before.inum.formal_ino == 0;
    let used = if is_empty { 0 } else { dirent_size(before.name_bytes.get() as usize) };
    assert!(record >= used + dirent_size(new.name.len()), "no room for a name of {} bytes", new.name.len());
    if used > 0 {
        before.record_bytes = U16::new(used as u16);
    }
    *dirent_mut(area, at + used) = Dirent {
        inum: new.inum,
        hash: U32::new(new.hash),
        record_bytes: U16::new((record - used) as u16),
        name_bytes: U16::new(new.name.len() as u16),
        kind: U16::new(new.kind),
        read_ahead: U16::new(new.read_ahead),
        pad: [0; 12],
    };
    area[at + used + DIRENT_BYTES..][..new.name.len()].copy_from_slice(new.name);
}

/// Removes the entry at offset `at` and merges its space into the preceding entry.
///
/// # Panics
/// If `at` and `previous` are not the offsets of adjacent entries, as `find` reports them.
pub fn remove(area: &mut [u8], at: usize, previous: Option<usize>) {
    let record = dirent_mut(area, at).record_bytes.get();
    match previous {
        None => dirent_mut(area, at).inum = Inum::default(),
        Some(previous) => {
            let before = dirent_mut(area, previous);
            assert_eq!(previous + before.record_bytes.get() as usize, at, "the entries are not adjacent");
            before.record_bytes = U16::new(before.record_bytes.get() + record);
        }
    }
}

/// Points the entry at offset `at` to another inode, keeping its name.
///
/// # Panics
/// If `at` leaves no space for an entry header.
pub fn replace(area: &mut [u8], at: usize, inum: Inum, kind: u16) {
    let dirent = dirent_mut(area, at);
    dirent.inum = inum;
    dirent.kind = U16::new(kind);
}

const _: () = assert!(DIRENT_BYTES == 40 && LEAF_BYTES == 104);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::{NewEntry, clear, dirent_size, entries, find, find_space, insert, remove};
    use crate::header::Inum;

    proptest! {
        /// After any sequence of inserts and removals, the area lists exactly the expected names.
        #[test]
        fn inserts_and_removals_match_a_model(steps in proptest::collection::vec(("[a-f]{1,3}|[a-z]{30,255}", 1_u64..9), 0..80)) {
            let mut names = vec![0; 3864];
            clear(&mut names);
            let mut expected = BTreeMap::new();
            for (name, ino) in &steps {
                let new = NewEntry::new(name.as_bytes(), Inum::new(*ino, *ino), 8);
                let found = find(&names, new.name, new.hash).unwrap().map(|(entry, previous)| (entry.offset, previous));
                match found {
                    Some((at, previous)) => {
                        remove(&mut names, at, previous);
                        prop_assert!(expected.remove(name.as_bytes()).is_some());
                    }
                    None => match find_space(&names, name.len()).unwrap() {
                        Some(at) => {
                            insert(&mut names, at, &new);
                            expected.insert(name.as_bytes().to_vec(), *ino);
                        }
                        None => prop_assert!(expected.keys().map(|name| dirent_size(name.len())).sum::<usize>() > 1000),
                    },
                }
                let seen: BTreeMap<Vec<u8>, u64> = entries(&names)
                    .map(|entry| entry.map(|entry| (entry.name.to_vec(), entry.dirent.inum.addr.get())))
                    .collect::<Result<_, _>>()
                    .unwrap();
                prop_assert_eq!(&seen, &expected);
            }
        }

        #[test]
        fn parsing_arbitrary_bytes_does_not_panic(names in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = entries(&names).count();
            let _ = find_space(&names, 3);
        }
    }
}
