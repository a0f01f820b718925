//! Entries of a directory.

use crate::Malformed;
use crate::dict::Dict;
use crate::iatt::Iatt;
use crate::xdr::{Bytes, Reader, Xdr, read_list, structures, write_list};

structures! {
    /// `gfx_dirlist`, without its link to the next. `offset` is where to go on after it, `kind` as `d_type`.
    Entry<'a> { ino: u64, offset: u64, length: u32, kind: u32, name: Bytes<'a>, }
    /// `gfx_dirplist`: with attributes and what the request's xdata asked for.
    EntryPlus<'a> {
        ino: u64, offset: u64, length: u32, kind: u32, name: Bytes<'a>, attributes: Iatt, values: Dict<'a>,
    }
}

/// The body of READDIR and READDIRP.
#[derive(Clone, Debug, PartialEq)]
pub struct Listing<E>(pub Vec<E>);

impl<E> Default for Listing<E> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'a, E: Xdr<'a>> Xdr<'a> for Listing<E> {
    fn read(from: &mut Reader<'a>) -> Result<Self, Malformed> {
        read_list(from).map(Self)
    }
    fn write(&self, to: &mut Vec<u8>) {
        write_list(&self.0, to);
    }
}
