//! `snapshot list`, `info` and `status`.

use gluster_api::snapshot::{Snapshot, SnapshotBrickStatus, SnapshotCommand};
use gluster_api::{Request, Response, VolumeState};
use jiff::Timestamp;

use super::parse::{self, Selection};
use super::{Catalog, Output, Stop};
use crate::session::{Cli, unexpected_response, usage_error};
use crate::xml::{self, Node};

pub const NONE: &str = "No snapshots present\n";

fn or_none(text: String) -> String {
    if text.is_empty() { NONE.into() } else { text }
}

fn row(indent: &str, label: &str, value: impl std::fmt::Display) -> String {
    format!("{indent}{label:<25} : {value}\n")
}

pub fn list(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    let selection = match *words {
        [] => Selection::All,
        [volume] => Selection::Volume(volume),
        _ => return Err(usage_error().into()),
    };
    let catalog = Catalog::fetch(gluster)?;
    let (undo_points, taken): (Vec<_>, Vec<_>) =
        catalog.select(selection)?.into_iter().partition(|snapshot| snapshot.is_undo_point());
    // A script that deletes the oldest of the listed snapshots must not get an undo point.
    for Snapshot { name, origin, .. } in undo_points {
        eprintln!("Snapshot {name} has the files of {origin} from before a restore.");
    }
    let names: Vec<&String> = taken.iter().map(|snapshot| &snapshot.name).collect();
    let nodes = [xml::text("count", names.len())]
        .into_iter()
        .chain(names.iter().map(|name| xml::text("snapshot", name)));
    Ok((or_none(names.iter().map(|name| format!("{name}\n")).collect()), vec![xml::group("snapList", nodes)]))
}

fn origin_node(catalog: &Catalog, origin: &str) -> Node {
    let (taken, left) = catalog.counts(origin);
    xml::group(
        "originVolume",
        [xml::text("name", origin), xml::text("snapCount", taken), xml::text("snapRemaining", left)],
    )
}

/// `is_of_volume`: the origin has been described above.
fn describe(catalog: &Catalog, snapshot: &Snapshot, is_of_volume: bool) -> (String, Node) {
    let Snapshot { name, id, description, origin, volume, .. } = snapshot;
    let created =
        Timestamp::from_second(snapshot.created_s).unwrap_or_default().strftime("%F %T +0000").to_string();
    let state = if volume.state == VolumeState::Started { "Started" } else { "Stopped" };
    let indent = if is_of_volume { "\t" } else { "" };
    let mut text = row(indent, "Snapshot", name) + &row(indent, "Snap UUID", id);
    text.extend(description.iter().map(|description| row(indent, "Description", description)));
    text += &row(indent, "Created", &created);
    let mut of_volume = vec![xml::text("name", &volume.name), xml::text("status", state)];
    if !is_of_volume {
        let (taken, left) = catalog.counts(origin);
        text += &format!(
            "Snap Volumes:\n\n{}{}",
            row("\t", "Snap Volume Name", &volume.name),
            row("\t", "Origin Volume name", origin)
        );
        text +=
            &format!("\tSnaps taken for {origin}      : {taken}\n\tSnaps available for {origin}  : {left}\n");
        of_volume.push(origin_node(catalog, origin));
    }
    let nodes = [
        xml::text("name", name),
        xml::text("uuid", id),
        xml::text("description", description.as_deref().unwrap_or_default()),
        xml::text("createTime", created),
        xml::text("volCount", 1),
        xml::group("snapVolume", of_volume),
    ];
    (text + &row("\t", "Status", state) + " \n", xml::group("snapshot", nodes))
}

pub fn info(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    let selection = parse::selection(words)?;
    let catalog = Catalog::fetch(gluster)?;
    let mut text = String::new();
    let mut nodes = Vec::new();
    let snapshots = catalog.select(selection)?;
    if let Selection::Volume(name) = selection {
        let (taken, left) = catalog.counts(name);
        text =
            row("", "Volume Name", name) + &row("", "Snaps Taken", taken) + &row("", "Snaps Available", left);
        nodes.push(origin_node(&catalog, name));
    }
    let (texts, described): (String, Vec<Node>) =
        snapshots.iter().map(|it| describe(&catalog, it, !nodes.is_empty())).unzip();
    nodes.extend([xml::text("count", snapshots.len()), xml::group("snapshots", described)]);
    Ok((or_none(text + &texts), vec![xml::group("snapInfo", nodes)]))
}

fn describe_brick(status: SnapshotBrickStatus, is_activated: bool) -> (String, Node) {
    let missing = || String::from("N/A");
    let gap = if is_activated && status.logical_volume.is_some() { "\n" } else { "" };
    let [group, data, size] = match status.logical_volume {
        _ if !is_activated => ["N/A (Deactivated Snapshot)".into(), missing(), missing()],
        found => found.unwrap_or_else(|| [missing(), missing(), missing()]),
    };
    let mut fields = vec![
        ("Brick Path", "path", status.brick),
        ("Volume Group", "volumeGroup", group),
        ("Brick Running", "brick_running", if status.pid.is_some() { "Yes" } else { "No" }.into()),
        ("Brick PID", "pid", status.pid.map_or_else(missing, |pid| pid.to_string())),
        ("Data Percentage", "data_percentage", data),
        ("LV Size", "lvSize", size),
    ];
    fields.extend(status.fault.map(|why| ("Fault", "fault", why)));
    let lines: String =
        fields.iter().map(|(label, _, value)| format!("\t{label:<17} :   {value}\n")).collect();
    (
        format!("\n{lines}{gap}"),
        xml::group("brick", fields.into_iter().map(|(_, element, value)| xml::text(element, value))),
    )
}

pub fn status(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    let selection = parse::selection(words)?;
    let catalog = Catalog::fetch(gluster)?;
    let mut text = String::new();
    let mut nodes = Vec::new();
    for Snapshot { name, id, volume, .. } in catalog.select(selection)? {
        let bricks =
            match gluster.request(&Request::Snapshot(SnapshotCommand::Status { name: name.clone() }))? {
                Response::SnapshotStatus(bricks) => bricks,
                Response::Refused(refusal) => return Err(refusal.into()),
                _ => return Err(unexpected_response().into()),
            };
        let (lines, bricks): (String, Vec<Node>) = bricks
            .into_iter()
            .map(|brick| describe_brick(brick, volume.state == VolumeState::Started))
            .unzip();
        text += &format!("\nSnap Name : {name}\nSnap UUID : {id}\n{lines}");
        let volume =
            xml::group("volume", [xml::text("brickCount", volume.bricks.len())].into_iter().chain(bricks));
        nodes.push(xml::group(
            "snapshot",
            [xml::text("name", name), xml::text("uuid", id), xml::text("volCount", 1), volume],
        ));
    }
    Ok((or_none(text), vec![xml::group("snapStatus", [xml::group("snapshots", nodes)])]))
}
