//! XDR (RFC 4506) as GlusterFS uses it: big-endian, everything padded to four bytes.

use std::borrow::Cow;

use crate::Malformed;

/// A cursor that decodes XDR from a byte slice without copying.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The structure and field being decoded, for error messages.
    place: (&'static str, &'static str),
}

impl<'a> Reader<'a> {
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes, place: ("record", "header") }
    }

    /// The unread bytes. After the structure of a WRITE request or READ reply, they are the payload.
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Records which field is decoded next, for error messages.
    pub(crate) const fn at(&mut self, structure: &'static str, field: &'static str) {
        self.place = (structure, field);
    }

    /// Builds an error for the field being decoded.
    #[cold]
    pub(crate) fn malformed(&self, found: impl ToString, expected: &'static str) -> Malformed {
        Malformed { place: self.place.0, field: self.place.1, found: found.to_string(), expected }
    }

    #[cold]
    fn truncated(&self, bytes: usize) -> Malformed {
        let found = format!("{bytes} bytes long, of which only {} are present", self.rest.len());
        self.malformed(found, "a record long enough to hold it")
    }

    /// Consumes exactly `bytes` bytes. Does not skip padding.
    #[inline]
    pub(crate) fn take(&mut self, bytes: usize) -> Result<&'a [u8], Malformed> {
        let Some((taken, rest)) = self.rest.split_at_checked(bytes) else {
            return Err(self.truncated(bytes));
        };
        self.rest = rest;
        Ok(taken)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    /// Reads the length of an array whose elements take at least `least_bytes` each. Rejects a length that
    /// the remaining input cannot hold, so that the caller can allocate safely.
    pub(crate) fn count(&mut self, least_bytes: usize) -> Result<usize, Malformed> {
        let count = u32::read(self)? as usize;
        if count > self.rest.len() / least_bytes {
            return Err(self.malformed(format!("{count} elements"), "no more than the record can hold"));
        }
        Ok(count)
    }
}

/// A type with an XDR encoding.
pub trait Xdr<'a>: Sized {
    /// Decodes a value and advances the reader past it.
    ///
    /// # Errors
    /// If the input is truncated or invalid.
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed>;

    /// Appends the value's encoding to `to`.
    fn write(&self, to: &mut Vec<u8>);
}

macro_rules! numbers {
    ($($ty:ty),*) => {
        $(impl<'a> Xdr<'a> for $ty {
            #[inline]
            fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
                Ok(Self::from_be_bytes(from.array()?))
            }
            #[inline]
            fn write(&self, to: &mut Vec<u8>) {
                to.extend_from_slice(&self.to_be_bytes());
            }
        })*
    };
}

numbers!(i32, u32, i64, u64, f64);

/// The encoding of `opaque[16]`, used for gfids and lease IDs.
impl<'a, const N: usize> Xdr<'a> for [u8; N] {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        from.array()
    }
    fn write(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(self);
    }
}

/// XDR's `opaque<>` and `string<>`: a length, the bytes, then padding.
pub type Bytes<'a> = Cow<'a, [u8]>;

impl<'a> Xdr<'a> for Bytes<'a> {
    #[inline]
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let length = u32::read(from)? as usize;
        let bytes = from.take(length)?;
        from.take(length.next_multiple_of(4) - length)?;
        Ok(Cow::Borrowed(bytes))
    }
    fn write(&self, to: &mut Vec<u8>) {
        (self.len() as u32).write(to);
        to.extend_from_slice(self);
        to.resize(to.len() + self.len().next_multiple_of(4) - self.len(), 0);
    }
}

/// The encoding of the variable-length array `unsigned int<>`.
impl<'a> Xdr<'a> for Vec<u32> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        let count = from.count(4)?;
        (0..count).map(|_| u32::read(from)).collect()
    }
    fn write(&self, to: &mut Vec<u8>) {
        (self.len() as u32).write(to);
        self.iter().for_each(|number| number.write(to));
    }
}

/// A boolean is a 32-bit 0 or 1.
impl<'a> Xdr<'a> for bool {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        match u32::read(from)? {
            number @ (0 | 1) => Ok(number == 1),
            other => Err(from.malformed(other, "0 or 1")),
        }
    }
    fn write(&self, to: &mut Vec<u8>) {
        u32::from(*self).write(to);
    }
}

/// Optional data, `type *name`.
impl<'a, T: Xdr<'a>> Xdr<'a> for Option<T> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        bool::read(from)?.then(|| T::read(from)).transpose()
    }
    fn write(&self, to: &mut Vec<u8>) {
        self.is_some().write(to);
        self.iter().for_each(|value| value.write(to));
    }
}

/// XDR's `void`: the body of a reply that has only a status.
impl<'a> Xdr<'a> for () {
    fn read(_from: &mut Reader<'a>) -> Result<Self, Malformed> {
        Ok(())
    }
    fn write(&self, _to: &mut Vec<u8>) {}
}

/// Decodes an XDR linked list (`struct x { …; struct x *next; }`): a 1 precedes each element, and a 0 ends
/// the list.
pub(crate) fn read_list<'a, T: Xdr<'a>>(from: &mut Reader<'a>) -> Result<Vec<T>, Malformed> {
    let mut elements = Vec::new();
    loop {
        match u32::read(from)? {
            0 => return Ok(elements),
            1 => elements.push(T::read(from)?),
            other => return Err(from.malformed(other, "1 before an element, 0 at the end of the list")),
        }
    }
}

/// Encodes `elements` as an XDR linked list.
pub(crate) fn write_list<'a, T: Xdr<'a>>(elements: &[T], to: &mut Vec<u8>) {
    for element in elements {
        1u32.write(to);
        element.write(to);
    }
    0u32.write(to);
}

/// Defines structs whose XDR encoding is their fields in declaration order, which must match upstream's.
macro_rules! structures {
    ($($(#[$doc:meta])* $name:ident $(<$life:lifetime>)? { $($(#[$field_doc:meta])* $field:ident: $ty:ty,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Debug, Default, PartialEq)]
            pub struct $name $(<$life>)? { $($(#[$field_doc])* pub $field: $ty,)* }

            impl<'a> $crate::xdr::Xdr<'a> for $name $(<$life>)? {
                fn read(from: &mut $crate::xdr::Reader<'a>) -> Result<Self, $crate::Malformed> {
                    Ok(Self {
                        $($field: {
                            from.at(stringify!($name), stringify!($field));
                            $crate::xdr::Xdr::read(from)?
                        },)*
                    })
                }
                fn write(&self, to: &mut Vec<u8>) {
                    $($crate::xdr::Xdr::write(&self.$field, to);)*
                }
            }
        )*
    };
}

pub(crate) use structures;
