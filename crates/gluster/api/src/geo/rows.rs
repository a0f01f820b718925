//! A session's status as GlusterFS shows it: a row for each brick.

use super::{Progress, Session, SessionState};
use crate::{Brick, Volume};

/// Each column's title and XML element.
pub const COLUMNS: [(&str, &str); 16] = [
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

/// A greater backlog counts as a history crawl.
const HISTORY_BYTES: u64 = 1 << 20;

const MISSING: &str = "N/A";

pub type Row = Vec<String>;

/// The columns from CRAWL STATUS on. The counts are the whole session's, and appear only in its first active row.
fn activity(session: &Session, progress: &Progress, has_counts: bool, format_time: fn(u64) -> String) -> Row {
    let time = |seconds: Option<u64>| seconds.map_or_else(|| MISSING.into(), format_time);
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

/// `format_time` gets seconds since the Unix epoch.
pub fn rows(
    session: &Session,
    progress: Option<&Progress>,
    volume: &Volume,
    format_time: fn(u64) -> String,
) -> Vec<Row> {
    let size = volume.geometry.set_size();
    let row = |(at, brick): (usize, &Brick)| {
        let progress = progress.filter(|_| session.state == SessionState::Started);
        let status = match progress {
            _ if session.state != SessionState::Started => format!("{:?}", session.state),
            Some(Progress { fault: Some(_), .. }) => "Faulty".into(),
            None | Some(Progress { gateway: None, .. }) => "Initializing...".into(),
            Some(progress) if !progress.bricks.contains(&at) && !volume.is_arbiter(at) => "Faulty".into(),
            Some(progress)
                if progress.bricks.iter().find(|other| *other / size == at / size) == Some(&at) =>
            {
                "Active".into()
            }
            Some(_) => "Passive".into(),
        };
        let node = progress.and_then(|it| it.gateway.as_deref()).unwrap_or(MISSING);
        let user = &session.secondary.user;
        let secondary = session.secondary.to_string();
        let mut row: Row = [&brick.host, &volume.name, &brick.path, user, &secondary, node, &status]
            .map(str::to_owned)
            .into();
        row.extend(
            progress
                .filter(|_| status == "Active")
                .into_iter()
                .flat_map(|it| activity(session, it, at < size, format_time)),
        );
        row.resize(COLUMNS.len(), MISSING.into());
        row
    };
    volume.bricks.iter().enumerate().map(row).collect()
}
