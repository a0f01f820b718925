//! The `volume status` command.

use gluster_api::rebalance::{NodeState, aggregate};
use gluster_api::{
    BrickSpec, BrickTable, ProcessRole, ProcessStatus, Request, Response, Volume, VolumeState,
};

use super::brick_tables::{self, BrickWithTable};
use crate::session::{Cli, Failure, unexpected_response, usage_error};
use crate::syntax::expand_abbreviation;
use crate::xml::StatusView;
use crate::{text, xml};

/// The keywords that select what upstream's `volume status` shows.
const VIEWS: [&str; 8] = ["detail", "mem", "clients", "fd", "inode", "callpool", "tasks", "client-list"];

/// The keywords that select an internal table of the bricks.
const TABLES: [(&str, BrickTable); 4] = [
    ("mem", BrickTable::Memory),
    ("inode", BrickTable::Inodes),
    ("fd", BrickTable::Descriptors),
    ("callpool", BrickTable::Calls),
];

/// Runs `volume status` and returns its output.
///
/// # Errors
/// If the arguments are invalid, the volume is not started, or `glusterd` does not respond.
pub fn status(gluster: &Cli, words: &[&str]) -> Result<String, Failure> {
    let about = |word: &str| expand_abbreviation(word, VIEWS);
    let invalid = |word: &str| Failure::Usage(format!("{word} is not a valid status option"));
    let (name, only, about) = match words {
        [] => ("all", None, None),
        [name] => (*name, None, None),
        [name, word] => match about(word) {
            Some(about) => (*name, None, Some(about)),
            None if *name == "all" => return Err(invalid(word)),
            None => (*name, Some(*word), None),
        },
        ["all", ..] => return Err(Failure::Usage("Cannot specify brick/nfs for \"all\"".into())),
        [name, only, word] => (*name, Some(*only), Some(about(word).ok_or_else(|| invalid(word))?)),
        _ => return Err(usage_error()),
    };
    let table = TABLES.iter().find(|(word, _)| about == Some(word)).map(|(_, table)| *table);
    if let (Some(_), Some(daemon @ ("shd" | "quotad" | "bitd" | "scrub"))) = (table, only) {
        return Err(Failure::Refused(format!(
            "Lockstep shows these tables only for bricks, not for {daemon}"
        )));
    }
    let about = match about.filter(|_| table.is_none()) {
        None => StatusView::Processes,
        Some("detail") => StatusView::Disks,
        Some("clients") => StatusView::Clients,
        Some("tasks") => StatusView::Tasks,
        Some(other) => {
            return Err(Failure::Refused(format!(
                "volume status … {other} is not a part of Lockstep: `gluster volume status VOLNAME clients` lists the \
                 bricks' clients"
            )));
        }
    };
    let volumes = gluster.volumes()?;
    let mut output = String::new();
    let mut shown = Vec::new();
    if name == "all" {
        if volumes.is_empty() && !gluster.options.is_xml {
            eprintln!("No volumes present");
        }
        for volume in &volumes {
            if volume.state == VolumeState::Started {
                shown.push((
                    volume.name.clone(),
                    with_bitrot_rows(
                        Some(volume),
                        about,
                        processes(gluster, &volume.name, about == StatusView::Clients)?,
                    ),
                    task(gluster, &volume.name)?,
                ));
            } else if !gluster.options.is_xml {
                eprintln!("Volume {} is not started", volume.name);
                output += " \n";
            }
        }
    } else {
        let one = processes(gluster, name, about == StatusView::Clients).and_then(|processes| {
            let volume = volumes.iter().find(|volume| volume.name == name);
            let all =
                volume.into_iter().flat_map(|volume| &volume.bricks).map(BrickSpec::from).collect::<Vec<_>>();
            select_processes(volume, only, &all, with_bitrot_rows(volume, about, processes))
        });
        match one {
            Ok(processes) => shown.push((name.to_owned(), processes, task(gluster, name)?)),
            Err(Failure::Refused(reason)) if gluster.options.is_xml => {
                return Ok(xml::operation_result("volStatus", &reason, Some(&reason)));
            }
            Err(failure) => return Err(failure),
        }
    }
    if let Some(table) = table {
        let mut nodes: Vec<xml::Node> = Vec::new();
        for (name, processes, _) in &shown {
            let bricks = read_tables(gluster, name, processes, table)?;
            match gluster.options.is_xml {
                true => nodes.push(brick_tables::xml(name, table, &bricks)),
                false => output += &brick_tables::text(name, table, &bricks),
            }
        }
        let document = || xml::done(vec![xml::group("volStatus", [xml::group("volumes", nodes)])]);
        return Ok(if gluster.options.is_xml { document() } else { output });
    }
    if gluster.options.is_xml {
        return Ok(xml::status(&shown, about));
    }
    for (name, processes, task) in &shown {
        output += &match about {
            StatusView::Processes if only.is_some() => text::status(name, processes) + " \n",
            StatusView::Processes => {
                text::status(name, processes) + " \n" + &text::tasks(name, task.as_ref())
            }
            StatusView::Disks => text::detail(name, processes),
            StatusView::Clients => text::clients(name, processes),
            StatusView::Tasks => text::tasks(name, task.as_ref()),
        };
    }
    Ok(output)
}

/// Adds the rows of GlusterFS's signer and scrubber. Each shows a brick of its server, since bricks do that work.
fn with_bitrot_rows(
    volume: Option<&Volume>,
    about: StatusView,
    mut rows: Vec<ProcessStatus>,
) -> Vec<ProcessStatus> {
    let is_shown = about == StatusView::Processes && volume.is_some_and(Volume::has_bitrot);
    let mut bricks = rows.clone();
    bricks.retain(|row| is_shown && matches!(row.role, ProcessRole::Brick(_)));
    bricks.sort_by_key(|brick| (brick.host != "localhost", brick.server, brick.pid.is_none()));
    bricks.dedup_by_key(|brick| brick.server);
    for brick in bricks {
        let row = |role| ProcessStatus { role, port: 0, disk: None, ..brick.clone() };
        let is_own_daemon =
            |it: &ProcessStatus| it.server == brick.server && !matches!(it.role, ProcessRole::Brick(_));
        let at = rows.iter().rposition(is_own_daemon).map_or(rows.len(), |last| last + 1);
        rows.splice(at..at, [ProcessRole::Signer, ProcessRole::Scrubber].map(row));
    }
    rows
}

/// Fetches a table from each running brick among `processes`.
fn read_tables(
    gluster: &Cli,
    name: &str,
    processes: &[ProcessStatus],
    table: BrickTable,
) -> Result<Vec<BrickWithTable>, Failure> {
    let mut bricks: Vec<BrickWithTable> = Vec::new();
    for status in processes {
        let ProcessRole::Brick(brick) = &status.role else { continue };
        let read = |_| match gluster.request(&Request::BrickTable {
            volume: name.to_owned(),
            brick: brick.clone(),
            table,
        })? {
            Response::BrickTable(values) => Ok(values),
            Response::Refused(refusal) => Err(Failure::Refused(refusal.0)),
            _ => Err(unexpected_response()),
        };
        bricks.push((status.clone(), status.pid.map(read).transpose()?));
    }
    Ok(bricks)
}

/// Fetches the volume's rebalance or `remove-brick`, summed over its servers.
fn task(gluster: &Cli, name: &str) -> Result<Option<NodeState>, Failure> {
    match gluster.request(&Request::Task { volume: name.to_owned() })? {
        Response::Task(nodes) => Ok((!nodes.is_empty()).then(|| aggregate(&nodes))),
        Response::Refused(refusal) => Err(Failure::Refused(refusal.0)),
        _ => Err(unexpected_response()),
    }
}

/// Filters the processes by the `only` argument: a brick, or a daemon such as `shd`.
fn select_processes(
    volume: Option<&Volume>,
    only: Option<&str>,
    bricks: &[BrickSpec],
    mut processes: Vec<ProcessStatus>,
) -> Result<Vec<ProcessStatus>, Failure> {
    let (Some(only), Some(volume)) = (only, volume) else { return Ok(processes) };
    let name = &volume.name;
    match only {
        "shd" if !volume.is_redundant() => {
            return Err(Failure::Refused(format!("Volume {name} is not Self-heal compatible")));
        }
        "shd" if !volume.wants_self_heal() => {
            return Err(Failure::Refused(format!("Self-heal Daemon is disabled for volume {name}")));
        }
        "shd" => processes.retain(|status| status.role == ProcessRole::SelfHeal),
        "nfs" => return Err(Failure::Refused(format!("NFS server is disabled for volume {name}"))),
        "quotad" if volume.has_quota() => processes.retain(|status| status.role == ProcessRole::Quota),
        "quotad" => return Err(Failure::Refused(format!("Volume {name} does not have quota enabled"))),
        "snapd" if gluster_conf::options::is_on(&volume.options, "features.uss") => {
            let text =
                "Lockstep does not list snapd, which runs only once a client of GlusterFS has asked for it";
            return Err(Failure::Refused(text.into()));
        }
        "snapd" => return Err(Failure::Refused(format!("Volume {name} does not have uss enabled"))),
        "bitd" if volume.has_bitrot() => processes.retain(|status| status.role == ProcessRole::Signer),
        "scrub" if volume.has_bitrot() => processes.retain(|status| status.role == ProcessRole::Scrubber),
        "bitd" | "scrub" => {
            return Err(Failure::Refused(format!("Volume {name} does not have bitrot enabled")));
        }
        _ => {
            let brick = bricks.iter().find(|brick| brick.to_string() == only);
            let brick = brick.ok_or_else(|| Failure::Refused(format!("No brick {only} in volume {name}")))?;
            processes.retain(|status| matches!(&status.role, ProcessRole::Brick(own) if own == brick));
        }
    }
    Ok(processes)
}

/// Fetches the processes of a started volume.
///
/// # Errors
/// If the volume does not exist or is not started.
pub fn processes(gluster: &Cli, name: &str, in_depth: bool) -> Result<Vec<ProcessStatus>, Failure> {
    match gluster.request(&Request::Status { volume: name.to_owned(), in_depth })? {
        Response::Status(processes) => Ok(processes),
        Response::Refused(refusal) => Err(Failure::Refused(refusal.0)),
        _ => Err(unexpected_response()),
    }
}
