//! What mounting needs (options, superblock and system files), and stopping a mount's changes.

pub(crate) mod error;
pub(crate) mod options;
pub(crate) mod quiesce;
pub(crate) mod superblock;
pub(crate) mod system_files;
