//! The options of the mount helpers: one [`Table`] for [`glusterfs`] and one for [`gfs2`].
//!
//! A table gives every option a class, and turns `-o a,b=c` into typed settings. The helper applies those, its help and
//! manual page list the rows ([`command`]), and lint reports what the helper would refuse.
//!
//! *Invariant:* an option is applied, has a stated reason to need no effect, or is a [`Mistake`].

#![forbid(unsafe_code)]

mod command_line;
mod generic;
pub mod gfs2;
pub mod glusterfs;
mod table;

pub use command_line::{Invocation, command};
pub use table::{Effect, Mistake, Table};
