//! A thin layer over the kernel's FUSE protocol.
//!
//! [`Mount`] mounts a file system and returns its [`Device`]. A [`Server`] answers INIT and passes every request to a
//! handler as a [`Call`]: the [`Request`] is a typed view on the kernel's bytes, the [`Answer`] a typed value. A call may
//! be answered later and by any thread.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use fuse::abi::{Attr, AttrOut, EntryOut, InitFlags, ROOT_ID};
//! use fuse::{Answer, Call, Directory, Entry, Errno, InitOptions, Mount, MountFlags, Operation, Server};
//!
//! const VALID: Duration = Duration::from_secs(3600);
//!
//! fn attributes(node: u64) -> Attr {
//!     let (mode, size) = if node == ROOT_ID { (0o040_755, 0) } else { (0o100_444, 6) };
//!     Attr { ino: node, mode, size, nlink: 1, blksize: 4096, ..Attr::default() }
//! }
//!
//! /// A directory with the file `hello`.
//! fn serve(call: Call) {
//!     let request = call.request();
//!     let outcome = match request.operation {
//!         Operation::Lookup(name) if name == "hello" => {
//!             Ok(Answer::Entry(EntryOut::found(attributes(2), 0, VALID)))
//!         }
//!         Operation::Lookup(_) => Err(Errno::NOENT),
//!         Operation::Getattr(_) => Ok(Answer::Attr(AttrOut::new(attributes(request.node), VALID))),
//!         Operation::Readdir(read) => {
//!             let mut list = Directory::new(read.size);
//!             let entry = Entry { ino: 2, next_offset: 1, kind: 8, name: "hello".as_ref() };
//!             if read.offset == 0 && !list.push(&entry) {
//!                 return call.answer(Err(Errno::INVAL));
//!             }
//!             Ok(Answer::Bytes(list.into_bytes()))
//!         }
//!         Operation::Read(read) => {
//!             let rest = b"hello\n".get(read.offset as usize..).unwrap_or_default();
//!             Ok(Answer::Bytes(rest.iter().copied().take(read.size as usize).collect()))
//!         }
//!         // The kernel will not send this operation again.
//!         _ => Err(Errno::NOSYS),
//!     };
//!     call.answer(outcome);
//! }
//!
//! fn main() -> std::io::Result<()> {
//!     let mount = Mount {
//!         source: "hello",
//!         subtype: "hello",
//!         block_bytes: None,
//!         flags: MountFlags::NOSUID | MountFlags::NODEV | MountFlags::RDONLY,
//!         root_mode: 0o040_755,
//!         user: 0,
//!         group: 0,
//!         allow_other: true,
//!         default_permissions: true,
//!         max_read_bytes: None,
//!     };
//!     let options = InitOptions {
//!         flags: InitFlags::PARALLEL_DIROPS.or(InitFlags::NO_OPEN_SUPPORT).or(InitFlags::NO_OPENDIR_SUPPORT),
//!         max_write_bytes: 1 << 20,
//!         max_readahead_bytes: 1 << 20,
//!         max_background: 64,
//!         congestion_threshold: 48,
//!     };
//!     // Returns when the file system is unmounted.
//!     Server::start(mount.attach("/mnt".as_ref())?, &options)?.run(serve)
//! }
//! ```
//!
//! A caller with its own event loop uses a [`Session`] over the device or another [`Transport`]. It receives one
//! [`Message`] at a time and replies by [`Unique`]. After a crash, both a server and a session can be resumed from
//! inherited descriptors, and then receive the unanswered requests again: from the kernel, or before Linux 6.9 from
//! shared memory.
//!
//! There is deliberately no inode table, cache or file system trait: a handler is a single `match`.

pub mod abi;
mod answer;
mod call;
mod device;
mod directory;
mod mount;
mod nfsd;
mod notifier;
mod pruning;
mod request;
mod server;
mod session;
mod store;

pub use answer::Answer;
pub use call::Call;
pub use device::{Device, Transport, raise_descriptor};
pub use directory::{Directory, Entry};
pub use mount::{FLAGS, Mount, abort, detach, remount, unmount};
pub use notifier::Notifier;
pub use pruning::Pruning;
pub use request::{Extensions, Label, Malformed, Offer, Operation, Request, Unique};
pub use rustix::io::Errno;
pub use rustix::mount::MountFlags;
pub use server::Server;
pub use session::{
    InitOptions, Message, Negotiated, Receipt, Received, Session, WRITE_HEADROOM_BYTES, WriteReplies,
};
