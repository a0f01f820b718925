//! `lockstep status`, `lockstep events` and `lockstep hooks`.

mod collect;

pub use collect::collect;
