//! Resource groups: their index, the search for free blocks, allocation, and discards.

mod allocate;
pub(crate) mod dinode_window;
pub(crate) mod discard;
pub(crate) mod index;
pub(crate) mod reservation;
mod rindex;
pub(crate) mod search;
mod trim;
