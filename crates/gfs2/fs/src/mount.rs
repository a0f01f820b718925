//! The life cycle of a mount: opening the file system, freezing it or making it read-only, and closing it.

pub(crate) mod error;
mod open;
pub(crate) mod options;
pub(crate) mod quiesce;
pub(crate) mod resume;
mod shared;
pub(crate) mod superblock;
pub(crate) mod system_files;
pub(crate) mod withdraw;
