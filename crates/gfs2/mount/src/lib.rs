//! `mount.gfs2`: GFS2 through FUSE.
//!
//! The program that mount(8) calls reads the options (`options`) and starts the daemon. That is a holder, which keeps the
//! kernel's end open, and a worker (`worker`), which has the file system and answers the kernel (`handler`).

mod admin;
mod attributes;
mod caller;
mod handler;
mod locks;
mod memory;
mod nameless;
mod namespace;
mod options;
mod privileges;
mod remount;
mod report;
mod room;
mod start;
mod worker;

pub use options::command_line;
pub use start::mount;
