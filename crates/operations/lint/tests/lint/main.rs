//! `lockstep lint` on the roots in ../roots, and on copies of them with one change.

mod command;
mod fencing;
mod inputs;
mod mistakes;
mod mount_options;
mod node_names;
mod predictions;
mod right;
mod scratch;
mod takeover;
mod tutorial;
mod volumes;
