//! `volume geo-replication … status`, as a table or as XML.

use gluster_api::geo::rows::{COLUMNS, Row, rows};
use gluster_api::geo::{Secondary, Session};
use gluster_api::{Refusal, Volume};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use observe::text::count;

use super::{FAILED, copies, refuse, sessions};
use crate::session::{Cli, Failure};
use crate::xml;

/// The number of columns without `detail`.
const BRIEF: usize = 9;

/// The column that has a scheme unless the command names the secondary.
const SECONDARY: usize = 4;

/// The columns in the order of their XML elements, before and after the server's UUID.
const ELEMENTS: [&[usize]; 2] = [&[0, 2, 3, 4, 5, 6, 7, 9, 10, 11, 12, 14], &[8, 13, 15]];

pub fn time(seconds: u64) -> String {
    let time = Timestamp::from_second(seconds.cast_signed()).unwrap_or_default();
    time.to_zoned_datetime(TimeZone::system()).strftime("%F %T").to_string()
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
        let [before, after] = ELEMENTS.map(|all| all.iter().map(|at| xml::text(COLUMNS[*at].1, &row[*at])));
        xml::group("pair", before.chain([xml::text("primary_node_uuid", brick.server)]).chain(after))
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
    let all = sessions(gluster)?;
    let mut volumes = gluster.volumes()?;
    volumes.retain(|volume| primary.is_none_or(|name| name == volume.name));
    if let Some(name) = primary
        && volumes.is_empty()
    {
        return refuse(gluster, &Refusal(format!("Volume {name} does not exist")));
    }
    let mut lines = Vec::new();
    let mut nodes = Vec::new();
    for volume in &volumes {
        let mut own = Vec::new();
        for (session, progress) in all
            .iter()
            .filter(|(it, _)| it.primary == volume.name && secondary.is_none_or(|to| *to == it.secondary))
        {
            if let Some(why) = progress.as_ref().and_then(|it| it.fault.as_ref().or(it.failure.as_ref()))
                && !gluster.options.is_xml
            {
                eprintln!("{} to {}: {why}", volume.name, session.secondary);
            }
            if let Some(progress) = progress.as_ref().filter(|it| it.kept > 0 && !gluster.options.is_xml) {
                eprintln!(
                    "{} to {}: {} that the primary may lack went to /.lockstep-geo-kept",
                    volume.name,
                    session.secondary,
                    count(progress.kept, "file")
                );
            }
            let mut rows = rows(session, progress.as_ref(), volume, time);
            if secondary.is_none() {
                rows.iter_mut().for_each(|row| row[SECONDARY].insert_str(0, "ssh://"));
            }
            lines.extend(rows.iter().cloned());
            own.push(session_node(session, rows, volume));
        }
        nodes.extend(
            (!own.is_empty()).then(|| {
                xml::group("volume", [xml::text("name", &volume.name), xml::group("sessions", own)])
            }),
        );
    }
    // Where GlusterFS has an answer for the whole pool, this gives the same.
    let wants_copies = secondary.is_none() && (primary.is_some() || lines.is_empty());
    let mut copies = if wants_copies { copies::request(gluster, primary)? } else { Vec::new() };
    copies.retain(|copy| primary.is_some() || !copy.is_released);
    nodes.extend(copies.iter().map(copies::node));
    let descriptions: String = copies.iter().map(copies::text).collect();
    let which = match (primary, secondary) {
        _ if gluster.options.is_xml => return Ok(xml::done(vec![xml::group("geoRep", nodes)])),
        _ if !lines.is_empty() => {
            // Scripts take every line of the table for a brick.
            eprint!("{descriptions}");
            return Ok(table(&lines, if has_detail { COLUMNS.len() } else { BRIEF }));
        }
        _ if copies.iter().any(|copy| !copy.is_released) => return Ok(descriptions),
        (Some(name), Some(to)) => format!(" between {name} and {to}"),
        (Some(name), None) => format!(" for {name}"),
        (None, _) => String::new(),
    };
    eprint!("{descriptions}");
    Err(Failure::Stdout(format!("No active geo-replication sessions{which}\n{FAILED}")))
}
