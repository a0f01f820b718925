//! The `volume profile` and `volume top` commands.

use gluster_api::{BrickSpec, BrickStatistics, Request, Response, StatisticsQuery};
use gluster_format::management::InfoOp;

use crate::session::{Cli, Failure, unexpected_response, usage_error};
use crate::syntax::expand_abbreviation;
use crate::{bricks, text, xml};

/// The default and maximum of `list-cnt`.
const FILES_MAX: u32 = 100;

/// The maximum of `bs` times `count` in a throughput test.
const MEASURED_BYTES_MAX: u64 = 10 << 30;

/// Runs `volume profile VOLUME start`, `stop` or `info`.
pub fn profile(gluster: &Cli, name: &str, what: &str, words: &[&str]) -> Result<String, Failure> {
    let switched = |is_on: bool, verb: &str| {
        let request = Request::Profile { volume: name.to_owned(), is_on };
        let operation = if is_on { 1 } else { 2 };
        match gluster.execute(&request)? {
            Ok(_) if gluster.options.is_xml => Ok(xml::profile(name, operation, None, None)),
            Ok(_) => Ok(format!("{verb} volume profile on {name} has been successful \n")),
            Err(refusal) if gluster.options.is_xml => {
                Ok(xml::profile(name, operation, None, Some(&refusal.0)))
            }
            Err(refusal) => Err(Failure::Refused(refusal.0)),
        }
    };
    if words.last() == Some(&"nfs") {
        return Err(Failure::Refused("volumes are not exported by NFS".into()));
    }
    let (what, is_peek) = match (expand_abbreviation(what, ["start", "stop", "info"]), words) {
        (Some("start"), [] | [_]) => return switched(true, "Starting"),
        (Some("stop"), [] | [_]) => return switched(false, "Stopping"),
        (Some("info"), ["peek", ..]) => (InfoOp::All, true),
        (Some("info"), ["incremental", rest @ ..]) => (InfoOp::Incremental, rest.first() == Some(&"peek")),
        (Some("info"), ["cumulative", ..]) => (InfoOp::Cumulative, false),
        (Some("info"), ["clear", ..]) => (InfoOp::Clear, false),
        (Some("info"), [] | [_] | [_, _] | [_, _, _]) => (InfoOp::All, false),
        _ => return Err(usage_error()),
    };
    match request_statistics(gluster, name, None, StatisticsQuery::Periods { what, is_peek }) {
        Err(Failure::Refused(reason)) if gluster.options.is_xml => {
            Ok(xml::profile(name, 3, Some(&[]), Some(&reason)))
        }
        Ok(bricks) if gluster.options.is_xml => Ok(xml::profile(name, 3, Some(&bricks), None)),
        Ok(bricks) if bricks.is_empty() => {
            Err(Failure::Refused(format!("All bricks of volume {name} are down.")))
        }
        Ok(bricks) => Ok(bricks.iter().map(text::profile).collect()),
        Err(failure) => Err(failure),
    }
}

fn request_statistics(
    gluster: &Cli,
    name: &str,
    brick: Option<BrickSpec>,
    query: StatisticsQuery,
) -> Result<Vec<BrickStatistics>, Failure> {
    match gluster.request(&Request::Statistics { volume: name.to_owned(), brick, query })? {
        Response::Statistics(bricks) => Ok(bricks),
        Response::Refused(refusal) => Err(Failure::Refused(refusal.0)),
        _ => Err(unexpected_response()),
    }
}

fn above_zero(what: &str, word: &str) -> Result<u32, Failure> {
    let number = word.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| Failure::Usage(format!("{what} should be an integer greater than zero")))
}

/// Runs `volume top`. `what` names the ranking.
pub fn top(gluster: &Cli, name: &str, what: &str, options: &[&str]) -> Result<String, Failure> {
    const WHAT: [&str; 8] =
        ["clear", "open", "read", "write", "opendir", "readdir", "read-perf", "write-perf"];
    let what = expand_abbreviation(what, WHAT).ok_or_else(usage_error)?;
    let with = WHAT.iter().position(|word| *word == what).unwrap_or_default() as u32;
    let is_speed = what.ends_with("-perf");
    if options.first() == Some(&"nfs") {
        return Err(Failure::Refused("volumes are not exported by NFS".into()));
    }
    let mut brick = None;
    let mut files_max = FILES_MAX;
    let mut size = None;
    let mut count = None;
    for option in options.chunks(2) {
        match option {
            ["brick", spec] => brick = Some(bricks::require_brick(spec)?),
            ["list-cnt", count] => {
                files_max =
                    count.parse().ok().filter(|count| *count <= FILES_MAX).ok_or_else(|| {
                        Failure::Usage(format!("list-cnt should be between 0 to {FILES_MAX}"))
                    })?;
            }
            ["bs", word] if is_speed => size = Some(above_zero("block size", word)?),
            ["count", word] if is_speed => count = Some(above_zero("count", word)?),
            _ => return Err(usage_error()),
        }
    }
    let blocks = size.zip(count);
    if blocks.is_none() && (size, count) != (None, None) {
        return Err(Failure::Usage("Need to give both 'bs' and 'count'".into()));
    }
    let bytes = blocks.map_or(0, |(size, count)| u64::from(size) * u64::from(count));
    if bytes > MEASURED_BYTES_MAX {
        return Err(Failure::Usage(format!(
            "'bs * count' value {bytes} is greater than maximum allowed value of 10GB"
        )));
    }
    let statistics =
        request_statistics(gluster, name, brick, StatisticsQuery::Busiest { with, files_max, blocks })
            .map_err(|failure| match failure {
                Failure::Refused(reason) => Failure::Refused(format!("{reason}\nvolume top unsuccessful")),
                other => other,
            })?;
    if gluster.options.is_xml {
        return Ok(xml::top(with, &statistics));
    }
    Ok(statistics.iter().map(|statistics| text::top(statistics, is_speed)).collect())
}
