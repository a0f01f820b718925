//! The `gluster peer` and `gluster pool` commands.

use gluster_engine::admin::{Answer, PeerStatus, Request};

use crate::conversation::{Failure, Gluster, misused, out_of_turn};
use crate::{patterns, text, xml};

/// Runs a `peer` subcommand and returns its output.
///
/// # Errors
/// If the arguments are invalid or the command fails.
pub fn command(gluster: &Gluster, words: &[&str]) -> Result<String, Failure> {
    match words {
        ["peer", "help"] => Ok(patterns::help("peer", patterns::PEER)),
        ["peer", "probe", host] if !is_address(host) => {
            println!("{host} is an invalid address");
            Err(misused())
        }
        ["peer", "probe", host] => {
            let done = if gluster.is_era_2013 { "Probe successful\n" } else { "peer probe: success\n" };
            tell(gluster, &Request::Probe { host: (*host).to_owned() }, "peer probe", done)
        }
        ["peer", "detach", host, rest @ ..] => {
            let force = match rest {
                [] => false,
                ["force"] => true,
                _ => return Err(misused()),
            };
            gluster.confirm(
                "All clients mounted through the peer which is getting detached need to be remounted using one of the other active \
                 peers in the trusted storage pool to ensure client gets notification on any changes done on the gluster \
                 configuration and if the same has been done do you want to proceed?",
            )?;
            let done = if gluster.is_era_2013 { "Detach successful\n" } else { "peer detach: success\n" };
            tell(gluster, &Request::Detach { host: (*host).to_owned(), force }, "peer detach", done)
        }
        ["peer", "status"] => {
            let mut peers = peers(gluster)?;
            peers.pop();
            Ok(if gluster.options.is_xml { xml::peers(&peers, false) } else { text::peers(&peers) })
        }
        _ => Err(misused()),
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
pub fn own_id(gluster: &Gluster) -> Result<String, Failure> {
    let own = peers(gluster)?.pop().ok_or_else(out_of_turn)?.id;
    Ok(if gluster.options.is_xml {
        xml::done(vec![xml::group("uuidGenerate", [xml::text("uuid", own)])])
    } else {
        format!("UUID: {own}\n")
    })
}

/// `pool list`: prints all servers, including this one.
///
/// # Errors
/// If `glusterd` does not respond.
pub fn pool_list(gluster: &Gluster) -> Result<String, Failure> {
    let peers = peers(gluster)?;
    Ok(if gluster.options.is_xml { xml::peers(&peers, true) } else { text::pool(&peers) })
}

/// Fetches the status of all servers. This server comes last.
fn peers(gluster: &Gluster) -> Result<Vec<PeerStatus>, Failure> {
    match gluster.ask(&Request::Peers)? {
        Answer::Peers(peers) => Ok(peers),
        _ => Err(out_of_turn()),
    }
}

fn tell(gluster: &Gluster, request: &Request, command: &str, done: &str) -> Result<String, Failure> {
    let outcome = gluster.order(request)?;
    if gluster.options.is_xml {
        return match outcome {
            Ok(remark) => {
                Ok(xml::done(vec![xml::text("output", remark.unwrap_or_else(|| "success".into()))]))
            }
            Err(refusal) => Ok(xml::said(false, &refusal.0)),
        };
    }
    match outcome {
        Ok(None) => Ok(done.to_owned()),
        Ok(Some(remark)) => Ok(format!("{command}: {remark}\n")),
        Err(refusal) => Err(Failure::Refused(format!("{command}: failed: {refusal}"))),
    }
}
