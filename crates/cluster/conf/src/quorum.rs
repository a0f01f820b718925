//! votequorum's options for clusters that lose half of their nodes or more.

use std::time::Duration;

use cluster_format::TieBreaker;
use conf::Diagnostic;

use crate::section::Section;
use crate::settings::{Node, degraded};
use crate::table::Finding;

/// The default `last_man_standing_window`.
const STANDING_WINDOW_MS: u32 = 10_000;

/// Whether an option is on. As in Corosync, it cannot be combined with a quorum device.
fn is_on(quorum: &Section, key: &str, unsupported: &mut Vec<Finding>) -> Result<bool, Diagnostic> {
    let is_set = quorum.switch(key)? == Some(true);
    let device = quorum.all("device").next().filter(|_| is_set);
    let reason = "it cannot be combined with a quorum device";
    unsupported
        .extend(device.map(|device| degraded(format!("quorum.{key}: 1"), reason.to_owned(), device.span)));
    Ok(is_set && device.is_none())
}

pub(crate) fn standing_window(
    quorum: &Section,
    unsupported: &mut Vec<Finding>,
) -> Result<Option<Duration>, Diagnostic> {
    if !is_on(quorum, "last_man_standing", unsupported)? {
        return Ok(None);
    }
    let window_ms = quorum.read("last_man_standing_window", "a number of milliseconds")?;
    Ok(Some(Duration::from_millis(window_ms.unwrap_or(STANDING_WINDOW_MS).into())))
}

pub(crate) fn tie_breaker(
    quorum: &Section,
    nodes: &[Node],
    unsupported: &mut Vec<Finding>,
) -> Result<Option<TieBreaker>, Diagnostic> {
    if !is_on(quorum, "auto_tie_breaker", unsupported)? {
        return Ok(None);
    }
    let Some((value, span)) = quorum.value("auto_tie_breaker_node") else {
        return Ok(Some(TieBreaker::Lowest));
    };
    let words: Vec<&str> = value.split('#').next().unwrap_or_default().split_whitespace().collect();
    let node = |word: &&str| nodes.iter().find(|node| word.parse() == Ok(node.id));
    match (&words[..], words.iter().find_map(node)) {
        (["lowest"], _) => Ok(Some(TieBreaker::Lowest)),
        (["highest"], _) => Ok(Some(TieBreaker::Highest)),
        (_, Some(first)) => {
            if words.len() > 1 {
                let reason = format!("only node {} breaks ties", first.id);
                unsupported.push(degraded(
                    format!("quorum.auto_tie_breaker_node: {}", words.join(" ")),
                    reason,
                    span,
                ));
            }
            Ok(Some(TieBreaker::Node(first.id)))
        }
        // A file that a release has accepted must still load, so this is no error.
        (_, None) => {
            let reason =
                "`lowest`, `highest` or a configured nodeid is expected; no node breaks ties".to_owned();
            unsupported.push(degraded(format!("quorum.auto_tie_breaker_node: {value}"), reason, span));
            Ok(None)
        }
    }
}
