//! `lockstep web`: a read-only console for the whole cluster (docs/web.md).
//!
//! `collect` keeps the latest snapshot of this node and of every other one. `board` merges them into a `picture`
//! and records the `history` of their `rates`. `site` serves that to the browsers that `access` admits.
//!
//! *Invariants:* no request changes a daemon or a file. What a silent node last reported shapes the drawing, but
//! is never shown as current.

#![forbid(unsafe_code)]

mod access;
mod api;
mod assets;
mod board;
mod collect;
mod command;
mod error;
mod gzip;
mod history;
mod picture;
mod rates;
mod site;

pub use command::{command_line, web};
