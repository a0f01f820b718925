//! The crate's integration tests, in one binary to save link time.

mod disk_lease;
mod dlm_controld;
mod dlm_kernel_rules;
mod dlm_lockspace;
mod dlm_manager;
mod dlm_midcomms;
mod dlm_plock;
mod dlm_resource;
mod eviction;
mod leaving;
mod perfect_cluster;
mod quorum_rules;
#[path = "../../../format/tests/captures/read.rs"]
mod read;
mod sole_view;
