//! Tests of the `lockstep` binary with headless Chromium. Screenshots go to target/tmp/web.

mod access;
mod browser;
mod cluster;
mod crowd;
mod fleet;
mod scale;
mod site;
