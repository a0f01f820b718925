//! `mount.gfs2`: serves a GFS2 file system through FUSE.
//!
//! mount(8) calls the helper, which parses the options and starts a daemon of two processes. The supervisor
//! keeps the FUSE connection open and restarts the worker. The worker owns the `gfs2_fs::FileSystem` and
//! answers the kernel's requests.
//!
//! A mount survives a crash or upgrade of its worker.

mod admin;
mod append_order;
mod attributes;
mod busy_device;
mod cached_reads;
mod caller;
mod dentry_names;
mod direct_writes;
mod dlm;
mod failed_writes;
mod handler;
mod handover_table;
mod kernel_cache;
mod mappings;
mod namespace;
mod options;
mod privileges;
mod remount;
mod report;
mod second_mount;
mod selinux;
mod start;
mod sync_window;
mod uncached_files;
mod worker;
mod write_errors;

pub use options::command_line;
pub use start::mount;
