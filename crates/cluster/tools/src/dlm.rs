//! The tools' client for the local lock manager's administration socket.

use cluster_api::dlm::admin::{Reply, Request};

use crate::daemon::{RequestError, connect};

/// Sends a request to the local lock manager and returns its reply.
///
/// # Errors
/// If the daemon is unreachable or refuses the request.
pub fn call(request: &Request) -> Result<Reply, RequestError> {
    let mut daemon = connect(&cluster_conf::dlm_admin_socket())?;
    match daemon.call(request)? {
        Reply::Refused(why) => Err(RequestError::Refused(why)),
        reply => Ok(reply),
    }
}
