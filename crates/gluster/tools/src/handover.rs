//! `gluster adopt` and `gluster hand-back`: Lockstep's own commands for moving a pool or a brick between the
//! two implementations.

use gluster_api::{Implementation, Refusal, Request};

use crate::session::{Cli, Failure, usage_error};
use crate::{bricks, xml};

/// Runs `adopt` or `hand-back`. `words` starts with the command's name.
///
/// # Errors
/// If the arguments are invalid, or the adoption check or `glusterd` refuses.
pub fn command(gluster: &Cli, words: &[&str]) -> Result<String, Failure> {
    let (verb, implementation) = match words[0] {
        "adopt" => ("adopt", Implementation::Lockstep),
        _ => ("hand-back", Implementation::GlusterFs),
    };
    let (rest, force) = match &words[1..] {
        [rest @ .., "force"] => (rest, true),
        rest => (rest, false),
    };
    let (request, done) = match (rest, implementation) {
        ([], Implementation::Lockstep) => {
            (Request::Adopt { force }, "the pool's volumes are managed by Lockstep now")
        }
        ([], Implementation::GlusterFs) if !force => {
            (Request::HandBack, "stop this glusterd on each server and start GlusterFS's in its place")
        }
        ([brick], _) => {
            let brick = bricks::require_brick(brick)?;
            let done = match implementation {
                Implementation::Lockstep => "Lockstep serves the brick now",
                Implementation::GlusterFs => "GlusterFS serves the brick now",
            };
            (Request::SwitchBrick { brick, implementation, force }, done)
        }
        _ => return Err(usage_error()),
    };
    let obstacles = matches!(request, Request::Adopt { .. }).then(gluster.adoption_check).flatten();
    let outcome = match obstacles {
        Some(obstacles) => Err(Refusal(obstacles)),
        None => gluster.execute(&request)?,
    };
    match (outcome, gluster.options.is_xml) {
        (Ok(remark), true) => {
            Ok(xml::done(vec![xml::text("output", remark.unwrap_or_else(|| "success".into()))]))
        }
        (Err(refusal), true) => Ok(xml::message(false, &refusal.0)),
        (Ok(remark), false) => Ok(format!("{verb}: success: {}\n", remark.as_deref().unwrap_or(done))),
        (Err(refusal), false) => Err(Failure::Refused(format!("{verb}: failed: {refusal}"))),
    }
}
