//! Fault injection into DRBD and GlusterFS on lab servers, under a checked load.
//!
//! [`power_cuts`], [`kills`] and [`volume_faults`] inject faults for any number of rounds: a few in tests, hundreds
//! in `mirror-campaign`. [`site`] does the same to a web server that a cluster keeps available.

pub mod kills;
pub mod power_cuts;
pub mod random;
pub mod site;
pub mod volume;
pub mod volume_faults;
