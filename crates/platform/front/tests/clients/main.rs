//! Tests the frontends with real clients: file systems and standard NBD tools, including across worker
//! crashes.

mod held;
mod loop_on_fuse;
mod machine;
mod nbd;
mod nbd_disk;
mod store;
