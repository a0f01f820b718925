//! The FUSE session: the kernel's ABI, and nothing more.
//!
//! [`Mount`] attaches a file system and gives its [`Device`]. A [`Server`] answers INIT and gives every request to a
//! handler, as a [`Call`]: the [`Request`] is a typed view on the kernel's bytes, the [`Answer`] a typed value. A call may
//! be answered later and by any thread.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use fuse::abi::{Attr, AttrOut, EntryOut, InitFlags, ROOT_ID};
//! use fuse::{Answer, Call, Directory, Entry, Errno, Mount, MountFlags, Operation, Server, Wishes};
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
//!         // The kernel does not ask again.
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
//!     let wishes = Wishes {
//!         flags: InitFlags::PARALLEL_DIROPS.or(InitFlags::NO_OPEN_SUPPORT).or(InitFlags::NO_OPENDIR_SUPPORT),
//!         max_write_bytes: 1 << 20,
//!         max_readahead_bytes: 1 << 20,
//!         max_background: 64,
//!         congestion_threshold: 48,
//!     };
//!     // Ends when the file system is unmounted.
//!     Server::start(mount.attach("/mnt".as_ref())?, &wishes)?.run(serve)
//! }
//! ```
//!
//! Who has a loop of their own uses a [`Session`], over the device or any other [`Transport`]: one [`Message`] after the
//! other, each answered by its [`Unique`]. Either goes on from kept descriptors after its process died, and gets what was
//! not answered once more.
//!
//! *Absent on purpose:* a tree of inodes, caches, and a file-system trait: a handler is one `match`.

pub mod abi;
mod answer;
mod call;
mod device;
mod directory;
mod mount;
mod notifier;
mod request;
mod ring;
mod server;
mod session;

pub use answer::Answer;
pub use call::Call;
pub use device::{Device, Transport, raise};
pub use directory::{Directory, Entry};
pub use mount::{FLAGS, Mount, abort, detach, remount, unmount};
pub use notifier::Notifier;
pub use request::{Extensions, Label, Malformed, Offer, Operation, Request, Unique};
pub use rustix::io::Errno;
pub use rustix::mount::MountFlags;
pub use server::Server;
pub use session::{Agreed, Message, Received, Session, WRITE_HEADROOM_BYTES, Wishes};
