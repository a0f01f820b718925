//! The `volume rebalance` and `volume remove-brick` commands.

use gluster_api::rebalance::{RebalanceMode, RemovalStep};
use gluster_api::{BrickSpec, Request, Response};

use crate::session::{Cli, Failure, unexpected_response, usage_error};
use crate::syntax::expand_abbreviation;
use crate::xml::{self, group, text};
use crate::{bricks, tasks};

/// The XML `op` values `GF_DEFRAG_CMD_STOP` and `GF_DEFRAG_CMD_STATUS`.
const OP_STOP: u32 = 2;
const OP_STATUS: u32 = 3;

/// The warning that `rebalance … stop` and `remove-brick … stop` print below the status table: a file may
/// still be migrating.
fn stop_note(subject: &str, command: &str) -> String {
    format!(
        "{subject} process may be in the middle of a file migration.\nThe process will be fully stopped once the migration of the \
         file is complete.\nPlease check {command} process for completion before doing any further brick related tasks on the volume.\n"
    )
}

/// The table has no row for a server that does not answer, so the others' rows could pass for the end of the task.
fn warn_of_omitted_servers(gluster: &Cli, name: &str, answer: &Response) -> Result<(), Failure> {
    let Response::Task(nodes) = answer else { return Ok(()) };
    let Some(volume) = gluster.volumes()?.into_iter().find(|volume| volume.name == name) else {
        return Ok(());
    };
    for server in volume.task.iter().flat_map(|task| &task.servers) {
        if nodes.iter().all(|node| node.server != *server)
            && let Some(brick) = volume.bricks.iter().find(|brick| brick.server == *server)
        {
            eprintln!("Warning: {} does not answer, so the table omits its part of the task.", brick.host);
        }
    }
    Ok(())
}

pub fn rebalance(gluster: &Cli, name: &str, words: &[&str]) -> Result<String, Failure> {
    let volume = name.to_owned();
    let start = |mode| (Request::StartRebalance { volume: name.to_owned(), mode }, mode as u32);
    let (request, op) = match words {
        ["start"] => start(RebalanceMode::Migrate),
        ["start", "force"] => start(RebalanceMode::Force),
        ["fix-layout", "start"] => start(RebalanceMode::FixLayout),
        ["stop"] => (Request::RebalanceStatus { volume, stops: true }, OP_STOP),
        ["status"] => (Request::RebalanceStatus { volume, stops: false }, OP_STATUS),
        _ => return Err(usage_error()),
    };
    let success = format!("volume rebalance: {name}: success");
    let answer = gluster.request(&request)?;
    if op == OP_STATUS {
        warn_of_omitted_servers(gluster, name, &answer)?;
    }
    match (answer, gluster.options.is_xml) {
        (Response::Refused(refusal), false) => {
            Err(Failure::Refused(format!("volume rebalance: {name}: failed: {refusal}")))
        }
        (Response::Refused(refusal), true) if [OP_STOP, OP_STATUS].contains(&op) => {
            Err(Failure::Stdout(xml::operation_result("volRebalance", &refusal.0, Some(&refusal.0))))
        }
        (Response::Refused(refusal), true) => {
            Ok(xml::outcome(false, &refusal.0, vec![group("volRebalance", [text("op", op)])]))
        }
        (Response::Done { remark: Some(id) }, false) => Ok(format!(
            "{success}: Rebalance on {name} has been started successfully. Use rebalance status command to check status of the \
             rebalance process.\nID: {id}\n"
        )),
        (Response::Done { remark: Some(id) }, true) => {
            Ok(xml::done(vec![group("volRebalance", [text("task-id", id), text("op", op)])]))
        }
        (Response::Task(nodes), false) if op == OP_STOP => {
            Ok(format!("{}{success}: {}\n", tasks::table(&nodes), stop_note("rebalance", "rebalance")))
        }
        (Response::Task(nodes), false) => Ok(format!("{}{success}\n", tasks::table(&nodes))),
        (Response::Task(nodes), true) => {
            Ok(xml::done(vec![group("volRebalance", tasks::xml_table(&nodes, Some(op)))]))
        }
        _ => Err(unexpected_response()),
    }
}

pub fn remove_brick(gluster: &Cli, name: &str, words: &[&str]) -> Result<String, Failure> {
    let (replicas, words) = match words {
        ["replica", count, rest @ ..] if !rest.is_empty() => {
            let count = count.parse().ok().filter(|count| *count > 0);
            let refused =
                || Failure::Usage("replica count should be greater than 0 in case of remove-brick".into());
            (Some(count.ok_or_else(refused)?), rest)
        }
        [_, _, ..] => (None, words),
        _ => return Err(usage_error()),
    };
    bricks::confirm_replica_2(gluster, replicas, words)?;
    let (last, words) = words.split_last().ok_or_else(usage_error)?;
    let (step, verb) = match expand_abbreviation(last, ["start", "stop", "status", "commit", "force"])
        .ok_or_else(usage_error)?
    {
        verb @ "start" => (RemovalStep::Start, verb),
        verb @ "stop" => (RemovalStep::Stop, verb),
        verb @ "status" => (RemovalStep::Status, verb),
        verb @ "commit" => (RemovalStep::Commit, verb),
        _ => (RemovalStep::Force, "commit force"),
    };
    let bricks = distinct(words)?;
    if step == RemovalStep::Force {
        gluster.confirm(
            "Remove-brick force will not migrate files from the removed bricks, so they will no longer be available on the \
             volume.\nDo you want to continue?",
        )?;
    }
    let request = Request::RemoveBricks { volume: name.to_owned(), bricks, replicas, step };
    let answer = if step == RemovalStep::Force && replicas.is_some() {
        gluster.comparing_bricks(|gluster| gluster.request(&request))?
    } else {
        gluster.request(&request)?
    };
    if step == RemovalStep::Status {
        warn_of_omitted_servers(gluster, name, &answer)?;
    }
    if gluster.options.is_xml { removal_xml(answer, verb) } else { removal_text(answer, step, verb) }
}

fn distinct(words: &[&str]) -> Result<Vec<BrickSpec>, Failure> {
    let mut distinct_bricks = Vec::new();
    for word in words {
        let spec = bricks::require_brick(word)?;
        if distinct_bricks.contains(&spec) {
            return Err(Failure::Usage(format!("Duplicate bricks found {spec}")));
        }
        distinct_bricks.push(spec);
    }
    if distinct_bricks.is_empty() {
        Err(Failure::Usage("No bricks specified".into()))
    } else {
        Ok(distinct_bricks)
    }
}

fn removal_text(answer: Response, step: RemovalStep, verb: &str) -> Result<String, Failure> {
    let success = format!("volume remove-brick {verb}: success\n");
    match (answer, step) {
        (Response::Refused(refusal), _) => {
            Err(Failure::Refused(format!("volume remove-brick {verb}: failed: {refusal}")))
        }
        (Response::Task(nodes), RemovalStep::Stop) => {
            Ok(tasks::table(&nodes) + &stop_note("'remove-brick'", "remove-brick"))
        }
        (Response::Task(nodes), _) => Ok(tasks::table(&nodes)),
        (Response::Done { remark: Some(id) }, RemovalStep::Start) => Ok(format!("{success}ID: {id}\n")),
        (Response::Done { .. }, RemovalStep::Commit) => Ok(format!(
            "{success}Check the removed bricks to ensure all files are migrated.\nIf files with data are found on the brick path, \
             copy them via a gluster mount point before re-purposing the removed brick. \n"
        )),
        (Response::Done { .. }, _) => Ok(success),
        _ => Err(unexpected_response()),
    }
}

fn removal_xml(answer: Response, verb: &str) -> Result<String, Failure> {
    let (is_done, message, inside) = match answer {
        Response::Refused(refusal) => (false, refusal.0, Vec::new()),
        Response::Task(nodes) => (true, String::new(), tasks::xml_table(&nodes, None)),
        Response::Done { remark } => (
            true,
            format!("Remove Brick {verb} successful"),
            Vec::from_iter(remark.map(|id| text("task-id", id))),
        ),
        _ => return Err(unexpected_response()),
    };
    Ok(xml::outcome(is_done, &message, vec![group("volRemoveBrick", inside)]))
}
