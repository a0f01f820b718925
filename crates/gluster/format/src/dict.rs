//! Dictionaries: named values beside the fixed fields of nearly every message.
//!
//! They have two forms. File operations of version 400 carry `gfx_dict`, in which a value has a type. Everything older carries
//! an opaque string made by `dict_serialize`, in which every value is bytes, and a number is its decimal digits.

use std::borrow::Cow;

use crate::iatt::{Iatt, Times};
use crate::xdr::{Bytes, Reader, Xdr};
use crate::{Gfid, Malformed};

/// Pairs of one dictionary at most: upstream's clients ask for some thirty at a time.
const PAIRS_MAX: usize = 1 << 16;

/// `gfx_value`; the numbers are `gf_dict_data_type_t`.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// Bytes of a kind that nobody declared; text ends with a zero.
    Untyped(Bytes<'a>),
    /// A signed number.
    Int(i64),
    /// An unsigned number.
    Uint(u64),
    /// A floating-point number.
    Double(f64),
    /// Text, with its terminating zero.
    Text(Bytes<'a>),
    /// Bytes.
    Binary(Bytes<'a>),
    /// The identifier of an inode.
    Gfid(Gfid),
    /// Attributes.
    Iatt(Box<Iatt>),
    /// Times that a client has set.
    Times(Box<Times>),
}

impl<'a> Value<'a> {
    /// Text, which gets its terminating zero.
    pub fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(Cow::Owned([text.as_ref(), b"\0"].concat()))
    }

    /// Its bytes, if it is made of bytes.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Untyped(bytes) | Self::Text(bytes) | Self::Binary(bytes) => Some(bytes),
            Self::Gfid(gfid) => Some(gfid),
            _ => None,
        }
    }

    /// Its text, without the zeroes at its end.
    pub fn as_text(&self) -> Option<&[u8]> {
        match self {
            Self::Untyped(bytes) | Self::Text(bytes) | Self::Binary(bytes) => {
                let end = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
                Some(&bytes[..end])
            }
            _ => None,
        }
    }

    /// Its number, also from digits.
    pub fn as_number(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            Self::Uint(number) => i64::try_from(*number).ok(),
            _ => std::str::from_utf8(self.as_text()?).ok()?.trim().parse().ok(),
        }
    }

    /// Its number, which may have a fraction, also from digits.
    pub fn as_fraction(&self) -> Option<f64> {
        match self {
            Self::Double(number) => Some(*number),
            Self::Int(number) => Some(*number as f64),
            Self::Uint(number) => Some(*number as f64),
            _ => std::str::from_utf8(self.as_text()?).ok()?.trim().parse().ok(),
        }
    }

    /// `gf_dict_data_type_t`.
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

    /// What `dict_serialize` makes of it.
    fn serialized(&self) -> Cow<'_, [u8]> {
        let digits = |text: String| Cow::Owned((text + "\0").into_bytes());
        match self {
            Self::Untyped(bytes) | Self::Text(bytes) | Self::Binary(bytes) => Cow::Borrowed(bytes),
            Self::Gfid(gfid) => Cow::Borrowed(gfid),
            Self::Int(number) => digits(number.to_string()),
            Self::Uint(number) => digits(number.to_string()),
            Self::Double(number) => digits(format!("{number:.6}")),
            Self::Iatt(_) | Self::Times(_) => {
                // Upstream copies its own memory here, which no other machine could read. It never puts them into such a dict.
                debug_assert!(false, "attributes have no serialized form");
                Cow::Borrowed(&[])
            }
        }
    }
}

impl<'a> Xdr<'a> for Value<'a> {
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

/// A dictionary. Keys are without their terminating zero.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Dict<'a> {
    /// In the order of the wire; few enough that looking one up is a walk.
    pub pairs: Vec<(Bytes<'a>, Value<'a>)>,
    /// The sender had no dictionary at all, which is not the same as an empty one.
    pub is_absent: bool,
}

impl<'a> Dict<'a> {
    /// None at all.
    pub const ABSENT: Self = Self { pairs: Vec::new(), is_absent: true };

    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&Value<'a>> {
        let key = key.as_ref();
        self.pairs.iter().find(|(name, _)| **name == *key).map(|(_, value)| value)
    }

    /// The text of a key.
    pub fn text(&self, key: impl AsRef<[u8]>) -> Option<&[u8]> {
        self.get(key).and_then(Value::as_text)
    }

    /// The number of a key.
    pub fn number(&self, key: impl AsRef<[u8]>) -> Option<i64> {
        self.get(key).and_then(Value::as_number)
    }

    /// Whether the key is there, whatever its value.
    pub fn contains(&self, key: impl AsRef<[u8]>) -> bool {
        self.get(key).is_some()
    }

    /// Adds a pair. The key must be new.
    pub fn push(&mut self, key: impl Into<Bytes<'a>>, value: Value<'a>) {
        self.is_absent = false;
        self.pairs.push((key.into(), value));
    }

    /// Adds a pair, or gives the key another value.
    pub fn set(&mut self, key: impl Into<Bytes<'a>>, value: Value<'a>) {
        let key = key.into();
        self.pairs.retain(|(name, _)| *name != key);
        self.push(key, value);
    }

    /// Reads the form of `dict_serialize`: a count, then for each pair both lengths, the key with its zero, the value. No bytes
    /// are no dictionary.
    ///
    /// # Errors
    /// If the lengths do not add up.
    pub fn deserialize(bytes: &'a [u8]) -> Result<Self, Malformed> {
        if bytes.is_empty() {
            return Ok(Self::ABSENT);
        }
        let mut from = Reader::new(bytes);
        from.at("serialized dict", "pairs");
        // Two lengths and the zero of an empty key.
        let count = from.count(9)?;
        let mut pairs = Vec::with_capacity(count.min(PAIRS_MAX));
        for _ in 0..count {
            let key_bytes = u32::read(&mut from)? as usize;
            let value_bytes = u32::read(&mut from)? as usize;
            let key = from.take(key_bytes)?;
            if from.take(1)? != [0] {
                return Err(from.malformed("a key without an end", "a zero after the key"));
            }
            pairs.push((Cow::Borrowed(key), Value::Untyped(Cow::Borrowed(from.take(value_bytes)?))));
        }
        Ok(Self { pairs, is_absent: false })
    }

    /// Writes the form of `dict_serialize`; nothing, if it is absent.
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

/// `gfx_dict`: the bytes of the pairs, their number (-1: no dictionary), the pairs as an array.
impl<'a> Xdr<'a> for Dict<'a> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        // The size helps upstream find a payload behind the structure; what is read tells it as well.
        u32::read(from)?;
        let declared = i32::read(from)?;
        // The length of the key and the type of the value, and four bytes of the least value.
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
                Cow::Owned(_) => unreachable!("a reader lends"),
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
