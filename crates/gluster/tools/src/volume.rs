//! The `gluster volume` commands.

mod bitrot;
mod brick_tables;
mod healing;
mod info;
mod profiling;
mod quota;
mod quota_listing;
mod rebalancing;
mod set;
mod status;

use gluster_api::{Geometry, Request};

use crate::bricks::{self, ReplicaOptions};
use crate::session::{Cli, Failure, usage_error};
use crate::{names, syntax, xml};

/// Runs the subcommand `verb` of `gluster volume` with the arguments `rest`, and returns the text to print.
///
/// # Errors
/// If the arguments are invalid or the command fails.
pub fn command(gluster: &Cli, verb: &str, rest: &[&str]) -> Result<String, Failure> {
    match (verb, rest) {
        ("help", _) => Ok(syntax::help("volume", syntax::VOLUME)),
        ("list", _) => info::list(gluster),
        ("info", [] | ["all"]) => info::info(gluster, None),
        ("info", [name]) => info::info(gluster, Some(name)),
        ("get", [name, key]) => info::get(gluster, name, key),
        ("set", ["help"]) => Ok(info::set_help(gluster)),
        ("set", [name, words @ ..]) => set::set(gluster, name, words),
        ("reset", [name]) => set::reset(gluster, name, None, false),
        ("reset", [name, "force"]) => set::reset(gluster, name, None, true),
        ("reset", [name, key]) => set::reset(gluster, name, Some(key), false),
        ("reset", [name, key, "force"]) => set::reset(gluster, name, Some(key), true),
        ("status", _) => status::status(gluster, rest),
        ("heal", [name, rest @ ..]) => healing::heal(gluster, name, rest),
        ("profile", [name, what, rest @ ..]) => profiling::profile(gluster, name, what, rest),
        ("top", [name, what, rest @ ..]) => profiling::top(gluster, name, what, rest),
        ("quota", ["help", ..]) => Ok(syntax::help("quota", syntax::QUOTA)),
        ("quota", [name, verb, rest @ ..]) => quota::quota(gluster, name, verb, rest),
        ("inode-quota", [name, verb]) => quota::inode_quota(gluster, name, verb),
        ("bitrot", ["help"]) => Ok(syntax::help("bitrot", syntax::BITROT)),
        ("bitrot", [name, verb, value @ ..]) if value.len() < 2 => {
            bitrot::bitrot(gluster, name, verb, value.first().copied())
        }
        ("log", [name, "rotate"]) => rotate_log(gluster, name, None),
        ("log", [name, "rotate", brick]) => rotate_log(gluster, name, Some(brick)),
        ("statedump", [name, about @ ..]) => statedump(gluster, name, about),
        ("clear-locks", [name, path, about @ ..]) if (3..=4).contains(&about.len()) => {
            clear_locks(gluster, name, path, about)
        }
        ("create", [name, rest @ ..]) => create(gluster, name, rest),
        ("start", [name]) => start(gluster, name, false),
        ("start", [name, "force"]) => start(gluster, name, true),
        ("stop", [name]) => stop(gluster, name, false),
        ("stop", [name, "force"]) => stop(gluster, name, true),
        ("delete", [name]) => delete(gluster, name),
        ("add-brick", [name, rest @ ..]) => add_brick(gluster, name, rest),
        ("remove-brick", [name, rest @ ..]) => rebalancing::remove_brick(gluster, name, rest),
        ("rebalance", [name, rest @ ..]) => rebalancing::rebalance(gluster, name, rest),
        ("replace-brick", [name, old, new, rest @ ..]) => replace_brick(gluster, name, old, new, rest),
        ("reset-brick", [name, old, rest @ ..]) => reset_brick(gluster, name, old, rest),
        ("sync", [host] | [host, "all"]) => sync(gluster, host, None),
        ("sync", [host, name]) => sync(gluster, host, Some(name)),
        _ => Err(usage_error()),
    }
}

/// The messages with which a `gluster volume` command reports success or failure, in text and XML output.
struct Messages<'a> {
    /// The command's name in a failure message, such as `volume set`.
    command: &'a str,
    /// The complete text that the `gluster volume` command prints on success.
    done: &'a str,
    /// The value of the `cliOp` element in XML output. If `None`, the whole result goes into `opErrstr`.
    element: Option<&'static str>,
    /// The value of the XML `output` element on success.
    output: &'a str,
    /// The value of the XML `output` element on failure. If `None`, the element repeats the error message.
    refused: Option<&'a str>,
}

/// Sends a request and formats its result. With `--xml`, a refusal is reported in the document and the exit
/// status is 0.
fn execute_and_format(gluster: &Cli, request: &Request, words: &Messages<'_>) -> Result<String, Failure> {
    let outcome = gluster.execute(request)?;
    if let Ok(Some(remark)) = &outcome
        && matches!(
            request,
            Request::Start { .. }
                | Request::AddBricks { .. }
                | Request::ReplaceBrick { .. }
                | Request::ResetBrick { .. }
                | Request::CommitBrick { .. }
        )
    {
        eprintln!("{remark}");
    }
    if gluster.options.is_xml {
        let refusal = outcome.err().map(|refusal| refusal.0);
        let output = match &refusal {
            Some(refusal) => words.refused.unwrap_or(refusal),
            None => words.output,
        };
        return Ok(match words.element {
            Some(element) => xml::operation_result(element, output, refusal.as_deref()),
            None => xml::message(refusal.is_none(), output),
        });
    }
    match outcome {
        Ok(Some(remark)) if matches!(request, Request::Set { .. } | Request::Reset { .. }) => {
            Ok(format!("{}{remark}\n", words.done))
        }
        Ok(_) => Ok(words.done.to_owned()),
        Err(refusal) => Err(Failure::Refused(format!("{}: failed: {refusal}", words.command))),
    }
}

/// Sends a request that creates, starts, stops or deletes a volume, and formats its result.
fn execute_on_volume(
    gluster: &Cli,
    request: &Request,
    verb: &str,
    element: &'static str,
    name: &str,
    done: &str,
) -> Result<String, Failure> {
    let known = || gluster.volumes().unwrap_or_default().into_iter().find(|volume| volume.name == name);
    let before = if gluster.options.is_xml { known() } else { None };
    match gluster.execute(request)? {
        Ok(_) if gluster.options.is_xml => Ok(before
            .or_else(known)
            .map_or_else(|| xml::message(true, ""), |volume| xml::volume_result(element, &volume))),
        Ok(_) => Ok(done.to_owned()),
        Err(refusal) if gluster.options.is_xml => Ok(xml::message(false, &refusal.0)),
        Err(refusal) => Err(Failure::Refused(format!("volume {verb}: {name}: failed: {refusal}"))),
    }
}

fn rotate_log(gluster: &Cli, name: &str, brick: Option<&str>) -> Result<String, Failure> {
    let brick = brick.map(|word| {
        let refused = || format!("wrong brick type: {word}, use <HOSTNAME>:<export-dir-abs-path>");
        bricks::parse_brick(word).ok_or_else(|| Failure::Refused(refused()))
    });
    let request = Request::RotateLogs { volume: name.to_owned(), brick: brick.transpose()? };
    let words = Messages {
        command: "volume log-rotate",
        done: "volume log-rotate: success\n",
        element: Some("volLogRotate"),
        output: "log rotate successful",
        refused: None,
    };
    execute_and_format(gluster, &request, &words)
}

/// `volume statedump`. Lockstep's bricks always dump everything, whichever sections are requested.
fn statedump(gluster: &Cli, name: &str, about: &[&str]) -> Result<String, Failure> {
    const PARTS: [&str; 12] = [
        "all", "nfs", "mem", "iobuf", "callpool", "priv", "fd", "inode", "history", "inodectx", "fdctx",
        "quotad",
    ];
    if about.first() == Some(&"client") {
        return Err(Failure::Refused(
            "glusterd cannot request a statedump from a client: send the client SIGUSR1".into(),
        ));
    }
    if about.first() == Some(&"quotad") {
        return Err(Failure::Refused(
            "Lockstep's quotad writes no statedump: `gluster volume quota VOLNAME list` shows the figures"
                .into(),
        ));
    }
    if !about.iter().all(|part| syntax::expand_abbreviation(part, PARTS).is_some()) {
        println!("Error parsing options");
        return Err(usage_error());
    }
    let words = Messages {
        command: "volume statedump",
        done: "volume statedump: success\n",
        element: Some("volStatedump"),
        output: "Volume statedump successful",
        refused: None,
    };
    execute_and_format(gluster, &Request::Statedump { volume: name.to_owned() }, &words)
}

fn clear_locks(gluster: &Cli, name: &str, path: &str, about: &[&str]) -> Result<String, Failure> {
    let [
        "kind",
        kind @ ("blocked" | "granted" | "all"),
        lock_type @ ("inode" | "entry" | "posix"),
        only @ ..,
    ] = about
    else {
        println!("Error parsing options");
        return Err(usage_error());
    };
    let locks = only.iter().fold(format!("t{lock_type}.k{kind}"), |locks, only| format!("{locks}.{only}"));
    match gluster.execute(&Request::ClearLocks { volume: name.to_owned(), path: path.to_owned(), locks })? {
        Ok(summary) => Ok(format!("Volume clear-locks successful\n{}\n", summary.unwrap_or_default())),
        Err(refusal) => Err(Failure::Refused(format!("Volume clear-locks unsuccessful\n{refusal}"))),
    }
}

/// Splits off a trailing `force`.
fn split_force<'a>(words: &'a [&'a str]) -> (&'a [&'a str], bool) {
    match words {
        [words @ .., "force"] => (words, true),
        words => (words, false),
    }
}

fn create(gluster: &Cli, name: &str, words: &[&str]) -> Result<String, Failure> {
    names::check(name)?;
    let (ReplicaOptions { replicas, has_arbiter, has_thin_arbiter, disperse }, words) =
        bricks::parse_replica_options(words)?;
    bricks::confirm_replica_2(gluster, replicas.filter(|_| !has_thin_arbiter), words)?;
    let (words, force) = split_force(words);
    let done = if gluster.is_era_2013 {
        format!("Creation of volume {name} has been successful. Please start the volume to access data.\n")
    } else {
        format!("volume create: {name}: success: please start the volume to access data\n")
    };
    if let (true, [words @ .., thin_arbiter]) = (has_thin_arbiter, words) {
        let request = Request::CreateWithThinArbiter {
            volume: name.to_owned(),
            bricks: bricks::parse_bricks(words)?,
            thin_arbiter: bricks::require_brick(thin_arbiter)?,
            force: force || gluster.forces_bricks(),
        };
        return execute_on_volume(gluster, &request, "create", "volCreate", name, &done);
    }
    let bricks = bricks::parse_bricks(words)?;
    let geometry = match disperse {
        Some(counts) => counts.geometry(bricks.len() as u32, |question| gluster.confirm(question))?,
        None => Geometry::Replicated { replicas: replicas.unwrap_or(1), has_arbiter },
    };
    let request = Request::Create {
        volume: name.to_owned(),
        geometry,
        bricks,
        force: force || gluster.forces_bricks(),
    };
    execute_on_volume(gluster, &request, "create", "volCreate", name, &done)
}

fn start(gluster: &Cli, name: &str, force: bool) -> Result<String, Failure> {
    let done = if gluster.is_era_2013 {
        format!("Starting volume {name} has been successful\n")
    } else {
        format!("volume start: {name}: success\n")
    };
    let request = Request::Start { volume: name.to_owned(), force };
    execute_on_volume(gluster, &request, "start", "volStart", name, &done)
}

fn stop(gluster: &Cli, name: &str, force: bool) -> Result<String, Failure> {
    gluster.confirm("Stopping volume will make its data inaccessible. Do you want to continue?")?;
    let done = if gluster.is_era_2013 {
        format!("Stopping volume {name} has been successful\n")
    } else {
        format!("volume stop: {name}: success\n")
    };
    let request = Request::Stop { volume: name.to_owned(), force };
    execute_on_volume(gluster, &request, "stop", "volStop", name, &done)
}

fn delete(gluster: &Cli, name: &str) -> Result<String, Failure> {
    gluster
        .confirm("Deleting volume will erase all information about the volume. Do you want to continue?")?;
    let done = if gluster.is_era_2013 {
        format!("Deleting volume {name} has been successful\n")
    } else {
        format!("volume delete: {name}: success\n")
    };
    let request = Request::Delete { volume: name.to_owned() };
    execute_on_volume(gluster, &request, "delete", "volDelete", name, &done)
}

fn add_brick(gluster: &Cli, name: &str, words: &[&str]) -> Result<String, Failure> {
    let (ReplicaOptions { replicas, has_arbiter, has_thin_arbiter, disperse }, rest) =
        bricks::parse_replica_options(words)?;
    // Neither the counts of a dispersed volume nor a thin arbiter can change, so their keywords are read as bricks.
    let words: &[&str] = if disperse.is_some() || has_thin_arbiter { words } else { rest };
    bricks::confirm_replica_2(gluster, replicas, words)?;
    let (words, force) = split_force(words);
    let request = Request::AddBricks {
        volume: name.to_owned(),
        replicas,
        has_arbiter,
        bricks: bricks::parse_bricks(words)?,
        force: force || gluster.forces_bricks(),
    };
    let words = Messages {
        command: "volume add-brick",
        done: "volume add-brick: success\n",
        element: Some("volAddBrick"),
        output: "Add Brick successful",
        refused: None,
    };
    execute_and_format(gluster, &request, &words)
}

fn sync(gluster: &Cli, host: &str, name: Option<&str>) -> Result<String, Failure> {
    gluster.confirm(
        "Sync volume may make data inaccessible while the sync is in progress. Do you want to continue?",
    )?;
    let words = Messages {
        command: "volume sync",
        done: "volume sync: success\n",
        element: Some("volSync"),
        output: "volume sync: success",
        refused: None,
    };
    execute_and_format(
        gluster,
        &Request::Sync { host: host.to_owned(), volume: name.map(str::to_owned) },
        &words,
    )
}

/// Sends a `replace-brick` or `reset-brick` request and formats its result.
fn execute_on_brick(gluster: &Cli, request: &Request, command: &str, what: &str) -> Result<String, Failure> {
    let output = format!("{command} {what} operation successful");
    let words = Messages {
        command: &format!("volume {command}"),
        done: &format!("volume {command}: success: {output}\n"),
        element: None,
        output: &output,
        refused: None,
    };
    gluster.comparing_bricks(|gluster| execute_and_format(gluster, request, &words))
}

fn replace_brick(gluster: &Cli, name: &str, old: &str, new: &str, rest: &[&str]) -> Result<String, Failure> {
    let [verb, force] = rest else { return Err(usage_error()) };
    let volume = name.to_owned();
    let old = bricks::require_brick(old)?;
    let new = bricks::require_brick(new)?;
    if [*verb, *force] != ["commit", "force"] {
        return Err(Failure::Usage(format!(
            "Invalid option '{verb}' '{force}' for replace-brick. Please enter valid replace-brick command"
        )));
    }
    execute_on_brick(gluster, &Request::ReplaceBrick { volume, old, new }, "replace-brick", "commit force")
}

fn reset_brick(gluster: &Cli, name: &str, old: &str, rest: &[&str]) -> Result<String, Failure> {
    let volume = name.to_owned();
    let (new, what) = match rest {
        ["start"] => {
            let request = Request::ResetBrick { volume, brick: bricks::require_brick(old)? };
            return execute_on_brick(gluster, &request, "reset-brick", "start");
        }
        [new, "commit"] => (new, "commit"),
        [new, "commit", "force"] => (new, "commit force"),
        [word] | [_, word] => return Err(invalid_reset(word)),
        [_, verb, force] => return Err(invalid_reset(&format!("{verb} {force}"))),
        _ => return Err(usage_error()),
    };
    let force = what != "commit";
    let request = Request::CommitBrick {
        volume,
        old: bricks::require_brick(old)?,
        new: bricks::require_brick(new)?,
        force,
    };
    execute_on_brick(gluster, &request, "reset-brick", what)
}

fn invalid_reset(words: &str) -> Failure {
    Failure::Usage(format!(
        "Invalid option '{words}' for reset-brick. Please enter valid reset-brick command"
    ))
}
