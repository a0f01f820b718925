//! The tools' client for the local lock manager's administration socket.

use cluster_api::dlm::admin::{Reply, Request};

/// Sends a request to the local lock manager and returns its reply.
///
/// # Errors
/// If the daemon is unreachable or refuses the request.
pub fn call(request: &Request) -> Result<Reply, String> {
    let mut daemon = crate::connect(&cluster_conf::dlm_admin_socket())?;
    match daemon.call(request) {
        Ok(Reply::Refused(why)) => Err(why),
        Ok(reply) => Ok(reply),
        Err(why) => Err(why.to_string()),
    }
}
