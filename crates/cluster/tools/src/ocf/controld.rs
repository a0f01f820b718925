//! The `controld` agent: starts and stops this node's lock manager. It also stands in for the former
//! `gfs_controld`.

use std::fs;
use std::path::PathBuf;

use cluster_api::dlm::admin::{Reply, Request};

use super::{Agent, AgentError, parameter};
use crate::dlm::call;

pub const AGENT: Agent = Agent {
    name: "controld",
    description: "The cluster's lock manager",
    parameters: &[
        ("daemon", false, "dlm_controld, or gfs_controld: both are the cluster's own daemon"),
        ("args", false, "Ignored"),
        ("allow_stonith_disabled", false, "Ignored: crm itself requires fencing for shared data"),
        ("allow_fencing_disabled", false, "Ignored, like allow_stonith_disabled"),
    ],
    start,
    stop,
    monitor,
};

/// The path of the file whose existence records `gfs_controld` as started, or `None` if this cluster resource
/// stands for `dlm_controld`.
fn gfs_controld_marker() -> Option<PathBuf> {
    let daemon = parameter("daemon").filter(|daemon| daemon.contains("gfs"));
    daemon.map(|_| cluster_conf::dlm_admin_socket().with_file_name("gfs_controld"))
}

fn is_dlm_running() -> Result<bool, AgentError> {
    Ok(matches!(call(&Request::Status)?, Reply::Status(Some(_))))
}

fn monitor() -> Result<bool, AgentError> {
    Ok(is_dlm_running()? && gfs_controld_marker().is_none_or(|mark| mark.exists()))
}

fn start() -> Result<(), AgentError> {
    let Some(mark) = gfs_controld_marker() else { return Ok(call(&Request::Start).map(drop)?) };
    if !is_dlm_running()? {
        return Err(AgentError::NoLockManager);
    }
    fs::write(&mark, "").map_err(|why| AgentError::system(mark.display(), why))
}

fn stop() -> Result<(), AgentError> {
    let Some(mark) = gfs_controld_marker() else { return Ok(call(&Request::Stop).map(drop)?) };
    fs::remove_file(&mark).map_err(|why| AgentError::system(mark.display(), why))
}
