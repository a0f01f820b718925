//! Formats against what GlusterFS 10.3 sent and wrote.

mod capture;
mod files;
mod wire;
