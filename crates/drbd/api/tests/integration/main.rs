//! The integration tests of `drbd-api`.

mod proc_drbd;
