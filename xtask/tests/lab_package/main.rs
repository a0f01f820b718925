//! The Debian package of the binary under test, in lab servers that systemd runs.

mod cluster;
mod dlm_service;
mod originals;
mod pacemaker;
mod site;
mod standalone;
