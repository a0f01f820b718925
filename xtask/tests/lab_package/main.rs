//! The ways to install the binary under test, in lab servers that systemd runs.

mod ansible;
mod ansible_exports;
mod cluster;
mod dlm_service;
mod elsewhere;
mod originals;
mod pacemaker;
mod playbook;
mod quick_starts;
mod rpm;
mod site;
mod standalone;
