//! Extended attributes (xattrs) on disk. Variable-length records fill a block after its metadata header. A
//! value follows its name ("stuffed"), or, if it is too long, lives in separate blocks that the record points
//! to.
//!
//! The functions here take the record area: the block without its metadata header.

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::malformed::{Malformed, ensure};

/// Maximum length of an attribute name, excluding its namespace prefix (`GFS2_EA_MAX_NAME_LEN`).
pub const NAME_BYTES_MAX: usize = 255;

/// Maximum length of an attribute value (`GFS2_EA_MAX_DATA_LEN`).
pub const VALUE_BYTES_MAX: usize = 65536;

const LAST: u8 = 1;

/// The namespace of an extended attribute, stored as a number in place of the name's prefix
/// (`GFS2_EATYPE_*`).
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[repr(u8)]
pub enum Namespace {
    User = 1,
    /// `system.`: holds POSIX ACLs.
    System = 2,
    Security = 3,
    /// `trusted.`: allowed only in file system format 1802 and later.
    Trusted = 4,
}

impl Namespace {
    pub const ALL: [Self; 4] = [Self::User, Self::System, Self::Security, Self::Trusted];

    /// The prefix of attribute names in this namespace, including the dot.
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::User => "user.",
            Self::System => "system.",
            Self::Security => "security.",
            Self::Trusted => "trusted.",
        }
    }

    /// Splits a full name such as `user.foo` into namespace and remainder. Returns `None` for an unknown
    /// prefix.
    pub fn split(name: &[u8]) -> Option<(Self, &[u8])> {
        Self::ALL.into_iter().find_map(|space| Some((space, name.strip_prefix(space.prefix().as_bytes())?)))
    }
}

/// The fixed part of an attribute record (`struct gfs2_ea_header`). The name follows, then the value or its
/// block pointers.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct XattrHeader {
    /// Distance in bytes from the start of this record to the next one.
    pub record_bytes: U32,
    pub value_bytes: U32,
    pub name_bytes: u8,
    /// A [`Namespace`] as a number, or 0 if the record is unused.
    pub namespace: u8,
    /// Bit 0 is set in the last record of a block.
    pub flags: u8,
    /// Number of blocks that hold the value, or 0 if the value is stuffed into this record.
    pub pointers: u8,
    pub pad: U32,
}

const RECORD_BYTES: usize = size_of::<XattrHeader>();

/// The storage of an attribute's value: inside its record, or in separate blocks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Value<'a> {
    /// The value's bytes, stored in the record after the name.
    Stuffed(&'a [u8]),
    /// The addresses of the `AttributeData` blocks that hold the value, and its length in bytes.
    Blocks(&'a [U64], usize),
}

/// A parsed attribute record and its position in the record area.
#[derive(Clone, Copy, Debug)]
pub struct Attribute<'a> {
    /// Byte offset of the record in the record area.
    pub offset: usize,
    /// Byte offset of the preceding record, or `None` for the first record.
    pub previous: Option<usize>,
    /// The attribute's namespace, or `None` if the record is unused. An unused record can still point to
    /// blocks that have not been freed yet.
    pub namespace: Option<Namespace>,
    /// The attribute's name without its namespace prefix.
    pub name: &'a [u8],
    pub value: Value<'a>,
    /// Distance in bytes from the start of this record to the next one.
    record_bytes: usize,
}

/// The size of a record that holds a stuffed value (`blocks` is 0) or `blocks` pointers to the value
/// (`GFS2_EA_SIZE`).
pub const fn record_size(name_bytes: usize, value_bytes: usize, blocks: usize) -> usize {
    if blocks == 0 {
        (RECORD_BYTES + name_bytes + value_bytes).next_multiple_of(8)
    } else {
        (RECORD_BYTES + name_bytes.next_multiple_of(8) + 8 * blocks).next_multiple_of(8)
    }
}

impl Attribute<'_> {
    /// The number of bytes that the record occupies, excluding free space at its end.
    fn used(&self) -> usize {
        match (self.namespace, self.value) {
            (None, _) => 0,
            (_, Value::Stuffed(value)) => record_size(self.name.len(), value.len(), 0),
            (_, Value::Blocks(blocks, _)) => record_size(self.name.len(), 0, blocks.len()),
        }
    }
}

/// An iterator over the records of a block, including unused ones. Stops after the first malformed record.
#[derive(Clone, Debug)]
pub struct Attributes<'a> {
    bytes: &'a [u8],
    at: usize,
    previous: Option<usize>,
}

/// Iterates over the records in a block's record area.
///
/// # Errors
/// Yields `Malformed` for an invalid record, and then stops.
pub fn attributes(bytes: &[u8]) -> Attributes<'_> {
    Attributes { bytes, at: 0, previous: None }
}

impl<'a> Attributes<'a> {
    fn read(&self) -> Result<Attribute<'a>, Malformed> {
        const PLACE: &str = "gfs2_ea_header";
        let rest = &self.bytes[self.at..];
        let (record, after) = XattrHeader::ref_from_prefix(rest)
            .map_err(|_| Malformed::new(PLACE, "room", rest.len(), RECORD_BYTES))?;
        let length = record.record_bytes.get() as usize;
        let is_valid = length >= RECORD_BYTES && length.is_multiple_of(8) && length <= rest.len();
        ensure(
            is_valid,
            PLACE,
            "ea_rec_len",
            length,
            format_args!("{RECORD_BYTES} to {}, a multiple of 8", rest.len()),
        )?;
        let is_last = record.flags & LAST != 0;
        ensure(
            is_last == (length == rest.len()),
            PLACE,
            "ea_flags",
            record.flags,
            "1 in the last record only",
        )?;
        let namespace = match record.namespace {
            0 => None,
            number => {
                let known = Namespace::ALL.into_iter().find(|space| *space as u8 == number);
                Some(known.ok_or_else(|| Malformed::new(PLACE, "ea_type", number, "0 to 4"))?)
            }
        };
        let name_bytes = usize::from(record.name_bytes);
        let value_bytes = record.value_bytes.get() as usize;
        let pointers = usize::from(record.pointers);
        if namespace.is_none() && pointers == 0 {
            let value = Value::Stuffed(&[]);
            return Ok(self.found(namespace, &[], value, length));
        }
        ensure(value_bytes <= VALUE_BYTES_MAX, PLACE, "ea_data_len", value_bytes, VALUE_BYTES_MAX)?;
        // Upstream's size calculation for a record with pointers omits the padding before the pointers.
        let used = if pointers == 0 {
            RECORD_BYTES + name_bytes + value_bytes
        } else {
            record_size(name_bytes, 0, pointers)
        };
        ensure(
            used <= length,
            PLACE,
            "ea_data_len",
            value_bytes,
            format_args!("to fit into {length} bytes"),
        )?;
        let name = &after[..name_bytes];
        let value = if pointers == 0 {
            Value::Stuffed(&after[name_bytes..name_bytes + value_bytes])
        } else {
            let from = name_bytes.next_multiple_of(8);
            let (blocks, _) = <[U64]>::ref_from_prefix_with_elems(&after[from..], pointers)
                .map_err(|_| Malformed::new(PLACE, "ea_num_ptrs", pointers, "fewer"))?;
            Value::Blocks(blocks, value_bytes)
        };
        Ok(self.found(namespace, name, value, length))
    }

    fn found(
        &self,
        namespace: Option<Namespace>,
        name: &'a [u8],
        value: Value<'a>,
        record_bytes: usize,
    ) -> Attribute<'a> {
        Attribute { offset: self.at, previous: self.previous, namespace, name, value, record_bytes }
    }
}

impl<'a> Iterator for Attributes<'a> {
    type Item = Result<Attribute<'a>, Malformed>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.at >= self.bytes.len() {
            return None;
        }
        let read = self.read();
        self.previous = Some(self.at);
        self.at = read.as_ref().map_or(self.bytes.len(), |attribute| self.at + attribute.record_bytes);
        Some(read)
    }
}

/// Returns the offset of the first record with `needed` free bytes: an unused record, or one with enough
/// slack at its end. Unused records that still have block pointers are skipped.
///
/// # Errors
/// `Malformed` if a record is invalid.
pub fn find_space(bytes: &[u8], needed: usize) -> Result<Option<usize>, Malformed> {
    for attribute in attributes(bytes) {
        let attribute = attribute?;
        let has_pointers = matches!(attribute.value, Value::Blocks(..));
        let has_unfreed_blocks = attribute.namespace.is_none() && has_pointers;
        if !has_unfreed_blocks && attribute.record_bytes - attribute.used() >= needed {
            return Ok(Some(attribute.offset));
        }
    }
    Ok(None)
}

fn record_mut(bytes: &mut [u8], at: usize) -> &mut XattrHeader {
    XattrHeader::mut_from_prefix(&mut bytes[at..]).expect("the offset is that of a record").0
}

/// Initializes a record area as a single unused record.
///
/// # Panics
/// If `bytes` is shorter than a record header.
pub fn clear(bytes: &mut [u8]) {
    bytes.fill(0);
    let length = bytes.len() as u32;
    *record_mut(bytes, 0) =
        XattrHeader { record_bytes: U32::new(length), flags: LAST, ..XattrHeader::default() };
}

/// Inserts an attribute into the free space of the record at offset `at`, as returned by `find_space`.
///
/// # Panics
/// If that record has too little free space.
pub fn insert(bytes: &mut [u8], at: usize, namespace: Namespace, name: &[u8], value: Value<'_>) {
    let existing = attributes(&bytes[at..]).next().and_then(Result::ok);
    let (record_bytes, used) = existing.map_or((0, 0), |existing| (existing.record_bytes, existing.used()));
    let (value_bytes, pointers) = match value {
        Value::Stuffed(value) => (value.len(), 0),
        Value::Blocks(blocks, length) => (length, blocks.len()),
    };
    let needed = record_size(name.len(), if pointers == 0 { value_bytes } else { 0 }, pointers);
    assert!(record_bytes >= used + needed, "no room for an attribute of {needed} bytes");
    let before = record_mut(bytes, at);
    let flags = before.flags & LAST;
    if used > 0 {
        before.record_bytes = U32::new(used as u32);
        before.flags &= !LAST;
    }
    let at = at + used;
    *record_mut(bytes, at) = XattrHeader {
        record_bytes: U32::new((record_bytes - used) as u32),
        value_bytes: U32::new(value_bytes as u32),
        name_bytes: name.len() as u8,
        namespace: namespace as u8,
        flags,
        pointers: pointers as u8,
        pad: U32::ZERO,
    };
    let after = &mut bytes[at + RECORD_BYTES..];
    after[..name.len()].copy_from_slice(name);
    match value {
        Value::Stuffed(value) => after[name.len()..][..value.len()].copy_from_slice(value),
        Value::Blocks(blocks, _) => {
            after[name.len().next_multiple_of(8)..][..8 * blocks.len()].copy_from_slice(blocks.as_bytes());
        }
    }
}

/// Removes the record at offset `at` and merges its space into the preceding record.
///
/// # Panics
/// If `at` and `previous` are not the offsets of adjacent records, as `attributes` reports them.
pub fn remove(bytes: &mut [u8], at: usize, previous: Option<usize>) {
    let removed = *record_mut(bytes, at);
    match previous {
        None => {
            let record = record_mut(bytes, at);
            record.namespace = 0;
            record.pointers = 0;
        }
        Some(previous) => {
            let before = record_mut(bytes, previous);
            assert_eq!(previous + before.record_bytes.get() as usize, at, "the records are not adjacent");
            before.record_bytes = U32::new(before.record_bytes.get() + removed.record_bytes.get());
            before.flags |= removed.flags & LAST;
        }
    }
}

const _: () = assert!(RECORD_BYTES == 16);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use zerocopy::big_endian::U64;

    use super::{Namespace, Value, attributes, clear, find_space, insert, record_size, remove};

    proptest! {
        #[test]
        fn inserts_and_removals_match_a_model(steps in proptest::collection::vec(("[a-f]{1,2}|[a-z]{30,255}", 0_usize..900, 0_usize..4), 0..60)) {
            let mut bytes = vec![0; 4072];
            clear(&mut bytes);
            let mut expected = BTreeMap::new();
            for (name, length, blocks) in steps {
                let found = attributes(&bytes).map(Result::unwrap)
                    .find(|a| a.namespace == Some(Namespace::User) && a.name == name.as_bytes())
                    .map(|a| (a.offset, a.previous));
                let content = vec![length as u8; length];
                let pointers: Vec<U64> = (0..blocks).map(|block| U64::new(block as u64 + 7)).collect();
                if let Some((at, previous)) = found {
                    remove(&mut bytes, at, previous);
                    expected.remove(&name);
                } else {
                    let needed = if blocks == 0 { record_size(name.len(), length, 0) } else { record_size(name.len(), 0, blocks) };
                    let value = if blocks == 0 { Value::Stuffed(&content) } else { Value::Blocks(&pointers, length) };
                    if let Some(at) = find_space(&bytes, needed).unwrap() {
                        insert(&mut bytes, at, Namespace::User, name.as_bytes(), value);
                        expected.insert(name, (length, blocks));
                    }
                }
                let seen: BTreeMap<String, (usize, usize)> = attributes(&bytes)
                    .map(Result::unwrap)
                    .filter(|a| a.namespace.is_some())
                    .map(|a| {
                        let size = match a.value {
                            Value::Stuffed(value) => (value.len(), 0),
                            Value::Blocks(blocks, length) => (length, blocks.len()),
                        };
                        (String::from_utf8(a.name.to_vec()).unwrap(), size)
                    })
                    .collect();
                prop_assert_eq!(&seen, &expected);
            }
        }

        #[test]
        fn parsing_arbitrary_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = attributes(&bytes).count();
            let _ = find_space(&bytes, 24);
        }
    }
}
