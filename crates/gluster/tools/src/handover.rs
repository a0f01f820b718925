//! `gluster adopt` and `gluster hand-back`: commands of our own, by which a pool or a brick changes hands.

use gluster_engine::Refusal;
use gluster_engine::admin::{Maker, Request};

use crate::conversation::{Failure, Gluster, misused};
use crate::{bricks, xml};

/// Both, with what stands behind them.
///
/// # Errors
/// If nothing changes hands.
pub fn command(gluster: &Gluster, words: &[&str]) -> Result<String, Failure> {
    let (verb, maker) = match words[0] {
        "adopt" => ("adopt", Maker::Lockstep),
        _ => ("hand-back", Maker::GlusterFs),
    };
    let (rest, force) = match &words[1..] {
        [rest @ .., "force"] => (rest, true),
        rest => (rest, false),
    };
    let (request, done) = match (rest, maker) {
        ([], Maker::Lockstep) => (Request::Adopt { force }, "the pool's volumes are managed by Lockstep now"),
        ([], Maker::GlusterFs) if !force => {
            (Request::HandBack, "stop this glusterd on each server and start GlusterFS's in its place")
        }
        ([brick], _) => {
            let brick = bricks::one(brick)?;
            (Request::Exchange { brick, maker, force }, "the brick is served by the other program now")
        }
        _ => return Err(misused()),
    };
    let outcome = match obstacle(&request) {
        Some(refusal) => Err(refusal),
        None => gluster.order(&request)?,
    };
    match (outcome, gluster.options.is_xml) {
        (Ok(remark), true) => {
            Ok(xml::done(vec![xml::text("output", remark.unwrap_or_else(|| "success".into()))]))
        }
        (Err(refusal), true) => Ok(xml::said(false, &refusal.0)),
        (Ok(remark), false) => Ok(format!("{verb}: success: {}\n", remark.as_deref().unwrap_or(done))),
        (Err(refusal), false) => Err(Failure::Refused(format!("{verb}: failed: {refusal}"))),
    }
}

/// The verdict of `lockstep lint --takeover`. An administrator other than root cannot read the store files, which
/// glusterd checks in any case.
fn obstacle(request: &Request) -> Option<Refusal> {
    let Request::Adopt { .. } = request else { return None };
    let refusal = lint::takeover::require(lint::Product::Gluster).err()?.without_unreadable()?;
    Some(Refusal(refusal.to_string()))
}
