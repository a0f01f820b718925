//! Requests to this server's `glusterd`.

use std::path::Path;

use anyhow::bail;
use gluster_api::{Request, Response, Volume, control_socket};
use gluster_format::management::GLUSTERD_SOCKET;

use crate::system;

/// Sends one request. A refusal is an error.
pub fn call(request: &Request) -> anyhow::Result<Response> {
    match system::call(&control_socket(Path::new(GLUSTERD_SOCKET)), request)? {
        Response::Refused(refusal) => bail!("{refusal}"),
        answer => Ok(answer),
    }
}

pub fn volumes() -> anyhow::Result<Vec<Volume>> {
    match call(&Request::Volumes)? {
        Response::Volumes(volumes) => Ok(volumes),
        _ => bail!("glusterd does not list volumes"),
    }
}
