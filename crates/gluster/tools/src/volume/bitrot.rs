//! Parses and runs `volume bitrot`.

use std::fmt::Write;

use gluster_api::bitrot::{BitrotChange, FREQUENCY, SCRUB, ServerScrub, THROTTLE};
use gluster_api::{Request, Response, Volume};
use gluster_conf::options;
use gluster_format::bitrot::{FREQUENCIES, ScrubReport, THROTTLES};
use jiff::Timestamp;
use uuid::Uuid;

use crate::session::{Cli, Failure, unexpected_response, usage_error};
use crate::syntax::expand_abbreviation;
use crate::{names, xml};

const VERBS: [&str; 7] =
    ["enable", "disable", "scrub-throttle", "scrub-frequency", "scrub", "signing-time", "signer-threads"];

const RULE: &str = "=========================================================";

/// Runs `volume bitrot`.
pub fn bitrot(gluster: &Cli, name: &str, verb: &str, value: Option<&str>) -> Result<String, Failure> {
    names::check(name)?;
    let Some(verb) = expand_abbreviation(verb, VERBS) else {
        println!("Invalid bit rot option : {verb}");
        return Err(usage_error());
    };
    let volume = name.to_owned();
    let (request, done) = match (verb, scrub_action(verb, value)?) {
        (_, Some("status")) => (Request::Scrub { volume, starts: false }, String::new()),
        (_, Some("ondemand")) => {
            (Request::Scrub { volume, starts: true }, format!("scrubber started ondemand for volume {name}"))
        }
        (_, action) => {
            let change = parse(action.unwrap_or(verb), value)?;
            let done = describe(&change, name);
            (Request::Bitrot { volume, change }, done)
        }
    };
    match gluster.request(&request)? {
        Response::Refused(refusal) if gluster.options.is_xml => {
            Ok(xml::outcome(false, &refusal.0, Vec::new()))
        }
        Response::Refused(refusal) => Err(Failure::Refused(format!("Bitrot command failed : {refusal}"))),
        Response::Scrubs(servers) if done.is_empty() => {
            let volumes = gluster.volumes()?;
            let volume = volumes.iter().find(|volume| volume.name == name).ok_or_else(unexpected_response)?;
            Ok(if gluster.options.is_xml { status_xml(volume, &servers) } else { status(volume, &servers) })
        }
        Response::Scrubs(servers) => {
            servers.iter().flat_map(silent_bricks).for_each(|line| eprintln!("{line}"));
            Ok(format!("volume bitrot: {done}\n"))
        }
        Response::Done { .. } => Ok(format!("volume bitrot: {done}\n")),
        _ => Err(unexpected_response()),
    }
}

fn choice<'a>(
    value: Option<&str>,
    names: impl IntoIterator<Item = &'a str>,
    [missing, invalid]: [&str; 2],
) -> Result<&'a str, Failure> {
    let value = value.ok_or_else(|| Failure::Usage(missing.into()))?;
    expand_abbreviation(value, names).ok_or_else(|| Failure::Usage(invalid.into()))
}

fn scrub_action(verb: &str, value: Option<&str>) -> Result<Option<&'static str>, Failure> {
    let errors = ["Missing scrub value for bitrot option", "Invalid scrub option for bitrot"];
    (verb == "scrub").then(|| choice(value, ["pause", "resume", "status", "ondemand"], errors)).transpose()
}

fn parse(verb: &str, value: Option<&str>) -> Result<BitrotChange, Failure> {
    let count = |[missing, invalid]: [&str; 2]| {
        let number = value.ok_or_else(|| Failure::Usage(missing.into()))?.parse::<i32>().ok();
        number
            .filter(|number| *number > 0)
            .map(i32::unsigned_abs)
            .ok_or_else(|| Failure::Usage(invalid.into()))
    };
    Ok(match (verb, value) {
        ("enable", None) => BitrotChange::Enable,
        ("disable", None) => BitrotChange::Disable,
        ("pause", _) => BitrotChange::Pause,
        ("resume", _) => BitrotChange::Resume,
        ("scrub-throttle", _) => {
            let errors = [
                "Missing scrub-throttle value for bitrot option",
                "Invalid scrub-throttle option for bitrot",
            ];
            BitrotChange::Throttle(choice(value, THROTTLES.map(|(name, _)| name), errors)?.into())
        }
        ("scrub-frequency", _) => {
            let errors = ["Missing scrub-frequency value", "Invalid frequency option for bitrot"];
            BitrotChange::Frequency(choice(value, FREQUENCIES.map(|(name, _)| name), errors)?.into())
        }
        ("signing-time", _) => BitrotChange::SigningTime(count([
            "Missing signing-time value for bitrot option",
            "Expiry time  value should not be less than 1",
        ])?),
        ("signer-threads", _) => BitrotChange::SignerThreads(count([
            "Missing signer-thread value for bitrot option",
            "signer-thread count should not be less than 1",
        ])?),
        _ => return Err(usage_error()),
    })
}

fn describe(change: &BitrotChange, name: &str) -> String {
    match change {
        BitrotChange::Enable => format!("success bitrot enabled for volume {name}"),
        BitrotChange::Disable => format!("success bitrot disabled for volume {name}"),
        BitrotChange::Pause => format!("scrubber paused for volume {name}"),
        BitrotChange::Resume => format!("scrubber resumed for volume {name}"),
        BitrotChange::Throttle(to) => format!("scrub-throttle is set to {to} successfully for volume {name}"),
        BitrotChange::Frequency(to) => {
            format!("scrub-frequency is set to {to} successfully for volume {name}")
        }
        BitrotChange::SigningTime(_) | BitrotChange::SignerThreads(_) => "success".into(),
    }
}

fn silent_bricks(server: &ServerScrub) -> impl Iterator<Item = String> {
    let silent = server.bricks.iter().filter_map(|(path, report)| Some((path, report.as_ref().err()?)));
    silent.map(|(path, why)| format!("Brick {}:{path} is not scrubbed: {why}", server.host))
}

fn reports(server: &ServerScrub) -> impl Iterator<Item = (&str, &ScrubReport)> + Clone {
    server.bricks.iter().filter_map(|(path, report)| Some((path.as_str(), report.as_ref().ok()?)))
}

/// The sums over a server's bricks. Its scrub has ended when that of each brick has.
fn total(server: &ServerScrub) -> ScrubReport {
    let all = || reports(server).map(|(_, report)| report);
    let ends: Option<Vec<u64>> = all().map(|it| it.ended_s).collect();
    ScrubReport {
        is_running: all().any(|it| it.is_running),
        scrubbed_files: all().map(|it| it.scrubbed_files).fold(0, u64::saturating_add),
        skipped_files: all().map(|it| it.skipped_files).fold(0, u64::saturating_add),
        ended_s: ends.and_then(|ends| ends.into_iter().max()),
        duration_s: all().map(|it| it.duration_s).max().unwrap_or(0),
        damaged_count: all().map(|it| it.damaged_count).fold(0, u64::saturating_add),
        damaged: Vec::new(),
    }
}

fn end_time(report: &ScrubReport) -> Option<String> {
    Some(Timestamp::from_second(report.ended_s?.try_into().ok()?).ok()?.strftime("%F %T").to_string())
}

fn settings(volume: &Volume, servers: &[ServerScrub]) -> [String; 3] {
    let value = |key: &str| options::value(&volume.options, key);
    let activity = if servers.iter().any(|server| total(server).is_running) { "In Progress" } else { "Idle" };
    [
        format!("{} ({activity})", value(SCRUB).unwrap_or("Active")),
        value(THROTTLE).unwrap_or("lazy").to_owned(),
        value(FREQUENCY).unwrap_or("biweekly").to_owned(),
    ]
}

fn status(volume: &Volume, servers: &[ServerScrub]) -> String {
    let [state, impact, frequency] = settings(volume, servers);
    let logs =
        servers.iter().map(|server| server.logs.as_str()).find(|logs| !logs.is_empty()).unwrap_or_default();
    let mut text = format!(
        "\nVolume name : {}\n\nState of scrub: {state}\n\nScrub impact: {impact}\n\nScrub frequency: {frequency}\n\n\
         Bitrot error log location: {logs}/bitd.log\n\nScrubber error log location: {logs}/scrub.log\n\n",
        volume.name
    );
    for server in servers.iter().filter(|server| !server.bricks.is_empty()) {
        let report @ ScrubReport { scrubbed_files, skipped_files, duration_s: s, damaged_count, .. } =
            &total(server);
        let ended = end_time(report).unwrap_or_else(|| "Scrubber pending to complete.".into());
        let _ = write!(
            text,
            "\n{RULE}\n\nNode: {}\n\nNumber of Scrubbed files: {scrubbed_files}\n\nNumber of Skipped files: {skipped_files}\n\n\
             Last completed scrub time: {ended}\n\nDuration of last scrub (D:M:H:M:S): {}:{}:{}:{}\n\n\
             Error count: {damaged_count}\n\n",
            server.host,
            s / 86_400,
            s / 3600 % 24,
            s / 60 % 60,
            s % 60
        );
        if *damaged_count > 0 {
            text += "Corrupted object's [GFID]:\n\n";
        }
        for (brick, report) in reports(server) {
            for (gfid, path) in &report.damaged {
                let path =
                    path.as_ref().map(|path| format!("\n path: {}", path.escape_debug())).unwrap_or_default();
                let _ = writeln!(text, "{} ==> BRICK: {brick}{path}\n", Uuid::from_bytes(*gfid));
            }
        }
        silent_bricks(server).for_each(|line| _ = writeln!(text, "{line}\n"));
    }
    text + RULE + "\n\n"
}

fn status_xml(volume: &Volume, servers: &[ServerScrub]) -> String {
    let node = |server: &ServerScrub| {
        let report = total(server);
        let damaged = reports(server).flat_map(|(brick, report)| {
            report.damaged.iter().map(move |(gfid, path)| {
                let path = xml::text("path", path.as_deref().unwrap_or_default());
                xml::group(
                    "object",
                    [xml::text("gfid", Uuid::from_bytes(*gfid)), xml::text("brick", brick), path],
                )
            })
        });
        let fields = [
            xml::text("hostname", &server.host),
            xml::text("scrubbedFiles", report.scrubbed_files),
            xml::text("skippedFiles", report.skipped_files),
            xml::text("lastScrubTime", end_time(&report).unwrap_or_default()),
            xml::text("duration", report.duration_s),
            xml::text("errorCount", report.damaged_count),
        ];
        let silent = silent_bricks(server).map(|line| xml::text("warning", line));
        xml::group("node", fields.into_iter().chain(damaged).chain(silent))
    };
    let settings = ["state", "impact", "frequency"].into_iter().zip(settings(volume, servers));
    let head = settings.map(|(name, value)| xml::text(name, value));
    let all = [xml::text("volName", &volume.name)].into_iter().chain(head).chain(servers.iter().map(node));
    xml::done(vec![xml::group("scrubStatus", all)])
}
