//! Resource groups: their index, the search for free blocks, allocation, and discards.

pub(crate) mod allocate;
pub(crate) mod dinode_window;
pub(crate) mod discard;
pub(crate) mod index;
pub(crate) mod reservation;
pub(crate) mod rindex;
pub(crate) mod search;
