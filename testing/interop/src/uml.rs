//! Nodes that have their own kernel: User Mode Linux or [QEMU](crate::qemu), on a bridge in a private network namespace.

mod guest;
mod machine;
mod node;
mod segment;

pub use guest::{GUEST_VARIABLE, INIT_SCRIPT, MAILBOX, guest_main};
pub(crate) use machine::tap;
pub use machine::{Emulator, Machine};
pub use node::Node;
pub use segment::Segment;
pub use uml_kernel::KERNEL;
