//! Directory entries in READDIR and READDIRP replies.

use crate::Malformed;
use crate::dict::Dict;
use crate::iatt::Iatt;
use crate::xdr::{Bytes, Reader, Xdr, read_list, structures, write_list};

structures! {
    /// A READDIR entry (`gfx_dirlist`). `offset` is the cookie for resuming after this entry; `kind` is
    /// `d_type`.
    Entry<'a> { ino: u64, offset: u64, length: u32, kind: u32, name: Bytes<'a>, }
    /// A READDIRP entry (`gfx_dirplist`), which adds the inode's attributes and the xattrs requested in
    /// xdata.
    EntryPlus<'a> {
        ino: u64, offset: u64, length: u32, kind: u32, name: Bytes<'a>, attributes: Iatt, values: Dict<'a>,
    }
}

/// A list encoded as an XDR linked list, as in the body of a READDIR or READDIRP reply.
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
