//! Tests the frontends with real clients: file systems and standard NBD tools, including across worker
//! crashes.

mod loop_on_fuse;
mod machine;
mod nbd;
mod nbd_disk;
mod store;
mod supervised;
