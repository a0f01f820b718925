//! The parser for drbd.conf, in the syntax of DRBD 8.3 and 8.4, and of DRBD 9 for two nodes.
//!
//! [`load`] reads a configuration with all its includes and returns its [`model`], in which every item keeps
//! its source position. [`effective`] resolves inheritance and converts settings to the daemon's options, and
//! [`dump`] prints a configuration as `drbdadm dump` does. Every option is defined once, in the table in
//! [`options`].

#![forbid(unsafe_code)]

pub mod cluster_nodes;
pub mod consistency;
pub mod dump;
pub mod dump_xml;
pub mod effective;
pub mod handlers;
pub mod indented;
mod lenient;
pub mod model;
pub mod option_help;
pub mod options;
mod parse;
mod parse_host;
mod parse_options;
pub mod statements;
mod unique;
pub mod v9;
pub mod value;

pub use lenient::{LenientConfig, Unsupported, load_leniently};
pub use parse::{Invalid, load, load_also, load_default, load_from};
