//! Tests of the formats against captures of two kernels and of drbd-utils.

mod activity_log;
mod auth;
mod bitmap;
mod capture;
mod meta;
mod wire;
