//! `snapshot restore`: asks the servers, commits the exchange of the bricks, and says what has changed.

use std::collections::BTreeSet;

use gluster_api::snapshot::Snapshot;
use gluster_api::{Brick, Refusal, Volume};
use gluster_conf::options;
use gluster_engine::pool::{BrickCondition, Change, Layout, Pool, Restoration, SnapshotChange, Survey};
use observe::text::printable;

use super::surveying::{self, Reports};
use crate::glusterd::proposer::{Checks, Proposer};
use crate::glusterd::servers::{Phase, Servers};
use crate::glusterd::{brick_directories, geo, random};

/// Returns the account of what has changed.
pub fn restore(
    servers: &Servers,
    proposer: &Proposer,
    pool: &Pool,
    name: &str,
    force: bool,
) -> Result<String, Refusal> {
    let (snapshot, volume) = pool.check_restorable(name)?;
    proposer.require_protocol(1)?;
    let Reports { survey, silent_hosts } = surveying::survey(servers, pool, snapshot, volume);
    let layout = survey.layout_for_restore()?;
    let mut objections = layout.objections.clone();
    objections.extend(silent_hosts.iter().map(|host| format!("Server {host} does not answer.")));
    if !force && !objections.is_empty() {
        return Refusal::new(format!(
            "Snapshot {name} is not known to be whole.\n{}\nBring that back, or restore what is left with `gluster snapshot \
             restore {name} force`.",
            objections.join("\n")
        ));
    }
    let undo_name = pool.next_undo_name(&volume.name);
    let change = Change::Snapshot(SnapshotChange::Exchange(Box::new(Restoration {
        name: name.to_owned(),
        snapshot_id: snapshot.id,
        volume_version: volume.version,
        geometry: layout.geometry,
        bricks: layout.bricks.clone(),
        undo_name: undo_name.clone(),
        undo_id: random::uuid(),
        undo_volume_id: random::uuid(),
        time_s: super::now().as_second(),
    })));
    proposer.check_readable_by_all(pool, &change)?;
    let mut after = pool.clone();
    after.apply(&change)?;
    let empty = surveying::empty_bricks(&layout);
    pool.check_bricks(&empty)?;
    let secondary = geo::describe_secondary(servers, volume).filter(|copy| !copy.is_released);
    let checks = Checks::begin(Some(volume));
    // Each place is on the disk of a brick that the administrator has chosen, so `force` overrides nothing new.
    brick_directories::with_prepared(servers, &empty, volume.id, true, Phase::PreValidation, || {
        proposer.commit_checked(change, checks)
    })?;

    let mut lines = survey.faults();
    lines.extend(describe_bricks(&survey, &layout));
    lines.extend(describe_settings(volume, after.volume(&volume.name)?));
    for session in pool.sessions_of(&volume.name) {
        lines.push(format!("Once its session runs, geo-replication takes {} back too.", session.secondary));
    }
    if let Some(copy) = secondary {
        lines.push(format!(
            "Volume {} is the geo-replication secondary of {}. Once that session runs, it makes the volume equal to the \
             primary again, and moves the restored files that differ to /.lockstep-geo-kept. To use them in place, stop \
             the session before you start the volume.",
            volume.name,
            printable(&copy.primary)
        ));
    }
    lines.push(format!(
        "Snapshot {name} has become the volume. The former bricks are now snapshot {undo_name}, and must stay on their disks: {}",
        list(&volume.bricks)
    ));
    lines.push(format!(
        "To undo this, run `gluster snapshot restore {undo_name}` while the volume is stopped."
    ));
    Ok(lines.join("\n"))
}

pub fn list<'a>(bricks: impl IntoIterator<Item = &'a Brick>) -> String {
    Vec::from_iter(bricks.into_iter().map(ToString::to_string)).join(" ")
}

/// The hosts of the servers that have one of `bricks`, and none of `others`.
fn hosts_only_in(bricks: &[Brick], others: &[Brick]) -> String {
    let own = bricks.iter().filter(|brick| others.iter().all(|other| other.server != brick.server));
    Vec::from_iter(BTreeSet::from_iter(own.map(|brick| brick.host.as_str()))).join(", ")
}

fn describe_bricks(survey: &Survey<'_>, layout: &Layout) -> Vec<String> {
    let Survey { snapshot, volume, .. } = survey;
    let mut lines = vec![format!("Volume {} now has these bricks: {}", volume.name, list(&layout.bricks))];
    if layout.geometry != volume.geometry || layout.bricks.len() != volume.bricks.len() {
        let size = layout.geometry.set_size();
        lines.push(format!(
            "Its number of bricks changes from {} x {} to {} x {size}, as in the snapshot.",
            volume.subvolume_count(),
            volume.geometry.set_size(),
            layout.bricks.len() / size
        ));
    }
    let returning = hosts_only_in(&layout.bricks, &volume.bricks);
    if !returning.is_empty() {
        lines.push(format!("It uses {returning} again, where the snapshot's files are."));
    }
    let leaving = hosts_only_in(&volume.bricks, &layout.bricks);
    if !leaving.is_empty() {
        lines.push(format!("It no longer uses {leaving}."));
    }
    lines.extend(describe_empty_bricks(layout));
    lines.extend(describe_lost_bricks(survey, layout));
    let unused = list(unused_bricks(snapshot, layout));
    if !unused.is_empty() {
        lines.push(format!("These bricks of the snapshot are not used, and are left as they are: {unused}"));
    }
    lines
}

/// Names the empty bricks of a restored or cloned volume, and says what fills them.
pub fn describe_empty_bricks(layout: &Layout) -> Vec<String> {
    let size = layout.geometry.set_size();
    let describe = |at: &usize| {
        let first = at - at % size;
        let is_new_set = (first..first + size).all(|other| layout.empty.contains(&other));
        let remedy =
            if is_new_set { "A rebalance gives it files" } else { "It is healed once the volume runs" };
        format!("Brick {} starts empty. {remedy}.", layout.bricks[*at])
    };
    layout.empty.iter().map(describe).collect()
}

/// Says how to start a volume that has got lost bricks, because no empty ones could stand in.
fn describe_lost_bricks(survey: &Survey<'_>, layout: &Layout) -> Vec<String> {
    let name = &survey.volume.name;
    let bricks = survey.snapshot.volume.bricks.iter().zip(&survey.conditions);
    let lost = bricks
        .filter(|(brick, condition)| matches!(condition, BrickCondition::Lost(_)) && is_used(brick, layout));
    let describe = |(brick, _)| {
        format!(
            "Brick {brick} is missing. Start the volume with `gluster volume start {name} force`, and then run `gluster \
             volume replace-brick {name} {brick} NEW-BRICK commit force`."
        )
    };
    lost.map(describe).collect()
}

fn is_used(brick: &Brick, layout: &Layout) -> bool {
    layout.bricks.iter().any(|it| it.server == brick.server && it.path == brick.path)
}

fn unused_bricks<'a>(snapshot: &'a Snapshot, layout: &'a Layout) -> impl Iterator<Item = &'a Brick> {
    snapshot.volume.bricks.iter().filter(move |brick| !is_used(brick, layout))
}

fn describe_settings(before: &Volume, after: &Volume) -> Vec<String> {
    let mut lines = Vec::new();
    let keys: BTreeSet<&str> =
        before.options.iter().chain(&after.options).map(|(key, _)| key.as_str()).collect();
    for key in keys {
        let old = options::value(&before.options, key).unwrap_or("its default");
        let new = options::value(&after.options, key).unwrap_or("its default");
        if old != new {
            lines.push(format!("Option {key} changes from {old} to {new}, to suit the snapshot's bricks."));
        }
    }
    let others = if lines.is_empty() { "All" } else { "All other" };
    lines.push(format!("{others} options stay as they are, and so do the access rules."));
    if before.has_quota() || after.has_quota() {
        lines.push(
            "Quota limits are stored with the directories, so they are now those of the snapshot.".into(),
        );
    }
    lines
}
