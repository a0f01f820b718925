//! Tests of the formats against captures of two kernels and of drbd-utils.

mod activity_log;
mod auth;
mod bitmap;
mod capture;
mod drbdmeta;
mod meta;
mod wire;
