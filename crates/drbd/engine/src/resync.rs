//! Resynchronization: its preparation, its rate, and the copying of blocks.

mod bitmap_exchange;
pub mod catch_up;
mod commands;
pub mod controller;
mod csums;
pub mod ending;
pub mod load;
pub mod progress;
mod retries;
pub mod run;
pub mod savings;
pub mod session;
pub mod setup;
mod start;
