//! The lock manager of this node, as the tools ask it.

use cluster_engine::dlm::status::{Reply, Request};

/// Asks it.
///
/// # Errors
/// What it refuses, and why.
pub fn ask(request: &Request) -> Result<Reply, String> {
    let mut daemon = crate::connect(&cluster_conf::locks_socket())?;
    match daemon.call(request) {
        Ok(Reply::Refused(why)) => Err(why),
        Ok(reply) => Ok(reply),
        Err(why) => Err(why.to_string()),
    }
}
