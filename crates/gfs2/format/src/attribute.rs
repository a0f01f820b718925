//! Extended attributes: records that fill what a block has after its header. A value lies after its name, or, where it is
//! too long for the block, in blocks of its own that the record points to.

use zerocopy::big_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::malformed::{Malformed, ensure};

/// `GFS2_EA_MAX_NAME_LEN`, without the namespace.
pub const NAME_BYTES_MAX: usize = 255;

/// `GFS2_EA_MAX_DATA_LEN`.
pub const VALUE_BYTES_MAX: usize = 65536;

const LAST: u8 = 1;

/// `GFS2_EATYPE_*`.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
#[repr(u8)]
pub enum Namespace {
    /// `user.`
    User = 1,
    /// `system.`, access lists.
    System = 2,
    /// `security.`
    Security = 3,
    /// `trusted.`, from format 1802 on.
    Trusted = 4,
}

impl Namespace {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::User, Self::System, Self::Security, Self::Trusted];

    /// What a name begins with.
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::User => "user.",
            Self::System => "system.",
            Self::Security => "security.",
            Self::Trusted => "trusted.",
        }
    }

    /// Splits a whole name.
    pub fn split(name: &[u8]) -> Option<(Self, &[u8])> {
        Self::ALL.into_iter().find_map(|space| Some((space, name.strip_prefix(space.prefix().as_bytes())?)))
    }
}

/// `struct gfs2_ea_header`; name and value, or pointers, follow.
#[derive(
    Clone, Copy, Debug, Default, Eq, PartialEq, FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Record {
    /// Bytes to the next record.
    pub record_bytes: U32,
    /// Of the value.
    pub value_bytes: U32,
    /// Of the name.
    pub name_bytes: u8,
    /// See [`Namespace`]; 0 where the record is empty.
    pub namespace: u8,
    /// 1 for the last record of a block.
    pub flags: u8,
    /// Blocks of the value; 0 where it lies here ("stuffed").
    pub pointers: u8,
    /// Zero.
    pub pad: U32,
}

const RECORD_BYTES: usize = size_of::<Record>();

/// Where a value is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Value<'a> {
    /// Here.
    Here(&'a [u8]),
    /// In these blocks of kind `AttributeData`; the length in bytes.
    Blocks(&'a [U64], usize),
}

/// A record in its place.
#[derive(Clone, Copy, Debug)]
pub struct Attribute<'a> {
    /// Where it begins.
    pub at: usize,
    /// The one before it.
    pub previous: Option<usize>,
    /// `None`: the record is empty; it can still have pointers, to blocks that are not freed yet.
    pub namespace: Option<Namespace>,
    /// Without the namespace.
    pub name: &'a [u8],
    /// The value.
    pub value: Value<'a>,
    /// Bytes to the next record.
    record_bytes: usize,
}

/// Bytes of a record (`GFS2_EA_SIZE`): with the value in it, or with `blocks` pointers to it.
pub const fn bytes_for(name_bytes: usize, value_bytes: usize, blocks: usize) -> usize {
    if blocks == 0 {
        (RECORD_BYTES + name_bytes + value_bytes).next_multiple_of(8)
    } else {
        (RECORD_BYTES + name_bytes.next_multiple_of(8) + 8 * blocks).next_multiple_of(8)
    }
}

impl Attribute<'_> {
    /// Bytes of it that are in use.
    fn used(&self) -> usize {
        match (self.namespace, self.value) {
            (None, _) => 0,
            (_, Value::Here(value)) => bytes_for(self.name.len(), value.len(), 0),
            (_, Value::Blocks(blocks, _)) => bytes_for(self.name.len(), 0, blocks.len()),
        }
    }
}

/// The records of a block, the empty ones too; ends after the first that makes no sense.
#[derive(Clone, Debug)]
pub struct Attributes<'a> {
    bytes: &'a [u8],
    at: usize,
    previous: Option<usize>,
}

/// The records in what a block has after its header.
///
/// # Errors
/// `Malformed` where the records make no sense.
pub fn attributes(bytes: &[u8]) -> Attributes<'_> {
    Attributes { bytes, at: 0, previous: None }
}

impl<'a> Attributes<'a> {
    fn read(&self) -> Result<Attribute<'a>, Malformed> {
        const PLACE: &str = "gfs2_ea_header";
        let rest = &self.bytes[self.at..];
        let (record, after) = Record::ref_from_prefix(rest)
            .map_err(|_| Malformed::new(PLACE, "room", rest.len(), RECORD_BYTES))?;
        let length = record.record_bytes.get() as usize;
        let whole = length >= RECORD_BYTES && length.is_multiple_of(8) && length <= rest.len();
        ensure(
            whole,
            PLACE,
            "ea_rec_len",
            length,
            format_args!("{RECORD_BYTES} to {}, by eights", rest.len()),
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
        let (name_bytes, value_bytes) = (usize::from(record.name_bytes), record.value_bytes.get() as usize);
        let pointers = usize::from(record.pointers);
        if namespace.is_none() && pointers == 0 {
            let value = Value::Here(&[]);
            return Ok(self.found(namespace, &[], value, length));
        }
        ensure(value_bytes <= VALUE_BYTES_MAX, PLACE, "ea_data_len", value_bytes, VALUE_BYTES_MAX)?;
        // Upstream's own size of a record with pointers leaves out the padding before them.
        let used = if pointers == 0 {
            RECORD_BYTES + name_bytes + value_bytes
        } else {
            bytes_for(name_bytes, 0, pointers)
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
            Value::Here(&after[name_bytes..name_bytes + value_bytes])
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
        Attribute { at: self.at, previous: self.previous, namespace, name, value, record_bytes }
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

/// The record that has room for another one of `bytes`: an empty one, or one whose rest is long enough. Empty records with
/// pointers are passed over.
///
/// # Errors
/// `Malformed` where the records make no sense.
pub fn find_room(bytes: &[u8], needed: usize) -> Result<Option<usize>, Malformed> {
    for attribute in attributes(bytes) {
        let attribute = attribute?;
        let has_pointers = matches!(attribute.value, Value::Blocks(..));
        let is_left = attribute.namespace.is_none() && has_pointers;
        if !is_left && attribute.record_bytes - attribute.used() >= needed {
            return Ok(Some(attribute.at));
        }
    }
    Ok(None)
}

fn record_mut(bytes: &mut [u8], at: usize) -> &mut Record {
    Record::mut_from_prefix(&mut bytes[at..]).expect("a record was found there").0
}

/// Makes what a block has after its header one empty record.
///
/// # Panics
/// If it is shorter than a record.
pub fn clear(bytes: &mut [u8]) {
    bytes.fill(0);
    let length = bytes.len() as u32;
    *record_mut(bytes, 0) = Record { record_bytes: U32::new(length), flags: LAST, ..Record::default() };
}

/// Puts an attribute into the room that `find_room` found at `at`.
///
/// # Panics
/// If there is less room than that.
pub fn insert(bytes: &mut [u8], at: usize, namespace: Namespace, name: &[u8], value: Value<'_>) {
    let there = attributes(&bytes[at..]).next().and_then(Result::ok);
    let (record_bytes, used) = there.map_or((0, 0), |there| (there.record_bytes, there.used()));
    let (value_bytes, pointers) = match value {
        Value::Here(value) => (value.len(), 0),
        Value::Blocks(blocks, length) => (length, blocks.len()),
    };
    let needed = bytes_for(name.len(), if pointers == 0 { value_bytes } else { 0 }, pointers);
    assert!(record_bytes >= used + needed, "no room for an attribute of {needed} bytes");
    let before = record_mut(bytes, at);
    let flags = before.flags & LAST;
    if used > 0 {
        before.record_bytes = U32::new(used as u32);
        before.flags &= !LAST;
    }
    let at = at + used;
    *record_mut(bytes, at) = Record {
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
        Value::Here(value) => after[name.len()..][..value.len()].copy_from_slice(value),
        Value::Blocks(blocks, _) => {
            after[name.len().next_multiple_of(8)..][..8 * blocks.len()].copy_from_slice(blocks.as_bytes());
        }
    }
}

/// Removes the record at `at`, whose room goes to the one before it.
///
/// # Panics
/// If `attributes` did not find them so.
pub fn remove(bytes: &mut [u8], at: usize, previous: Option<usize>) {
    let removed = *record_mut(bytes, at);
    match previous {
        None => {
            let record = record_mut(bytes, at);
            (record.namespace, record.pointers) = (0, 0);
        }
        Some(previous) => {
            let before = record_mut(bytes, previous);
            assert_eq!(
                previous + before.record_bytes.get() as usize,
                at,
                "the record before it is another one"
            );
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

    use super::{Namespace, Value, attributes, bytes_for, clear, find_room, insert, remove};

    proptest! {
        #[test]
        fn attributes_come_and_go(steps in proptest::collection::vec(("[a-f]{1,2}|[a-z]{30,255}", 0_usize..900, 0_usize..4), 0..60)) {
            let mut bytes = vec![0; 4072];
            clear(&mut bytes);
            let mut expected = BTreeMap::new();
            for (name, length, blocks) in steps {
                let found = attributes(&bytes).map(Result::unwrap)
                    .find(|a| a.namespace == Some(Namespace::User) && a.name == name.as_bytes())
                    .map(|a| (a.at, a.previous));
                let content = vec![length as u8; length];
                let pointers: Vec<U64> = (0..blocks).map(|block| U64::new(block as u64 + 7)).collect();
                if let Some((at, previous)) = found {
                    remove(&mut bytes, at, previous);
                    expected.remove(&name);
                } else {
                    let needed = if blocks == 0 { bytes_for(name.len(), length, 0) } else { bytes_for(name.len(), 0, blocks) };
                    let value = if blocks == 0 { Value::Here(&content) } else { Value::Blocks(&pointers, length) };
                    if let Some(at) = find_room(&bytes, needed).unwrap() {
                        insert(&mut bytes, at, Namespace::User, name.as_bytes(), value);
                        expected.insert(name, (length, blocks));
                    }
                }
                let seen: BTreeMap<String, (usize, usize)> = attributes(&bytes)
                    .map(Result::unwrap)
                    .filter(|a| a.namespace.is_some())
                    .map(|a| {
                        let size = match a.value {
                            Value::Here(value) => (value.len(), 0),
                            Value::Blocks(blocks, length) => (length, blocks.len()),
                        };
                        (String::from_utf8(a.name.to_vec()).unwrap(), size)
                    })
                    .collect();
                prop_assert_eq!(&seen, &expected);
            }
        }

        #[test]
        fn any_bytes_are_attributes_or_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = attributes(&bytes).count();
            let _ = find_room(&bytes, 24);
        }
    }
}
