//! Dictionaries (`dict_t`): the key-value pairs that accompany nearly every message.
//!
//! There are two encodings. Version 400 of the file operations uses `gfx_dict`, whose values are typed. Older
//! programs use the opaque string of `dict_serialize`, in which every value is bytes and numbers are decimal
//! text.

use std::borrow::Cow;

use crate::iatt::{Iatt, Times};
use crate::xdr::{Bytes, Reader, Xdr};
use crate::{Gfid, Malformed};

/// Limit on the pairs in one dictionary. Upstream's clients send about thirty.
const PAIRS_MAX: usize = 1 << 16;

/// A typed dictionary value (`gfx_value`).
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// Bytes of undeclared type. If they are text, they end with a NUL.
    Untyped(Bytes<'a>),
    Int(i64),
    Uint(u64),
    Double(f64),
    /// Text, including its terminating NUL.
    Text(Bytes<'a>),
    Binary(Bytes<'a>),
    Gfid(Gfid),
    Iatt(Box<Iatt>),
    /// Client-assigned timestamps (`gfx_mdata_iatt`).
    Times(Box<Times>),
}

impl<'a> Value<'a> {
    /// Creates a text value and appends the terminating NUL.
    pub fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(Cow::Owned([text.as_ref(), b"\0"].concat()))
    }

    /// The raw bytes of a text, binary, untyped or gfid value.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Untyped(bytes) | Self::Text(bytes) | Self::Binary(bytes) => Some(bytes),
            Self::Gfid(gfid) => Some(gfid),
            _ => None,
        }
    }

    /// The bytes of a text, binary or untyped value, without trailing NULs.
    pub fn as_text(&self) -> Option<&[u8]> {
        match self {
            Self::Untyped(bytes) | Self::Text(bytes) | Self::Binary(bytes) => {
                let end = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
                Some(&bytes[..end])
            }
            _ => None,
        }
    }

    /// The value as an integer. Decimal text is parsed.
    pub fn as_number(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            Self::Uint(number) => i64::try_from(*number).ok(),
            _ => std::str::from_utf8(self.as_text()?).ok()?.trim().parse().ok(),
        }
    }

    /// The value as a floating-point number. Integers are converted and decimal text is parsed.
    pub fn as_float(&self) -> Option<f64> {
        match self {
            Self::Double(number) => Some(*number),
            Self::Int(number) => Some(*number as f64),
            Self::Uint(number) => Some(*number as f64),
            _ => std::str::from_utf8(self.as_text()?).ok()?.trim().parse().ok(),
        }
    }

    /// The bytes that a brick stores for the value as an xattr. A number becomes decimal text with a NUL.
    pub fn as_xattr(&self) -> Option<Cow<'_, [u8]>> {
        (!matches!(self, Self::Iatt(_) | Self::Times(_))).then(|| self.serialized())
    }

    /// The type tag on the wire (`gf_dict_data_type_t`).
    const fn kind(&self) -> u32 {
        match self {
            Self::Untyped(_) => 1,
            Self::Int(_) => 2,
            Self::Uint(_) => 3,
            Self::Double(_) => 4,
            Self::Text(_) => 5,
            Self::Binary(_) => 6,
            Self::Gfid(_) => 7,
            Self::Iatt(_) => 8,
            Self::Times(_) => 9,
        }
    }

    /// The value's bytes in the `dict_serialize` encoding.
    fn serialized(&self) -> Cow<'_, [u8]> {
        let digits = |text: String| Cow::Owned((text + "\0").into_bytes());
        match self {
            Self::Untyped(bytes) | Self::Text(bytes) | Self::Binary(bytes) => Cow::Borrowed(bytes),
            Self::Gfid(gfid) => Cow::Borrowed(gfid),
            Self::Int(number) => digits(number.to_string()),
            Self::Uint(number) => digits(number.to_string()),
            Self::Double(number) => digits(format!("{number:.6}")),
            Self::Iatt(_) | Self::Times(_) => {
                // Upstream would copy its in-memory struct, which is not portable. It never puts these types
                // in a serialized dict.
                debug_assert!(false, "attributes have no serialized form");
                Cow::Borrowed(&[])
            }
        }
    }
}

impl<'a> Xdr<'a> for Value<'a> {
    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(match u32::read(from)? {
            1 => Self::Untyped(Xdr::read(from)?),
            2 => Self::Int(Xdr::read(from)?),
            3 => Self::Uint(Xdr::read(from)?),
            4 => Self::Double(Xdr::read(from)?),
            5 => Self::Text(Xdr::read(from)?),
            6 => Self::Binary(Xdr::read(from)?),
            7 => Self::Gfid(Xdr::read(from)?),
            8 => Self::Iatt(Box::new(Xdr::read(from)?)),
            9 => Self::Times(Box::new(Xdr::read(from)?)),
            other => return Err(from.malformed(format!("of type {other}"), "a type from 1 to 9")),
        })
    }

    fn write(&self, to: &mut Vec<u8>) {
        self.kind().write(to);
        match self {
            Self::Untyped(bytes) | Self::Text(bytes) | Self::Binary(bytes) => bytes.write(to),
            Self::Int(number) => number.write(to),
            Self::Uint(number) => number.write(to),
            Self::Double(number) => number.write(to),
            Self::Gfid(gfid) => gfid.write(to),
            Self::Iatt(iatt) => iatt.write(to),
            Self::Times(times) => times.write(to),
        }
    }
}

/// An ordered list of key-value pairs (`dict_t`). Keys are stored without their terminating NUL.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dict<'a> {
    /// The pairs in wire order. There are few, so lookup is a linear search.
    pub pairs: Vec<(Bytes<'a>, Value<'a>)>,
    /// The sender passed a NULL dictionary, which the protocol distinguishes from an empty one.
    pub is_absent: bool,
}

impl<'a> Dict<'a> {
    /// The NULL dictionary, which the protocol distinguishes from an empty one.
    pub const ABSENT: Self = Self { pairs: Vec::new(), is_absent: true };

    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&Value<'a>> {
        let key = key.as_ref();
        self.pairs.iter().find(|(name, _)| **name == *key).map(|(_, value)| value)
    }

    /// Looks up `key` and converts its value with [`Value::as_text`].
    pub fn text(&self, key: impl AsRef<[u8]>) -> Option<&[u8]> {
        self.get(key).and_then(Value::as_text)
    }

    /// Looks up `key` and converts its value with [`Value::as_number`].
    pub fn number(&self, key: impl AsRef<[u8]>) -> Option<i64> {
        self.get(key).and_then(Value::as_number)
    }

    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.get(key).is_some()
    }

    /// Appends a pair without checking for duplicates: `key` must not be present yet.
    pub fn push(&mut self, key: impl Into<Bytes<'a>>, value: Value<'a>) {
        self.is_absent = false;
        self.pairs.push((key.into(), value));
    }

    /// Appends a pair, removing any earlier pair with the same key.
    pub fn set(&mut self, key: impl Into<Bytes<'a>>, value: Value<'a>) {
        let key = key.into();
        self.pairs.retain(|(name, _)| *name != key);
        self.push(key, value);
    }

    /// Decodes the `dict_serialize` encoding: a count, then for each pair both lengths, the NUL-terminated
    /// key and the value. Empty input yields [`Self::ABSENT`].
    ///
    /// # Errors
    /// If the lengths are inconsistent with the input.
    pub fn deserialize(bytes: &'a [u8]) -> Result<Self, Malformed> {
        if bytes.is_empty() {
            return Ok(Self::ABSENT);
        }
        let mut from = Reader::new(bytes);
        from.at("serialized dict", "pairs");
        // The smallest pair is two lengths and the NUL of an empty key.
        let count = from.count(9)?;
        let mut pairs = Vec::with_capacity(count.min(PAIRS_MAX));
        for _ in 0..count {
            let key_bytes = u32::read(&mut from)? as usize;
            let value_bytes = u32::read(&mut from)? as usize;
            let key = from.take(key_bytes)?;
            if from.take(1)? != [0] {
                return Err(from.malformed("an unterminated key", "a NUL after the key"));
            }
            pairs.push((Cow::Borrowed(key), Value::Untyped(Cow::Borrowed(from.take(value_bytes)?))));
        }
        Ok(Self { pairs, is_absent: false })
    }

    /// Encodes in the `dict_serialize` format. An absent dictionary encodes as zero bytes.
    pub fn serialize(&self) -> Vec<u8> {
        let mut to = Vec::new();
        if self.is_absent {
            return to;
        }
        (self.pairs.len() as u32).write(&mut to);
        for (key, value) in &self.pairs {
            let value = value.serialized();
            (key.len() as u32).write(&mut to);
            (value.len() as u32).write(&mut to);
            to.extend_from_slice(key);
            to.push(0);
            to.extend_from_slice(&value);
        }
        to
    }
}

impl<'a, K: Into<Bytes<'a>>> FromIterator<(K, Value<'a>)> for Dict<'a> {
    fn from_iter<I: IntoIterator<Item = (K, Value<'a>)>>(pairs: I) -> Self {
        Self { pairs: pairs.into_iter().map(|(key, value)| (key.into(), value)).collect(), is_absent: false }
    }
}

/// The `gfx_dict` encoding: the pairs' size in bytes, their count (-1 for a NULL dictionary), then the array
/// of pairs.
impl<'a> Xdr<'a> for Dict<'a> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        // Upstream uses the size to locate the payload after the structure. Our reader's position gives that
        // already.
        u32::read(from)?;
        let declared = i32::read(from)?;
        // The smallest pair is a key length, a value type and a four-byte value.
        let count = from.count(12)?;
        if count > PAIRS_MAX {
            return Err(from.malformed(format!("{count} pairs"), "65,536 at most"));
        }
        if usize::try_from(declared.max(0)) != Ok(count) {
            return Err(from.malformed(format!("{declared} pairs and {count}"), "the same number twice"));
        }
        let mut pairs = Vec::with_capacity(count);
        for _ in 0..count {
            let key = match Bytes::read(from)? {
                Cow::Borrowed(key) => Cow::Borrowed(key.strip_suffix(b"\0").unwrap_or(key)),
                Cow::Owned(_) => unreachable!("a reader always borrows from its input"),
            };
            pairs.push((key, Value::read(from)?));
        }
        Ok(Self { pairs, is_absent: declared < 0 })
    }

    fn write(&self, to: &mut Vec<u8>) {
        let start = to.len();
        0u32.write(to);
        let count = self.pairs.len() as i32;
        (if self.is_absent { -1 } else { count }).write(to);
        count.write(to);
        let first = to.len();
        for (key, value) in &self.pairs {
            let length = key.len() + 1;
            (length as u32).write(to);
            to.extend_from_slice(key);
            to.resize(to.len() + 1 + length.next_multiple_of(4) - length, 0);
            value.write(to);
        }
        let size = (to.len() - first) as u32;
        to[start..start + 4].copy_from_slice(&size.to_be_bytes());
    }
}
