//! Tests that boot lab servers. They need root.

mod cluster;
mod cluster_agents;
mod cluster_fencing;
mod cluster_names;
mod cluster_resources;
mod daemon;
mod device;
mod front_ends;
mod gfs2;
mod handlers;
mod host_tools;
mod hung_disk;
mod large_sectors;
mod last_copy;
mod old_kernel;
mod power_cuts;
mod refusals;
mod security;
mod status;
mod tls;
mod tutorial;
mod two_primaries;
mod volumes;
