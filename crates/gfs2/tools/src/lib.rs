//! The GFS2 command-line tools: `lockstep gfs2`, and `mkfs.gfs2`, `fsck.gfs2`, `tunegfs2`, `gfs2_grow` and `gfs2_jadd`
//! with the options and exit statuses of gfs2-utils 3.5. All but `fsck.gfs2` have its output too.
//!
//! `mkfs.gfs2`, `fsck.gfs2`, `tunegfs2` and `lockstep gfs2 show` access the device directly. The other commands send
//! requests to the control socket of a mount's daemon.

#![forbid(unsafe_code)]

mod accounts;
mod command;
mod device_file;
mod error;
mod fsck;
mod getopt;
mod grow;
mod jadd;
mod lock_table;
pub mod make;
mod mkfs;
mod mounted;
mod other_nodes;
mod quota;
mod show;
mod stripe;
mod tune;

pub use command::{command_line as gfs2_command_line, gfs2};
pub use fsck::{command_line as fsck_gfs2_command_line, fsck_gfs2};
pub use grow::{command_line as gfs2_grow_command_line, gfs2_grow};
pub use jadd::{command_line as gfs2_jadd_command_line, gfs2_jadd};
pub use mkfs::{command_line as mkfs_gfs2_command_line, mkfs_gfs2};
pub use show::{Page, show};
pub use tune::{command_line as tunegfs2_command_line, tunegfs2};

/// Formats an I/O error like strerror(3), without Rust's "(os error N)" suffix.
fn strerror(error: &std::io::Error) -> String {
    let text = error.to_string();
    text.split_once(" (os error").map_or(text.clone(), |(words, _)| words.to_owned())
}

/// The output of `-V` for the named program.
fn version(program: &str) -> String {
    const OURS: &str = env!("CARGO_PKG_VERSION");
    format!("{program} 3.5.0\nLockstep {OURS}, with the options of gfs2-utils 3.5\n")
}

/// Parses a UUID, accepting only the hyphenated form, as libuuid does.
fn parse_uuid(text: &str) -> Option<uuid::Uuid> {
    text.parse().ok().filter(|_| text.len() == uuid::fmt::Hyphenated::LENGTH)
}
