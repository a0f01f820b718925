//! The handlers of the file operations, one type for each family. A handler runs after its request has been admitted.

mod arbiter;
mod close;
mod create;
mod create_echo;
mod data;
mod directory;
mod entry;
mod locking;
mod lookup;
mod setattr;
mod write_locks;
mod xattr_fill;
mod xattrop;
mod xattrs;

pub use arbiter::Arbiter;
pub use close::CloseOps;
pub use create::CreateOps;
pub use data::DataOps;
pub use directory::{DirectoryOps, ENTRY_BYTES, EOF_ERRNO};
pub use entry::EntryOps;
pub use locking::LockOps;
pub use lookup::LookupOps;
pub use setattr::SetAttrOps;
pub use xattr_fill::XdataFiller;
pub use xattrop::CounterOps;
pub use xattrs::XattrOps;
