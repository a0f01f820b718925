//! `snapshot schedule`, which GlusterFS lacks.

use gluster_api::snapshot::{Schedule, SnapshotCommand};

use super::{Catalog, Output, Stop, execute};
use crate::session::{Cli, Failure, usage_error};
use crate::xml;

const UNITS: [(char, u32); 4] = [('d', 86_400), ('h', 3600), ('m', 60), ('s', 1)];

fn parse_interval(text: &str) -> Result<u32, Failure> {
    let seconds =
        |(unit, size): &(char, u32)| text.strip_suffix(*unit)?.parse::<u32>().ok()?.checked_mul(*size);
    let invalid = || Failure::Usage(format!("{text} is not an interval, such as 30m, 6h or 1d"));
    UNITS.iter().find_map(seconds).filter(|seconds| *seconds > 0).ok_or_else(invalid)
}

fn describe(Schedule { volume, interval_s, keep }: &Schedule) -> (String, xml::Node) {
    let (unit, size) =
        UNITS.into_iter().find(|(_, size)| interval_s.is_multiple_of(*size)).unwrap_or(('s', 1));
    let fields =
        [xml::text("volume", volume), xml::text("intervalSeconds", interval_s), xml::text("keep", keep)];
    (format!("{volume}: every {}{unit}, keep {keep}\n", interval_s / size), xml::group("schedule", fields))
}

pub fn command(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    match *words {
        [] | [_] => {}
        [volume, "off"] => drop(execute(gluster, SnapshotCommand::Unschedule { volume: volume.into() })?),
        [volume, "every", interval, "keep", count] => {
            let keep: u32 =
                count.parse().map_err(|_| Failure::Usage(format!("{count} is not a number of snapshots")))?;
            let schedule = Schedule { volume: volume.into(), interval_s: parse_interval(interval)?, keep };
            let made = Catalog::fetch(gluster)?.snapshots.iter().filter(|it| schedule.has_made(it)).count();
            if let surplus @ 1.. = made.saturating_sub(keep as usize) {
                gluster.confirm(&format!(
                    "This deletes the {surplus} oldest scheduled snapshot(s). Do you want to continue?"
                ))?;
            }
            execute(gluster, SnapshotCommand::Schedule(schedule))?;
        }
        _ => return Err(usage_error().into()),
    }
    let catalog = Catalog::fetch(gluster)?;
    words.first().into_iter().try_for_each(|name| catalog.volume(name).map(drop))?;
    let wanted = catalog.schedules.iter().filter(|it| words.first().is_none_or(|name| *name == it.volume));
    let (text, nodes): (String, Vec<xml::Node>) = wanted.map(describe).unzip();
    Ok((if text.is_empty() { "No schedule\n".into() } else { text }, vec![xml::group("snapSchedule", nodes)]))
}
