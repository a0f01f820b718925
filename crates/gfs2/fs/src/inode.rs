//! Inodes and their contents, as steps of a `Transaction`: attributes, block maps, file data, directories and
//! extended attributes.

mod acl;
pub(crate) mod attributes;
pub(crate) mod bmap;
pub(crate) mod directory;
pub(crate) mod extent;
pub(crate) mod file;
pub(crate) mod io_lock;
pub(crate) mod namespace;
pub(crate) mod xattr;
