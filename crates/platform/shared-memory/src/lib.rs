//! Records and buffers in a memfd. A worker leaves the descriptor with its supervisor, so that its successor finds
//! what it had written when it died.

mod slab;
mod table;

pub use slab::{Slab, SlabBuffer};
pub use table::{Slot, Table};
