//! The `gluster peer` and `gluster pool` commands.

use std::time::{Duration, Instant};

use gluster_api::{PeerStatus, Request, Response};

use crate::session::{Cli, Failure, unexpected_response, usage_error};
use crate::{syntax, text, xml};

/// How long `glusterd` may take to restart with a new UUID.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);

const RESTART_POLL: Duration = Duration::from_millis(50);

/// Runs a `peer` subcommand and returns its output.
///
/// # Errors
/// If the arguments are invalid or the command fails.
pub fn command(gluster: &Cli, words: &[&str]) -> Result<String, Failure> {
    match words {
        ["peer", "help"] => Ok(syntax::help("peer", syntax::PEER)),
        ["peer", "probe", host] if !is_address(host) => {
            println!("{host} is an invalid address");
            Err(usage_error())
        }
        ["peer", "probe", host] => {
            let done = if gluster.is_era_2013 { "Probe successful\n" } else { "peer probe: success\n" };
            execute_and_format(gluster, &Request::Probe { host: (*host).to_owned() }, "peer probe", done)
        }
        ["peer", "detach", host, rest @ ..] => {
            let force = match rest {
                [] => false,
                ["force"] => true,
                _ => return Err(usage_error()),
            };
            gluster.confirm(
                "All clients mounted through the peer which is getting detached need to be remounted using one of the other active \
                 peers in the trusted storage pool to ensure client gets notification on any changes done on the gluster \
                 configuration and if the same has been done do you want to proceed?",
            )?;
            let done = if gluster.is_era_2013 { "Detach successful\n" } else { "peer detach: success\n" };
            execute_and_format(
                gluster,
                &Request::Detach { host: (*host).to_owned(), force },
                "peer detach",
                done,
            )
        }
        ["peer", "status"] => {
            let mut peers = peers(gluster)?;
            peers.pop();
            Ok(if gluster.options.is_xml { xml::peers(&peers, false) } else { text::peers(&peers) })
        }
        _ => Err(usage_error()),
    }
}

/// Whether `host` has only characters that are valid in a host name or an address.
fn is_address(host: &str) -> bool {
    !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:%".contains(c))
}

/// `system:: uuid get`: prints this server's UUID.
///
/// # Errors
/// If `glusterd` does not respond.
pub fn own_id(gluster: &Cli) -> Result<String, Failure> {
    let own = peers(gluster)?.pop().ok_or_else(unexpected_response)?.id;
    Ok(if gluster.options.is_xml {
        xml::done(vec![xml::group("uuidGenerate", [xml::text("uuid", own)])])
    } else {
        format!("UUID: {own}\n")
    })
}

/// `system:: uuid reset`: returns once `glusterd` runs with a new UUID.
///
/// # Errors
/// If the server has volumes or peers, or `glusterd` does not return.
pub fn reset_own_id(gluster: &Cli) -> Result<String, Failure> {
    gluster.confirm("Resetting uuid changes the uuid of local glusterd. Do you want to continue?")?;
    let old = own_id(gluster)?;
    let mut refusal = gluster.execute(&Request::ResetIdentity)?.err().map(|refusal| refusal.0);
    let until = Instant::now() + RESTART_TIMEOUT;
    while refusal.is_none() && !own_id(gluster).is_ok_and(|new| new != old) {
        refusal =
            (Instant::now() > until).then(|| "glusterd has not returned with a new uuid: see its log".into());
        std::thread::sleep(RESTART_POLL);
    }
    match refusal {
        Some(reason) if gluster.options.is_xml => Ok(xml::message(false, &reason)),
        Some(reason) => Err(Failure::Refused(reason)),
        None if gluster.options.is_xml => Ok(xml::done(Vec::new())),
        None => Ok("resetting the peer uuid has been successful\n".into()),
    }
}

/// `pool list`: prints all servers, including this one.
///
/// # Errors
/// If `glusterd` does not respond.
pub fn pool_list(gluster: &Cli) -> Result<String, Failure> {
    let peers = peers(gluster)?;
    Ok(if gluster.options.is_xml { xml::peers(&peers, true) } else { text::pool(&peers) })
}

/// Asks `glusterd` for the status of every server in the trusted pool. The local server comes last.
fn peers(gluster: &Cli) -> Result<Vec<PeerStatus>, Failure> {
    match gluster.request(&Request::Peers)? {
        Response::Peers(peers) => Ok(peers),
        _ => Err(unexpected_response()),
    }
}

fn execute_and_format(
    gluster: &Cli,
    request: &Request,
    command: &str,
    done: &str,
) -> Result<String, Failure> {
    let outcome = gluster.execute(request)?;
    if gluster.options.is_xml {
        return match outcome {
            Ok(remark) => {
                Ok(xml::done(vec![xml::text("output", remark.unwrap_or_else(|| "success".into()))]))
            }
            Err(refusal) => Ok(xml::message(false, &refusal.0)),
        };
    }
    match outcome {
        Ok(None) => Ok(done.to_owned()),
        Ok(Some(remark)) => Ok(format!("{command}: {remark}\n")),
        Err(refusal) => Err(Failure::Refused(format!("{command}: failed: {refusal}"))),
    }
}
