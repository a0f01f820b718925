//! Tests that connect two engines to each other, without real disks or sockets.

mod attach;
mod bad_sectors;
mod congestion;
mod differences;
mod discards;
mod durable;
mod epochs;
use crate::fresh_disk;
mod handshake;
mod hostile;
mod last_copy;
mod left_behind;
mod less_durable;
mod losses;
mod pair;
mod protocols;
mod read_balancing;
mod replaced_disk;
mod restart_grace;
mod resync_commands;
mod resync_end;
mod roles;
mod sizes;
mod timeouts;
mod versions;
