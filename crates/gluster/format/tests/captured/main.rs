//! Tests of the formats against traffic and files from GlusterFS 10.3.

mod capture;
mod files;
mod wire;
