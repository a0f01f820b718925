//! The `volume status` command.

use gluster_engine::admin::{Answer, Place, ProcessStatus, Request, Role};
use gluster_engine::pool::{State, Volume};
use gluster_engine::rebalance::{NodeState, aggregate};

use crate::conversation::{Failure, Gluster, misused, out_of_turn};
use crate::patterns::meant;
use crate::xml::About;
use crate::{text, xml};

/// The views that upstream's `volume status` offers.
const ABOUT: [&str; 8] = ["detail", "mem", "clients", "fd", "inode", "callpool", "tasks", "client-list"];

/// Runs `volume status` and returns its output.
///
/// # Errors
/// If the arguments are invalid, the volume is not started, or `glusterd` does not respond.
pub fn status(gluster: &Gluster, words: &[&str]) -> Result<String, Failure> {
    let about = |word: &str| meant(word, ABOUT);
    let invalid = |word: &str| Failure::Misused(format!("{word} is not a valid status option"));
    let (name, only, about) = match words {
        [] => ("all", None, None),
        [name] => (*name, None, None),
        [name, word] => match about(word) {
            Some(about) => (*name, None, Some(about)),
            None if *name == "all" => return Err(invalid(word)),
            None => (*name, Some(*word), None),
        },
        ["all", ..] => return Err(Failure::Misused("Cannot specify brick/nfs for \"all\"".into())),
        [name, only, word] => (*name, Some(*only), Some(about(word).ok_or_else(|| invalid(word))?)),
        _ => return Err(misused()),
    };
    let about = match about {
        None => About::Processes,
        Some("detail") => About::Disks,
        Some("clients") => About::Clients,
        Some("tasks") => About::Tasks,
        Some(other) => {
            return Err(Failure::Refused(format!(
                "volume status … {other} is not a part of Lockstep: `gluster volume statedump VOLNAME` writes the bricks' \
                 state to files"
            )));
        }
    };
    let volumes = gluster.volumes()?;
    let mut said = String::new();
    let mut shown = Vec::new();
    if name == "all" {
        if volumes.is_empty() && !gluster.options.is_xml {
            eprintln!("No volumes present");
        }
        for volume in &volumes {
            if volume.state == State::Started {
                shown.push((
                    volume.name.clone(),
                    processes(gluster, &volume.name, about == About::Clients)?,
                    task(gluster, &volume.name)?,
                ));
            } else if !gluster.options.is_xml {
                eprintln!("Volume {} is not started", volume.name);
                said += " \n";
            }
        }
    } else {
        let one = processes(gluster, name, about == About::Clients).and_then(|processes| {
            let volume = volumes.iter().find(|volume| volume.name == name);
            let all =
                volume.into_iter().flat_map(|volume| &volume.bricks).map(Place::from).collect::<Vec<_>>();
            chosen(volume, only, &all, processes).map_err(Failure::Refused)
        });
        match one {
            Ok(processes) => shown.push((name.to_owned(), processes, task(gluster, name)?)),
            Err(Failure::Refused(why)) if gluster.options.is_xml => {
                return Ok(xml::answered("volStatus", &why, Some(&why)));
            }
            Err(failure) => return Err(failure),
        }
    }
    if gluster.options.is_xml {
        return Ok(xml::status(&shown, about));
    }
    for (name, processes, task) in &shown {
        said += &match about {
            About::Processes if only.is_some() => text::status(name, processes) + " \n",
            About::Processes => text::status(name, processes) + " \n" + &text::tasks(name, task.as_ref()),
            About::Disks => text::detail(name, processes),
            About::Clients => text::clients(name, processes),
            About::Tasks => text::tasks(name, task.as_ref()),
        };
    }
    Ok(said)
}

/// Fetches the volume's rebalance or `remove-brick`, summed over its servers.
fn task(gluster: &Gluster, name: &str) -> Result<Option<NodeState>, Failure> {
    match gluster.ask(&Request::Task { volume: name.to_owned() })? {
        Answer::Task(nodes) => Ok((!nodes.is_empty()).then(|| aggregate(&nodes))),
        Answer::Refused(refusal) => Err(Failure::Refused(refusal.0)),
        _ => Err(out_of_turn()),
    }
}

/// Filters the processes by the `only` argument: a brick, or a daemon such as `shd`.
fn chosen(
    volume: Option<&Volume>,
    only: Option<&str>,
    bricks: &[Place],
    mut processes: Vec<ProcessStatus>,
) -> Result<Vec<ProcessStatus>, String> {
    let (Some(only), Some(volume)) = (only, volume) else { return Ok(processes) };
    let name = &volume.name;
    match only {
        "shd" if !volume.is_replicated() => return Err(format!("Volume {name} is not Self-heal compatible")),
        "shd" if !volume.wants_self_heal() => {
            return Err(format!("Self-heal Daemon is disabled for volume {name}"));
        }
        "shd" => processes.retain(|status| status.role == Role::SelfHeal),
        "nfs" => return Err(format!("NFS server is disabled for volume {name}")),
        "quotad" => return Err(format!("Volume {name} does not have quota enabled")),
        "snapd" => return Err(format!("Volume {name} does not have uss enabled")),
        "bitd" | "scrub" => return Err(format!("Volume {name} does not have bitrot enabled")),
        _ => {
            let brick = bricks.iter().find(|brick| brick.to_string() == only);
            let brick = brick.ok_or_else(|| format!("No brick {only} in volume {name}"))?;
            processes.retain(|status| matches!(&status.role, Role::Brick(own) if own == brick));
        }
    }
    Ok(processes)
}

/// Fetches the processes of a started volume.
///
/// # Errors
/// If the volume does not exist or is not started.
pub fn processes(gluster: &Gluster, name: &str, in_depth: bool) -> Result<Vec<ProcessStatus>, Failure> {
    match gluster.ask(&Request::Status { volume: name.to_owned(), in_depth })? {
        Answer::Status(processes) => Ok(processes),
        Answer::Refused(refusal) => Err(Failure::Refused(refusal.0)),
        _ => Err(out_of_turn()),
    }
}
