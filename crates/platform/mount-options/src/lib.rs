//! The options of the mount helpers: the generic ones, and a [`Table`] for each file system. The table of
//! [`gfs2`] is in this crate. GlusterFS's needs its translators' options, and is in `gluster-mount-options`.
//!
//! A table gives every option a class, and turns `-o a,b=c` into typed settings. The helper applies those, its help and
//! manual page list the rows ([`command`]), and lint reports what the helper would refuse.
//!
//! *Invariant:* an option is applied, has a stated reason to need no effect, or is a [`Mistake`].

#![forbid(unsafe_code)]

mod command_line;
mod generic;
pub mod gfs2;
mod table;

pub use command_line::{Invocation, command};
pub use generic::read as read_generic;
pub use table::{Effect, Fault, Mistake, Reading, Row, Table, own};
