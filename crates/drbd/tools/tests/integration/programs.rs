//! Tests of the drbdadm and drbdsetup executables.

mod drbdadm;
mod drbdsetup;
mod fixture;
