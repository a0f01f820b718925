//! The `volume heal` commands.

use std::os::unix::process::CommandExt;
use std::process::Command;

use gluster_api::outcome::HEAL_UNDECIDED;
use gluster_api::{BrickSpec, HealFeature, ProcessRole, ProcessStatus, Request, Response};
use gluster_format::crawl::CrawlEvent;

use super::status;
use crate::bricks;
use crate::session::{Cli, Failure, unexpected_response, usage_error};

/// Runs `volume heal VOLUME …` and returns its output.
///
/// # Errors
/// If the arguments are invalid or the command fails.
pub fn heal(gluster: &Cli, name: &str, words: &[&str]) -> Result<String, Failure> {
    let volume = name.to_owned();
    let switched = |what, is_on, title: &str| {
        let request = Request::SetHealing { volume: volume.clone(), what, is_on };
        execute_and_format(gluster, &request, name, title, "")
    };
    match words {
        [] | ["full"] => {
            let (is_full, what) = if words.is_empty() { (false, "index") } else { (true, "full") };
            let title = format!("Launching heal operation to perform {what} self heal");
            let hint = "\nUse heal info commands to check status.";
            execute_and_format(gluster, &Request::Heal { volume, is_full }, name, &title, hint)
        }
        ["enable"] => switched(HealFeature::Daemon, true, "Enable heal"),
        ["disable"] => switched(HealFeature::Daemon, false, "Disable heal"),
        ["granular-entry-heal", "enable"] => {
            glfsheal(gluster, name, &["granular-entry-heal-op"], false)?;
            switched(HealFeature::Granular, true, "Enable granular entry heal")
        }
        ["granular-entry-heal", "disable"] => {
            switched(HealFeature::Granular, false, "Disable granular entry heal")
        }
        ["info"] => glfsheal(gluster, name, &[], true),
        ["info", "summary"] => glfsheal(gluster, name, &["info-summary"], true),
        ["info", "split-brain"] => glfsheal(gluster, name, &["split-brain-info"], true),
        ["split-brain", how @ ("bigger-file" | "latest-mtime"), file] => {
            glfsheal(gluster, name, &[how, file], false)
        }
        ["split-brain", "source-brick", brick, file @ ..] if file.len() < 2 => {
            let brick = bricks::require_brick(brick)?.to_string();
            glfsheal(gluster, name, &[&["source-brick", &brick], file].concat(), false)
        }
        ["statistics"] => statistics(gluster, name),
        ["statistics", "heal-count"] => heal_count(gluster, name, None),
        ["statistics", "heal-count", "replica", brick] => {
            heal_count(gluster, name, Some(&bricks::require_brick(brick)?))
        }
        _ => Err(usage_error()),
    }
}

fn execute_and_format(
    gluster: &Cli,
    request: &Request,
    name: &str,
    title: &str,
    hint: &str,
) -> Result<String, Failure> {
    match gluster.execute(request)? {
        Ok(remark) => {
            remark.inspect(|remark| eprintln!("{remark}"));
            Ok(format!("{title} on volume {name} has been successful {hint}\n"))
        }
        Err(refusal) => {
            Err(Failure::Refused(format!("{title} on volume {name} has been unsuccessful:\n{refusal}")))
        }
    }
}

/// Runs this executable as `glfsheal`, which connects to the bricks and prints its own output.
fn glfsheal(gluster: &Cli, name: &str, about: &[&str], is_query: bool) -> Result<String, Failure> {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("lockstep").args(["glfsheal", name]).args(about);
    if gluster.options.is_xml && is_query {
        command.arg("--xml");
    }
    command.arg("glusterd-sock").arg(&gluster.options.socket);
    let status = command.status().map_err(|error| Failure::Refused(format!("glfsheal: {error}")))?;
    if status.success() {
        return Ok(String::new());
    }
    if status.code() == Some(HEAL_UNDECIDED.into()) {
        return Err(Failure::Exit(String::new(), 1));
    }
    let message = if gluster.options.is_xml { "" } else { "Volume heal failed.\n" };
    Err(Failure::Exit(message.to_owned(), status.code().unwrap_or(1) as u8))
}

/// `volume heal … statistics`: the recent crawls of each brick's self-heal daemon.
fn statistics(gluster: &Cli, name: &str) -> Result<String, Failure> {
    let title = format!("Gathering crawl statistics on volume {name} has been");
    let bricks = match gluster.request(&Request::Crawls { volume: name.to_owned() })? {
        Response::Crawls(bricks) => bricks,
        Response::Refused(refusal) => {
            return Err(Failure::Refused(format!("{title} unsuccessful:\n{refusal}")));
        }
        _ => return Err(unexpected_response()),
    };
    let mut text = format!("{title} successful \n");
    for (number, (BrickSpec { host, .. }, crawls)) in bricks.into_iter().enumerate() {
        text += &format!("{:-<48}\n\nCrawl statistics for brick no {number}\nHostname of brick {host}\n", "");
        for CrawlEvent { kind, start, end, healed, split, failed } in crawls {
            let end = end
                .map_or_else(|| "Crawl is in progress".into(), |end| format!("Ending time of crawl: {end}"));
            text += &format!(
                "\nStarting time of crawl: {start}\n{end}\nType of crawl: {kind}\nNo. of entries healed: {healed}\n\
                 No. of entries in split-brain: {split}\nNo. of heal failed entries: {failed}\n"
            );
        }
    }
    Ok(text)
}

/// `volume heal … statistics heal-count`: the heal index size of every brick, or of the replica set that
/// contains `of`.
fn heal_count(gluster: &Cli, name: &str, of: Option<&BrickSpec>) -> Result<String, Failure> {
    let title = if of.is_none() {
        "Gathering count of entries to be healed"
    } else {
        "Gathering count of entries to be healed per replica"
    };
    let refused = |reason: String| {
        Failure::Refused(format!("{title} on volume {name} has been unsuccessful:\n{reason}"))
    };
    let volumes = gluster.volumes()?;
    let volume = volumes.into_iter().find(|volume| volume.name == name);
    let volume = volume.ok_or_else(|| refused(format!("Volume {name} does not exist")))?;
    volume.require_heal_statistics().map_err(|refusal| refused(refusal.0))?;
    let processes = status::processes(gluster, name, true).map_err(|failure| match failure {
        Failure::Refused(reason) => refused(format!("{reason}.")),
        other => other,
    })?;
    let mut text = format!("{title} on volume {name} has been successful \n");
    for set in volume.sets() {
        if of.is_some_and(|of| !set.iter().any(|brick| BrickSpec::from(brick) == *of)) {
            continue;
        }
        for brick in set {
            let spec = BrickSpec::from(brick);
            let is_it =
                |status: &&ProcessStatus| matches!(&status.role, ProcessRole::Brick(own) if *own == spec);
            let running = processes.iter().find(is_it).filter(|status| status.pid.is_some());
            text += &match running.and_then(|status| status.pending_heals) {
                Some(count) => format!("\nBrick {spec}\nNumber of entries: {count}\n"),
                None => format!(
                    "\nBrick {spec}\nStatus: Brick is not connected\nNo gathered input for this brick\n"
                ),
            };
        }
    }
    Ok(text)
}
