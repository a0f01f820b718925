//! The `volume rebalance` and `volume remove-brick` commands.

use gluster_engine::admin::{Answer, Place, Request};
use gluster_engine::rebalance::{Mode, RemovalStep};

use crate::conversation::{Failure, Gluster, misused, out_of_turn};
use crate::patterns::meant;
use crate::xml::{self, group, text};
use crate::{bricks, tasks};

/// The XML `op` values `GF_DEFRAG_CMD_STOP` and `GF_DEFRAG_CMD_STATUS`.
const OP_STOP: u32 = 2;
const OP_STATUS: u32 = 3;

/// The note that `stop` prints below the status table.
fn stop_note(subject: &str, command: &str) -> String {
    format!(
        "{subject} process may be in the middle of a file migration.\nThe process will be fully stopped once the migration of the \
         file is complete.\nPlease check {command} process for completion before doing any further brick related tasks on the volume.\n"
    )
}

pub fn rebalance(gluster: &Gluster, name: &str, words: &[&str]) -> Result<String, Failure> {
    let volume = name.to_owned();
    let start = |mode| (Request::StartRebalance { volume: name.to_owned(), mode }, mode as u32);
    let (request, op) = match words {
        ["start"] => start(Mode::Migrate),
        ["start", "force"] => start(Mode::Force),
        ["fix-layout", "start"] => start(Mode::FixLayout),
        ["stop"] => (Request::RebalanceStatus { volume, stops: true }, OP_STOP),
        ["status"] => (Request::RebalanceStatus { volume, stops: false }, OP_STATUS),
        _ => return Err(misused()),
    };
    let success = format!("volume rebalance: {name}: success");
    match (gluster.ask(&request)?, gluster.options.is_xml) {
        (Answer::Refused(why), false) => {
            Err(Failure::Refused(format!("volume rebalance: {name}: failed: {why}")))
        }
        (Answer::Refused(why), true) if [OP_STOP, OP_STATUS].contains(&op) => {
            Err(Failure::Said(xml::answered("volRebalance", &why.0, Some(&why.0))))
        }
        (Answer::Refused(why), true) => {
            Ok(xml::outcome(false, &why.0, vec![group("volRebalance", [text("op", op)])]))
        }
        (Answer::Done { remark: Some(id) }, false) => Ok(format!(
            "{success}: Rebalance on {name} has been started successfully. Use rebalance status command to check status of the \
             rebalance process.\nID: {id}\n"
        )),
        (Answer::Done { remark: Some(id) }, true) => {
            Ok(xml::done(vec![group("volRebalance", [text("task-id", id), text("op", op)])]))
        }
        (Answer::Task(nodes), false) if op == OP_STOP => {
            Ok(format!("{}{success}: {}\n", tasks::table(&nodes), stop_note("rebalance", "rebalance")))
        }
        (Answer::Task(nodes), false) => Ok(format!("{}{success}\n", tasks::table(&nodes))),
        (Answer::Task(nodes), true) => {
            Ok(xml::done(vec![group("volRebalance", tasks::xml_table(&nodes, Some(op)))]))
        }
        _ => Err(out_of_turn()),
    }
}

pub fn remove_brick(gluster: &Gluster, name: &str, words: &[&str]) -> Result<String, Failure> {
    let (replicas, words) = match words {
        ["replica", count, rest @ ..] if !rest.is_empty() => {
            let count = count.parse().ok().filter(|count| *count > 0);
            let refused =
                || Failure::Misused("replica count should be greater than 0 in case of remove-brick".into());
            (Some(count.ok_or_else(refused)?), rest)
        }
        [_, _, ..] => (None, words),
        _ => return Err(misused()),
    };
    bricks::confirm_two(gluster, replicas, words)?;
    let (last, words) = words.split_last().ok_or_else(misused)?;
    let (step, verb) =
        match meant(last, ["start", "stop", "status", "commit", "force"]).ok_or_else(misused)? {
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
    let answer = gluster.ask(&Request::RemoveBricks { volume: name.to_owned(), bricks, replicas, step })?;
    if gluster.options.is_xml { removal_xml(answer, verb) } else { removal_text(answer, step, verb) }
}

fn distinct(words: &[&str]) -> Result<Vec<Place>, Failure> {
    let mut places = Vec::new();
    for word in words {
        let place = bricks::one(word)?;
        if places.contains(&place) {
            return Err(Failure::Misused(format!("Duplicate bricks found {place}")));
        }
        places.push(place);
    }
    if places.is_empty() { Err(Failure::Misused("No bricks specified".into())) } else { Ok(places) }
}

fn removal_text(answer: Answer, step: RemovalStep, verb: &str) -> Result<String, Failure> {
    let success = format!("volume remove-brick {verb}: success\n");
    match (answer, step) {
        (Answer::Refused(why), _) => {
            Err(Failure::Refused(format!("volume remove-brick {verb}: failed: {why}")))
        }
        (Answer::Task(nodes), RemovalStep::Stop) => {
            Ok(tasks::table(&nodes) + &stop_note("'remove-brick'", "remove-brick"))
        }
        (Answer::Task(nodes), _) => Ok(tasks::table(&nodes)),
        (Answer::Done { remark: Some(id) }, RemovalStep::Start) => Ok(format!("{success}ID: {id}\n")),
        (Answer::Done { .. }, RemovalStep::Commit) => Ok(format!(
            "{success}Check the removed bricks to ensure all files are migrated.\nIf files with data are found on the brick path, \
             copy them via a gluster mount point before re-purposing the removed brick. \n"
        )),
        (Answer::Done { .. }, _) => Ok(success),
        _ => Err(out_of_turn()),
    }
}

fn removal_xml(answer: Answer, verb: &str) -> Result<String, Failure> {
    let (is_done, message, inside) = match answer {
        Answer::Refused(why) => (false, why.0, Vec::new()),
        Answer::Task(nodes) => (true, String::new(), tasks::xml_table(&nodes, None)),
        Answer::Done { remark } => (
            true,
            format!("Remove Brick {verb} successful"),
            Vec::from_iter(remark.map(|id| text("task-id", id))),
        ),
        _ => return Err(out_of_turn()),
    };
    Ok(xml::outcome(is_done, &message, vec![group("volRemoveBrick", inside)]))
}
