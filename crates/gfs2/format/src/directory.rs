//! Names: in a directory's own block after the dinode, or in the leaves that its hash table points to.
//!
//! Entries lie back to back and fill the place they are in. One is removed by giving its room to the one before it; only the
//! first of a block can be empty. All functions take that place, without what comes before it in the block.

use zerocopy::big_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::disk_hash;
use crate::header::{BlockKind, Inum, MetaHeader};
use crate::malformed::{Malformed, ensure};

/// `GFS2_FNAMESIZE`.
pub const NAME_BYTES_MAX: usize = 255;

/// `GFS2_DIR_MAX_DEPTH`.
pub const DEPTH_MAX: u16 = 17;

/// `GFS2_FORMAT_DE`, a directory's payload format.
pub const PAYLOAD_FORMAT: u32 = 1200;

/// `struct gfs2_dirent`; the name follows.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Dirent {
    /// Whose name it is; zero where the entry is empty.
    pub inum: Inum,
    /// Of the name.
    pub hash: U32,
    /// Bytes to the next entry.
    pub record_bytes: U16,
    /// Of the name.
    pub name_bytes: U16,
    /// `DT_*`.
    pub kind: U16,
    /// Blocks after the dinode that are worth reading with it.
    pub read_ahead: U16,
    /// Zero.
    pub pad: [u8; 12],
}

const DIRENT_BYTES: usize = size_of::<Dirent>();

/// Bytes that an entry with the shortest name takes.
pub const DIRENT_BYTES_MIN: usize = bytes_for(1);

/// `GFS2_DIRENT_SIZE`: bytes that an entry with a name of this length takes.
pub const fn bytes_for(name_bytes: usize) -> usize {
    (DIRENT_BYTES + name_bytes).next_multiple_of(8)
}

/// `struct gfs2_leaf`; names follow.
#[derive(Clone, Copy, Debug, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Leaf {
    /// Of kind `Leaf`.
    pub header: MetaHeader,
    /// All names in it agree in so many of the highest bits of their hash.
    pub depth: U16,
    /// How many names.
    pub entries: U16,
    /// 1200.
    pub dirent_format: U32,
    /// A further leaf for the same hashes, or 0.
    pub next: U64,
    /// The directory.
    pub inode: U64,
    /// Its place in the chain, from 1.
    pub distance: U32,
    /// Last change.
    pub time_ns: U32,
    /// Last change.
    pub time_s: U64,
    /// Zero.
    pub reserved: [u8; 40],
}

/// Length of [`Leaf`].
pub const LEAF_BYTES: usize = size_of::<Leaf>();

impl Leaf {
    /// The head of a leaf.
    ///
    /// # Errors
    /// `Malformed` where the block is none.
    pub fn check(block: &[u8]) -> Result<&Self, Malformed> {
        const PLACE: &str = "directory leaf";
        BlockKind::Leaf.check(block)?;
        let (leaf, _) = Self::ref_from_prefix(block)
            .map_err(|_| Malformed::new(PLACE, "length", block.len(), LEAF_BYTES))?;
        let depth = leaf.depth.get();
        ensure(depth <= DEPTH_MAX, PLACE, "lf_depth", depth, format_args!("at most {DEPTH_MAX}"))?;
        Ok(leaf)
    }

    /// The head of a new leaf without names.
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

/// An entry in its place.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Where it begins.
    pub at: usize,
    /// Its fixed part.
    pub dirent: &'a Dirent,
    /// The name; nothing where the entry is empty.
    pub name: &'a [u8],
}

impl Entry<'_> {
    fn is_empty(&self) -> bool {
        self.name.is_empty()
    }

    /// Bytes of it that are in use.
    fn used(&self) -> usize {
        if self.is_empty() { 0 } else { bytes_for(self.name.len()) }
    }
}

/// Entries one after the other, the empty one too; ends after the first that makes no sense.
#[derive(Clone, Debug)]
struct Entries<'a> {
    names: &'a [u8],
    at: usize,
}

impl<'a> Entries<'a> {
    fn read(&self) -> Result<Entry<'a>, Malformed> {
        const PLACE: &str = "gfs2_dirent";
        let rest = &self.names[self.at..];
        let (dirent, after) = Dirent::ref_from_prefix(rest)
            .map_err(|_| Malformed::new(PLACE, "room", rest.len(), DIRENT_BYTES))?;
        let (record, name) = (dirent.record_bytes.get() as usize, dirent.name_bytes.get() as usize);
        let whole = record >= DIRENT_BYTES && record.is_multiple_of(8) && record <= rest.len();
        ensure(
            whole,
            PLACE,
            "de_rec_len",
            record,
            format_args!("{DIRENT_BYTES} to {}, by eights", rest.len()),
        )?;
        if dirent.inum.addr == 0 || dirent.inum.formal_ino == 0 {
            ensure(self.at == 0, PLACE, "de_inum", 0, "an inode in all but the first entry")?;
            return Ok(Entry { at: self.at, dirent, name: &[] });
        }
        let fits = (1..=NAME_BYTES_MAX.min(record - DIRENT_BYTES)).contains(&name);
        ensure(fits, PLACE, "de_name_len", name, format_args!("1 to {}", record - DIRENT_BYTES))?;
        Ok(Entry { at: self.at, dirent, name: &after[..name] })
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<Entry<'a>, Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.at >= self.names.len() {
            return None;
        }
        let entry = self.read();
        self.at = match &entry {
            Ok(entry) => self.at + entry.dirent.record_bytes.get() as usize,
            Err(_) => self.names.len(),
        };
        Some(entry)
    }
}

/// All names of a place.
///
/// # Errors
/// `Malformed` where the entries make no sense.
pub fn entries(names: &[u8]) -> impl Iterator<Item = Result<Entry<'_>, Malformed>> {
    Entries { names, at: 0 }.filter(|entry| !entry.as_ref().is_ok_and(Entry::is_empty))
}

/// Where a name is, and where the entry before it.
///
/// # Errors
/// `Malformed` where the entries make no sense.
pub fn find<'a>(
    names: &'a [u8],
    name: &[u8],
    hash: u32,
) -> Result<Option<(Entry<'a>, Option<usize>)>, Malformed> {
    let mut previous = None;
    for entry in (Entries { names, at: 0 }) {
        let entry = entry?;
        if entry.dirent.hash == hash && entry.name == name {
            return Ok(Some((entry, previous)));
        }
        previous = Some(entry.at);
    }
    Ok(None)
}

/// The entry that has room for another one with a name of this length.
///
/// # Errors
/// `Malformed` where the entries make no sense.
pub fn find_room(names: &[u8], name_bytes: usize) -> Result<Option<usize>, Malformed> {
    for entry in (Entries { names, at: 0 }) {
        let entry = entry?;
        if entry.dirent.record_bytes.get() as usize - entry.used() >= bytes_for(name_bytes) {
            return Ok(Some(entry.at));
        }
    }
    Ok(None)
}

/// A name to be.
#[derive(Clone, Copy, Debug)]
pub struct NewEntry<'a> {
    /// 1 to 255 bytes.
    pub name: &'a [u8],
    /// Of it.
    pub hash: u32,
    /// Whose it is.
    pub inum: Inum,
    /// `DT_*`.
    pub kind: u16,
    /// Blocks after the dinode that are worth reading with it.
    pub read_ahead: u16,
}

impl<'a> NewEntry<'a> {
    /// With the hash that belongs to the name.
    pub fn new(name: &'a [u8], inum: Inum, kind: u16) -> Self {
        Self { name, hash: disk_hash(name), inum, kind, read_ahead: 0 }
    }
}

fn dirent_mut(names: &mut [u8], at: usize) -> &mut Dirent {
    Dirent::mut_from_prefix(&mut names[at..]).expect("an entry was found there").0
}

/// Makes the place one empty entry.
///
/// # Panics
/// If it is shorter than an entry.
pub fn clear(names: &mut [u8]) {
    names.fill(0);
    let length = names.len() as u16;
    dirent_mut(names, 0).record_bytes = U16::new(length);
}

/// Puts a name into the room that `find_room` found at `at`.
///
/// # Panics
/// If there is less room than that.
pub fn insert(names: &mut [u8], at: usize, new: &NewEntry<'_>) {
    let before = dirent_mut(names, at);
    let record = before.record_bytes.get() as usize;
    let is_empty = before.inum.addr == 0 || before.inum.formal_ino == 0;
    let used = if is_empty { 0 } else { bytes_for(before.name_bytes.get() as usize) };
    assert!(record >= used + bytes_for(new.name.len()), "no room for a name of {} bytes", new.name.len());
    if used > 0 {
        before.record_bytes = U16::new(used as u16);
    }
    *dirent_mut(names, at + used) = Dirent {
        inum: new.inum,
        hash: U32::new(new.hash),
        record_bytes: U16::new((record - used) as u16),
        name_bytes: U16::new(new.name.len() as u16),
        kind: U16::new(new.kind),
        read_ahead: U16::new(new.read_ahead),
        pad: [0; 12],
    };
    names[at + used + DIRENT_BYTES..][..new.name.len()].copy_from_slice(new.name);
}

/// Removes the entry at `at`, whose room goes to the one before it.
///
/// # Panics
/// If `find` did not find them so.
pub fn remove(names: &mut [u8], at: usize, previous: Option<usize>) {
    let record = dirent_mut(names, at).record_bytes.get();
    match previous {
        None => dirent_mut(names, at).inum = Inum::default(),
        Some(previous) => {
            let before = dirent_mut(names, previous);
            assert_eq!(
                previous + before.record_bytes.get() as usize,
                at,
                "the entry before it is another one"
            );
            before.record_bytes = U16::new(before.record_bytes.get() + record);
        }
    }
}

/// Gives the name at `at` to another inode.
///
/// # Panics
/// If `find` did not find it there.
pub fn replace(names: &mut [u8], at: usize, inum: Inum, kind: u16) {
    let dirent = dirent_mut(names, at);
    dirent.inum = inum;
    dirent.kind = U16::new(kind);
}

const _: () = assert!(DIRENT_BYTES == 40 && LEAF_BYTES == 104);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::{NewEntry, bytes_for, clear, entries, find, find_room, insert, remove};
    use crate::header::Inum;

    proptest! {
        /// Any names that come and go are all there, and nothing else.
        #[test]
        fn names_come_and_go(steps in proptest::collection::vec(("[a-f]{1,3}|[a-z]{30,255}", 1_u64..9), 0..80)) {
            let mut names = vec![0; 3864];
            clear(&mut names);
            let mut expected = BTreeMap::new();
            for (name, ino) in &steps {
                let new = NewEntry::new(name.as_bytes(), Inum::new(*ino, *ino), 8);
                let found = find(&names, new.name, new.hash).unwrap().map(|(entry, previous)| (entry.at, previous));
                match found {
                    Some((at, previous)) => {
                        remove(&mut names, at, previous);
                        prop_assert!(expected.remove(name.as_bytes()).is_some());
                    }
                    None => match find_room(&names, name.len()).unwrap() {
                        Some(at) => {
                            insert(&mut names, at, &new);
                            expected.insert(name.as_bytes().to_vec(), *ino);
                        }
                        None => prop_assert!(expected.keys().map(|name| bytes_for(name.len())).sum::<usize>() > 1000),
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
        fn any_bytes_are_names_or_an_error(names in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = entries(&names).count();
            let _ = find_room(&names, 3);
        }
    }
}
