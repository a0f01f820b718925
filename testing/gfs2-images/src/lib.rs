//! Populated GFS2 images, seeded damage to them, and the files that survive. They test `fsck.gfs2`.

#![forbid(unsafe_code)]

mod damage;
mod disk;
mod inventory;
mod populate;

pub use damage::Targets;
pub use disk::{Disk, Write};
pub use inventory::{Inventory, Survivors};
pub use populate::{DISK_BYTES, GROUP_MIB, Image, Recipe, fill_with_empty_files};
