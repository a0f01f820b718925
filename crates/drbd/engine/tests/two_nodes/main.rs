//! Tests that connect two engines to each other, without real disks or sockets.

mod attach;
mod congestion;
mod epochs;
#[path = "../fresh_disk/mod.rs"]
mod fresh_disk;
mod handshake;
mod hostile;
mod less_durable;
mod losses;
mod pair;
mod patience;
mod read_balancing;
mod roles;
mod sizes;
mod sync_orders;
mod versions;
