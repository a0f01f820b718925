//! The faults and administrative actions of the DRBD simulation, by subject. To add one, write a method of
//! `World` and list it in [`crate::drbd::scenario::STEPS`].

pub mod bad_sector;
pub mod commands;
pub mod disks;
pub mod network;
pub mod power;
pub mod restarts;
pub mod split_brain;
pub mod two_primaries;
pub mod verify;
