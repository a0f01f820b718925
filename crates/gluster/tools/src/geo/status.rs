//! `volume geo-replication … status`, with GlusterFS's row for each brick.

use gluster_api::geo::{Progress, Secondary, Session, SessionState};
use gluster_api::{Refusal, Volume};
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::{refuse, sessions};
use crate::session::{Cli, Failure};
use crate::xml;

/// Each column's title and XML element.
const COLUMNS: [(&str, &str); 16] = [
    ("PRIMARY NODE", "primary_node"),
    ("PRIMARY VOL", ""),
    ("PRIMARY BRICK", "primary_brick"),
    ("SECONDARY USER", "secondary_user"),
    ("SECONDARY", "secondary"),
    ("SECONDARY NODE", "secondary_node"),
    ("STATUS", "status"),
    ("CRAWL STATUS", "crawl_status"),
    ("LAST_SYNCED", "last_synced"),
    ("ENTRY", "entry"),
    ("DATA", "data"),
    ("META", "meta"),
    ("FAILURES", "failures"),
    ("CHECKPOINT TIME", "checkpoint_time"),
    ("CHECKPOINT COMPLETED", "checkpoint_completed"),
    ("CHECKPOINT COMPLETION TIME", "checkpoint_completion_time"),
];

/// The number of columns without `detail`.
const BRIEF: usize = 9;

/// A greater backlog counts as a history crawl.
const HISTORY_BYTES: u64 = 1 << 20;

const MISSING: &str = "N/A";

type Row = Vec<String>;

fn time(seconds: Option<u64>) -> String {
    let time = seconds.and_then(|seconds| Timestamp::from_second(seconds.try_into().ok()?).ok());
    time.map_or_else(
        || MISSING.into(),
        |time| time.to_zoned(TimeZone::system()).strftime("%F %T").to_string(),
    )
}

/// The columns from CRAWL STATUS on. The counts are the whole session's, and appear only in its first active row.
fn activity(session: &Session, progress: &Progress, has_counts: bool) -> Row {
    let crawl = match progress {
        Progress { is_comparing: true, .. } => "Hybrid Crawl",
        Progress { backlog_bytes: HISTORY_BYTES.., .. } => "History Crawl",
        _ => "Changelog Crawl",
    };
    let counts = progress
        .pending
        .into_iter()
        .chain([progress.failures])
        .map(|count| if has_counts { count } else { 0 }.to_string());
    let checkpoint = session.checkpoint_s();
    let completed = progress.checkpoint.filter(|(time, _)| Some(*time) == checkpoint).map(|(_, at)| at);
    let word = checkpoint.map_or(MISSING, |_| if completed.is_some() { "Yes" } else { "No" });
    [crawl.into(), time(progress.synced_s)]
        .into_iter()
        .chain(counts)
        .chain([time(checkpoint), word.into(), time(completed)])
        .collect()
}

fn rows(session: &Session, progress: Option<&Progress>, volume: &Volume) -> Vec<Row> {
    let size = volume.geometry.set_size();
    let row = |(at, brick): (usize, &gluster_api::Brick)| {
        let progress = progress.filter(|_| session.state == SessionState::Started);
        let status = match progress {
            _ if session.state != SessionState::Started => format!("{:?}", session.state),
            Some(Progress { fault: Some(_), .. }) => "Faulty".into(),
            None | Some(Progress { gateway: None, .. }) => "Initializing...".into(),
            Some(progress) if !progress.bricks.contains(&at) && !volume.is_arbiter(at) => "Offline".into(),
            Some(progress)
                if progress.bricks.iter().find(|other| *other / size == at / size) == Some(&at) =>
            {
                "Active".into()
            }
            Some(_) => "Passive".into(),
        };
        let node = progress.and_then(|it| it.gateway.as_deref()).unwrap_or(MISSING);
        let (user, secondary) = (&session.secondary.user, session.secondary.to_string());
        let mut row: Row = [&brick.host, &volume.name, &brick.path, user, &secondary, node, &status]
            .map(str::to_owned)
            .into();
        row.extend(
            progress
                .filter(|_| status == "Active")
                .into_iter()
                .flat_map(|it| activity(session, it, at < size)),
        );
        row.resize(COLUMNS.len(), MISSING.into());
        row
    };
    volume.bricks.iter().enumerate().map(row).collect()
}

fn table(rows: &[Row], count: usize) -> String {
    let titles: Row = COLUMNS.map(|(title, _)| title.to_owned()).into();
    let width = |at: usize| rows.iter().chain([&titles]).map(|row| row[at].len()).max().unwrap_or(0) + 3;
    let line = |row: &Row| {
        let cell = |at: usize| if at < count { format!("{:<1$}", row[at], width(at)) } else { String::new() };
        (0..COLUMNS.len()).map(cell).collect::<Vec<_>>().join(" ") + "\n"
    };
    let rule = "-".repeat((0..count).map(width).sum::<usize>() + 4);
    format!(" \n{}{rule}\n{}", line(&titles), rows.iter().map(line).collect::<String>())
}

fn session_node(session: &Session, rows: Vec<Row>, volume: &Volume) -> xml::Node {
    let pair = |(row, brick): (Row, &gluster_api::Brick)| {
        let cells = COLUMNS
            .iter()
            .zip(row)
            .filter(|((_, name), _)| !name.is_empty())
            .map(|((_, name), cell)| xml::text(name, cell));
        xml::group("pair", cells.chain([xml::text("primary_node_uuid", brick.server)]))
    };
    let name = format!("{}:ssh://{}:{}", volume.bricks[0].server, session.secondary, session.secondary_id);
    xml::group(
        "session",
        [xml::text("session_secondary", name)]
            .into_iter()
            .chain(rows.into_iter().zip(&volume.bricks).map(pair)),
    )
}

pub fn command(
    gluster: &Cli,
    primary: Option<&str>,
    secondary: Option<&Secondary>,
    has_detail: bool,
) -> Result<String, Failure> {
    let (all, mut volumes) = (sessions(gluster)?, gluster.volumes()?);
    volumes.retain(|volume| primary.is_none_or(|name| name == volume.name));
    if let Some(name) = primary.filter(|_| volumes.is_empty()) {
        return refuse(gluster, &Refusal(format!("Volume name {name} does not exist")));
    }
    let (mut lines, mut nodes) = (Vec::new(), Vec::new());
    for volume in &volumes {
        let mut own = Vec::new();
        for (session, progress) in all
            .iter()
            .filter(|(it, _)| it.primary == volume.name && secondary.is_none_or(|to| *to == it.secondary))
        {
            if let Some(why) = progress
                .as_ref()
                .and_then(|it| it.fault.as_ref().or(it.failure.as_ref()))
                .filter(|_| !gluster.options.is_xml)
            {
                eprintln!("{} to {}: {why}", volume.name, session.secondary);
            }
            let rows = rows(session, progress.as_ref(), volume);
            lines.extend(rows.iter().cloned());
            own.push(session_node(session, rows, volume));
        }
        nodes.extend(
            (!own.is_empty()).then(|| {
                xml::group("volume", [xml::text("name", &volume.name), xml::group("sessions", own)])
            }),
        );
    }
    match (primary, secondary) {
        _ if gluster.options.is_xml => Ok(xml::done(vec![xml::group("geoRep", nodes)])),
        _ if !lines.is_empty() => Ok(table(&lines, if has_detail { COLUMNS.len() } else { BRIEF })),
        (Some(name), Some(to)) => Ok(format!("No active geo-replication sessions between {name} and {to}\n")),
        (Some(name), None) => Ok(format!("No active geo-replication sessions for {name}\n")),
        (None, _) => Ok("No active geo-replication sessions\n".into()),
    }
}
