//! Fixtures for the end-to-end tests in `tests/`, which run DRBD and GlusterFS on lab servers.
//!
//! [`pair`] boots two servers with a DRBD resource `r0`. [`load`] runs a writer in a server, and [`ledger`]
//! tracks which writes were acknowledged and must therefore be on the disks. [`power_cuts`] and [`kills`]
//! inject faults for any number of rounds: a few in tests, hundreds in `mirror-campaign`.

pub mod kills;
pub mod ledger;
pub mod load;
pub mod pair;
pub mod power_cuts;
pub mod random;
pub mod site;
pub mod stamp;
pub mod volume;
pub mod volume_faults;
pub mod without_io_uring;
