//! The `volume profile` and `volume top` commands.

use gluster_engine::admin::{Answer, BrickStatistics, Place, Request, Wanted};
use gluster_format::management::InfoOp;

use crate::conversation::{Failure, Gluster, misused, out_of_turn};
use crate::patterns::meant;
use crate::{bricks, text, xml};

/// The default and maximum of `list-cnt`.
const FILES_MAX: u32 = 100;

/// The maximum of `bs` times `count` in a throughput test.
const MEASURED_BYTES_MAX: u64 = 10 << 30;

/// Runs `volume profile VOLUME start`, `stop` or `info`.
pub fn profile(gluster: &Gluster, name: &str, what: &str, words: &[&str]) -> Result<String, Failure> {
    let switched = |is_on: bool, verb: &str| {
        let request = Request::Profile { volume: name.to_owned(), is_on };
        let operation = if is_on { 1 } else { 2 };
        match gluster.order(&request)? {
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
    let (what, is_peek) = match (meant(what, ["start", "stop", "info"]), words) {
        (Some("start"), [] | [_]) => return switched(true, "Starting"),
        (Some("stop"), [] | [_]) => return switched(false, "Stopping"),
        (Some("info"), ["peek", ..]) => (InfoOp::All, true),
        (Some("info"), ["incremental", rest @ ..]) => (InfoOp::Incremental, rest.first() == Some(&"peek")),
        (Some("info"), ["cumulative", ..]) => (InfoOp::Cumulative, false),
        (Some("info"), ["clear", ..]) => (InfoOp::Clear, false),
        (Some("info"), [] | [_] | [_, _] | [_, _, _]) => (InfoOp::All, false),
        _ => return Err(misused()),
    };
    match ask(gluster, name, None, Wanted::Periods { what, is_peek }) {
        Err(Failure::Refused(why)) if gluster.options.is_xml => {
            Ok(xml::profile(name, 3, Some(&[]), Some(&why)))
        }
        Ok(bricks) if gluster.options.is_xml => Ok(xml::profile(name, 3, Some(&bricks), None)),
        Ok(bricks) if bricks.is_empty() => {
            Err(Failure::Refused(format!("All bricks of volume {name} are down.")))
        }
        Ok(bricks) => Ok(bricks.iter().map(text::profile).collect()),
        Err(failure) => Err(failure),
    }
}

fn ask(
    gluster: &Gluster,
    name: &str,
    brick: Option<Place>,
    wanted: Wanted,
) -> Result<Vec<BrickStatistics>, Failure> {
    match gluster.ask(&Request::Statistics { volume: name.to_owned(), brick, wanted })? {
        Answer::Statistics(bricks) => Ok(bricks),
        Answer::Refused(refusal) => Err(Failure::Refused(refusal.0)),
        _ => Err(out_of_turn()),
    }
}

fn above_zero(what: &str, word: &str) -> Result<u32, Failure> {
    let number = word.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| Failure::Misused(format!("{what} should be an integer greater than zero")))
}

/// Runs `volume top`. `what` names the ranking.
pub fn top(gluster: &Gluster, name: &str, what: &str, options: &[&str]) -> Result<String, Failure> {
    const WHAT: [&str; 8] =
        ["clear", "open", "read", "write", "opendir", "readdir", "read-perf", "write-perf"];
    let what = meant(what, WHAT).ok_or_else(misused)?;
    let with = WHAT.iter().position(|word| *word == what).unwrap_or_default() as u32;
    let is_speed = what.ends_with("-perf");
    if options.first() == Some(&"nfs") {
        return Err(Failure::Refused("volumes are not exported by NFS".into()));
    }
    let (mut brick, mut files_max, mut size, mut count) = (None, FILES_MAX, None, None);
    for option in options.chunks(2) {
        match option {
            ["brick", place] => brick = Some(bricks::one(place)?),
            ["list-cnt", count] => {
                files_max = count.parse().ok().filter(|count| *count <= FILES_MAX).ok_or_else(|| {
                    Failure::Misused(format!("list-cnt should be between 0 to {FILES_MAX}"))
                })?;
            }
            ["bs", word] if is_speed => size = Some(above_zero("block size", word)?),
            ["count", word] if is_speed => count = Some(above_zero("count", word)?),
            _ => return Err(misused()),
        }
    }
    let blocks = size.zip(count);
    if blocks.is_none() && (size, count) != (None, None) {
        return Err(Failure::Misused("Need to give both 'bs' and 'count'".into()));
    }
    let bytes = blocks.map_or(0, |(size, count)| u64::from(size) * u64::from(count));
    if bytes > MEASURED_BYTES_MAX {
        return Err(Failure::Misused(format!(
            "'bs * count' value {bytes} is greater than maximum allowed value of 10GB"
        )));
    }
    let told = ask(gluster, name, brick, Wanted::Busiest { with, files_max, blocks }).map_err(|failure| {
        match failure {
            Failure::Refused(why) => Failure::Refused(format!("{why}\nvolume top unsuccessful")),
            other => other,
        }
    })?;
    if gluster.options.is_xml {
        return Ok(xml::top(with, &told));
    }
    Ok(told.iter().map(|told| text::top(told, is_speed)).collect())
}
