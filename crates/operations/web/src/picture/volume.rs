//! The bricks of a volume, and what the volume is worth without some of them.

use observe::text::count;
use observe::{Severity, metric};

use super::nodes::Nodes;
use super::objects::Object;
use crate::collect::{brick_host, brick_path, labelled};

pub struct Brick<'a> {
    pub name: &'a str,
    pub node: Option<usize>,
    pub is_up: bool,
    pub is_arbiter: bool,
    /// `None` unless the brick itself reports.
    pub pending_heals: Option<u64>,
}

fn number(volume: &Object, key: &str) -> Option<usize> {
    volume.best().get(key).parse().ok().filter(|number| *number > 0)
}

pub fn set_size(volume: &Object) -> Option<usize> {
    number(volume, "set_size")
}

pub fn is_stopped(volume: &Object) -> bool {
    volume.best().subject().total(&metric::VOLUME_STARTED) == Some(0)
}

pub fn has_brick(volume: &Object, name: &str) -> bool {
    volume.best().labelled(&metric::BRICK_UP, "brick").any(|(brick, _)| brick == name)
}

/// The bricks in the volume's order.
pub fn bricks<'a>(volume: &'a Object, nodes: &Nodes) -> Vec<Brick<'a>> {
    let best = volume.best();
    let mut listed: Vec<(&str, u64)> = best.labelled(&metric::BRICK_UP, "brick").collect();
    if listed.is_empty() {
        listed.extend(best.get("bricks").split_whitespace().map(|name| (name, 0)));
    }
    if listed.is_empty() {
        // Without a glusterd, only the running bricks tell of themselves.
        listed.extend(
            volume
                .live()
                .flat_map(|view| view.labelled(&metric::BRICK_CLIENTS, "brick"))
                .map(|(name, _)| (name, 1)),
        );
    }
    let arbiter_step = set_size(volume).filter(|_| best.get("arbiter") == "true");
    let describe = |(at, (name, up)): (usize, (&'a str, u64))| {
        let node = nodes.find(brick_host(name));
        let own = node.and_then(|node| volume.on(node)).filter(|view| view.is_live());
        let pending_heals = own
            .and_then(|own| {
                labelled(own.subject(), &metric::BRICK_PENDING_HEALS, "brick")
                    .find(|(brick, _)| brick_path(brick) == brick_path(name))
            })
            .map(|(_, files)| files);
        let is_arbiter = arbiter_step.is_some_and(|step| (at + 1).is_multiple_of(step));
        Brick { name, node, is_up: up == 1 || pending_heals.is_some(), is_arbiter, pending_heals }
    };
    listed.into_iter().enumerate().map(describe).collect()
}

pub fn without(volume: &Object, nodes: &Nodes, lost: usize) -> Option<(Severity, String)> {
    let bricks = bricks(volume, nodes);
    let is_hit = |set: &[Brick<'_>]| set.iter().any(|brick| brick.node == Some(lost));
    if is_stopped(volume) || !is_hit(&bricks) {
        return None;
    }
    let Some(size) = set_size(volume) else {
        return Some((
            Severity::Unknown,
            "It would lose a brick, and no glusterd reports its layout.".to_owned(),
        ));
    };
    let remains = |brick: &Brick<'_>| brick.is_up && brick.node != Some(lost);
    let judge = |(index, set): (usize, &[Brick<'_>])| {
        let left = set.iter().filter(|brick| remains(brick)).count();
        let needed =
            number(volume, if remains(&set[0]) { "quorum_with_first" } else { "quorum" }).unwrap_or(size);
        let kept = format!("Subvolume {index} would keep {left} of {}", count(size as u64, "brick"));
        let unhealed = set
            .iter()
            .filter(|brick| brick.node == Some(lost) && !brick.is_arbiter)
            .filter_map(|brick| brick.pending_heals)
            .max();
        if left < needed {
            (Severity::Critical, format!("{kept} and needs {needed}, so its files would be unavailable."))
        } else if !set.iter().any(|brick| remains(brick) && !brick.is_arbiter) {
            (Severity::Critical, format!("{kept}. That is the arbiter, which has no data."))
        } else if let Some(files @ 1..) = unhealed {
            (
                Severity::Unknown,
                format!(
                    "{kept}, but may lose the only good copy of {} not yet healed.",
                    count(files, "file")
                ),
            )
        } else {
            (Severity::Warning, format!("{kept}, which is enough to serve its files."))
        }
    };
    bricks.chunks(size).enumerate().filter(|(_, set)| is_hit(set)).map(judge).max()
}
