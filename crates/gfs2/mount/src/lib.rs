//! `mount.gfs2`: serves a GFS2 file system through FUSE.
//!
//! mount(8) calls the helper, which parses the options and starts a daemon of two processes. The supervisor
//! keeps the FUSE connection open and restarts the worker. The worker owns the `gfs2_fs::FileSystem` and
//! answers the kernel's requests.
//!
//! A `lock_nolock` mount survives a crash or upgrade of its worker. A `lock_dlm` or io_uring mount ends with
//! its worker.

mod admin;
mod attributes;
mod caller;
mod dlm;
mod handler;
mod kernel_cache;
mod low_space;
mod namespace;
mod options;
mod privileges;
mod remount;
mod report;
mod start;
mod worker;

pub use options::command_line;
pub use start::mount;
