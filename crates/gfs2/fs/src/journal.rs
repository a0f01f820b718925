//! The journal: its blocks on disk (`disk`), this node's running transaction (`log`), commits and checkpoints
//! (`writer`), and the recovery of failed nodes (`recovery`, `shared_recovery`).

pub(crate) mod disk;
pub(crate) mod log;
pub(crate) mod recovery;
pub(crate) mod shared_recovery;
pub(crate) mod writer;
