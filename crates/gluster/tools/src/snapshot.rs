//! Runs the `snapshot` commands.

mod config;
mod parse;
mod schedule;
mod views;

use gluster_api::snapshot::{AUTO_DELETE, Limits, Schedule, Snapshot, SnapshotCommand, is_enabled};
use gluster_api::{Refusal, Request, Response, Volume};

use crate::session::{Cli, Failure, unexpected_response, usage_error};
use crate::syntax::{self, SNAPSHOT};
use crate::xml;
use parse::Selection;

/// GlusterFS's `opErrno` for the refusals that contain these words. The first match counts.
const ERROR_NUMBERS: [(&str, u32); 12] = [
    ("Another transaction", 30_802),
    ("bricks are not running", 30_803),
    ("maximum limit", 30_805),
    ("has been started", 30_809),
    ("Volume (", 30_806),
    ("Snapshot (", 30_807),
    ("rebalance process", 30_808),
    ("is not started", 30_810),
    ("Volume with name", 30_811),
    ("already exists", 30_812),
    ("geo-replication", 30_814),
    ("thin provisioned", 30_815),
];

/// What `glusterd` knows about snapshots.
struct Catalog {
    snapshots: Vec<Snapshot>,
    schedules: Vec<Schedule>,
    volumes: Vec<Volume>,
    options: Vec<(String, String)>,
}

impl Catalog {
    fn fetch(gluster: &Cli) -> Result<Self, Failure> {
        match (
            gluster.request(&Request::Snapshot(SnapshotCommand::List))?,
            gluster.request(&Request::Options)?,
        ) {
            (Response::Snapshots(snapshots, schedules), Response::Options(options)) => {
                Ok(Self { snapshots, schedules, volumes: gluster.volumes()?, options })
            }
            _ => Err(unexpected_response()),
        }
    }

    fn volume(&self, name: &str) -> Result<&Volume, Refusal> {
        self.volumes
            .iter()
            .find(|it| it.name == name)
            .ok_or_else(|| Refusal(format!("Volume ({name}) does not exist")))
    }

    fn snapshot(&self, name: &str) -> Result<&Snapshot, Refusal> {
        self.snapshots
            .iter()
            .find(|it| it.name == name)
            .ok_or_else(|| Refusal(format!("Snapshot ({name}) does not exist")))
    }

    fn select(&self, selection: Selection<'_>) -> Result<Vec<&Snapshot>, Refusal> {
        Ok(match selection {
            Selection::All => self.snapshots.iter().collect(),
            Selection::Snapshot(name) => vec![self.snapshot(name)?],
            Selection::Volume(name) => {
                self.volume(name).map(|_| self.snapshots.iter().filter(|it| it.origin == name).collect())?
            }
        })
    }

    fn limits(&self, volume: &str) -> Limits {
        Limits::of(&self.options, self.volume(volume).ok())
    }

    /// How many snapshots a volume has, and how many more it may get.
    fn counts(&self, volume: &str) -> (u64, u64) {
        let taken =
            self.snapshots.iter().filter(|it| it.origin == volume && !it.is_undo_point()).count() as u64;
        (taken, self.limits(volume).hard().saturating_sub(taken))
    }
}

/// Why a command has no result.
enum Stop {
    Refused(Refusal),
    Other(Failure),
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

/// A command's result as text, and as the elements of its XML.
type Output = (String, Vec<xml::Node>);

fn execute(gluster: &Cli, command: SnapshotCommand) -> Result<String, Stop> {
    Ok(gluster.execute(&Request::Snapshot(command))??.unwrap_or_default())
}

/// Prints the remark on standard error, because programs expect only GlusterFS's text on standard output.
fn execute_with_remark(gluster: &Cli, command: SnapshotCommand) -> Result<(), Stop> {
    execute(gluster, command)?.lines().for_each(|line| eprintln!("{line}"));
    Ok(())
}

fn named(element: &'static str, name: &str, id: impl ToString) -> xml::Node {
    xml::group(element, [xml::text("name", name), xml::text("uuid", id)])
}

/// The volume of each snapshot that counts, for `volume info`. The `glusterd` of an earlier release has none.
pub fn origins(gluster: &Cli) -> Vec<String> {
    match gluster.request(&Request::Snapshot(SnapshotCommand::List)) {
        Ok(Response::Snapshots(snapshots, _)) => {
            snapshots.into_iter().filter(|it| !it.is_undo_point()).map(|snapshot| snapshot.origin).collect()
        }
        _ => Vec::new(),
    }
}

pub fn command(gluster: &Cli, verb: &str, words: &[&str]) -> Result<String, Failure> {
    let (heading, outcome) = match verb {
        "help" => return Ok(syntax::help("snapshot", SNAPSHOT)),
        "create" => ("snapshot create:", create(gluster, words)),
        "clone" => ("snapshot clone:", make_clone(gluster, words)),
        "restore" => ("snapshot restore:", restore(gluster, words)),
        "activate" => ("snapshot activate:", switch(gluster, words, true)),
        "deactivate" => ("snapshot deactivate:", switch(gluster, words, false)),
        "delete" => ("snapshot delete:", delete(gluster, words)),
        "list" => ("Snapshot list :", views::list(gluster, words)),
        "info" => ("Snapshot info :", views::info(gluster, words)),
        "status" => ("Snapshot Status :", views::status(gluster, words)),
        "config" => ("Snapshot Config :", config::command(gluster, words)),
        "schedule" => ("snapshot schedule:", schedule::command(gluster, words)),
        _ => return Err(usage_error()),
    };
    match outcome {
        Ok((_, nodes)) if gluster.options.is_xml => Ok(xml::done(nodes)),
        Ok((text, _)) => Ok(text),
        Err(Stop::Other(failure)) => Err(failure),
        Err(Stop::Refused(Refusal(why))) if gluster.options.is_xml => {
            let number =
                ERROR_NUMBERS.iter().find(|(words, _)| why.contains(words)).map(|(_, number)| *number);
            Ok(xml::failure(number, &why))
        }
        Err(Stop::Refused(refusal)) => {
            eprintln!("{heading} failed: {refusal}");
            Err(Failure::Stdout("Snapshot command failed\n".into()))
        }
    }
}

fn create(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    let command = parse::create(words)?;
    let before = Catalog::fetch(gluster)?;
    let name = execute(&gluster.without_default_timeout(), command)?;
    let after = Catalog::fetch(gluster)?;
    let Snapshot { id, origin, .. } = after.snapshot(&name)?;
    let mut text = format!("snapshot create: success: Snap {name} created successfully\n");
    let is_beyond = before.counts(origin).0 >= before.limits(origin).soft();
    if is_beyond && !is_enabled(&before.options, AUTO_DELETE) {
        text += &format!(
            "Warning: Soft-limit of volume ({origin}) is reached. Snapshot creation is not possible once hard-limit is reached.\n"
        );
    }
    Ok((text, vec![xml::group("snapCreate", [named("snapshot", &name, id)])]))
}

fn make_clone(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    let (clone, name) = parse::clone(words)?;
    execute_with_remark(
        &gluster.without_default_timeout(),
        SnapshotCommand::Clone { clone: clone.into(), name: name.into() },
    )?;
    let id = Catalog::fetch(gluster)?.volume(clone)?.id;
    let text = format!("snapshot clone: success: Clone {clone} created successfully\n");
    Ok((text, vec![xml::group("CloneCreate", [named("volume", clone, id)])]))
}

fn restore(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    let (&[name] | &[name, "force"]) = words else { return Err(usage_error().into()) };
    gluster.confirm(
        "Restore operation will replace the original volume with the snapshotted volume. Do you still want to continue?",
    )?;
    let before = Catalog::fetch(gluster)?;
    let command = SnapshotCommand::Restore { name: name.into(), force: words.len() > 1 };
    execute_with_remark(&gluster.without_default_timeout(), command)?;
    let snapshot = before.snapshot(name)?;
    let volume = before.volume(&snapshot.origin)?;
    let nodes = [named("volume", &volume.name, volume.id), named("snapshot", name, snapshot.id)];
    Ok((
        format!("Snapshot restore: {name}: Snap restored successfully\n"),
        vec![xml::group("snapRestore", nodes)],
    ))
}

fn switch(gluster: &Cli, words: &[&str], is_on: bool) -> Result<Output, Stop> {
    let (name, command) = match (words, is_on) {
        (&[name] | &[name, "force"], true) => {
            (name, SnapshotCommand::Activate { name: name.into(), force: words.len() > 1 })
        }
        (&[name], false) => {
            gluster.confirm("Deactivating snap will make its data inaccessible. Do you want to continue?")?;
            (name, SnapshotCommand::Deactivate { name: name.into() })
        }
        _ => return Err(usage_error().into()),
    };
    execute_with_remark(gluster, command)?;
    let (verb, element) = if is_on { ("activate", "snapActivate") } else { ("deactivate", "snapDeactivate") };
    let nodes = [named("snapshot", name, Catalog::fetch(gluster)?.snapshot(name)?.id)];
    Ok((format!("Snapshot {verb}: {name}: Snap {verb}d successfully\n"), vec![xml::group(element, nodes)]))
}

fn delete(gluster: &Cli, words: &[&str]) -> Result<Output, Stop> {
    let selection = match words {
        [] => return Err(usage_error().into()),
        ["all"] => Selection::All,
        _ => parse::selection(words)?,
    };
    let catalog = Catalog::fetch(gluster)?;
    let mut doomed = catalog.select(selection)?;
    let has_none = doomed.is_empty();
    if !matches!(selection, Selection::Snapshot(_)) {
        for Snapshot { name, .. } in doomed.extract_if(.., |snapshot| snapshot.is_undo_point()) {
            eprintln!(
                "Snapshot {name} stays, because it has the files from before a restore. Delete it by its name."
            );
        }
    }
    let count = doomed.len();
    let all_of_them = "snapshot(s).\nDo you still want to continue and delete them? ";
    match selection {
        _ if doomed.is_empty() => {}
        Selection::All => gluster.confirm(&format!("System contains {count} {all_of_them}"))?,
        Selection::Volume(name) => {
            gluster.confirm(&format!("Volume ({name}) contains {count} {all_of_them}"))?
        }
        Selection::Snapshot(_) => {
            gluster.confirm(
                "Deleting snap will erase all the information about the snap. Do you still want to continue?",
            )?;
        }
    }
    let mut nodes =
        Vec::from_iter((!matches!(selection, Selection::Snapshot(_))).then(|| xml::text("snapCount", count)));
    for Snapshot { name, id, .. } in &doomed {
        execute_with_remark(gluster, SnapshotCommand::Delete { name: name.clone() })?;
        if !gluster.options.is_xml {
            println!("snapshot delete: {name}: snap removed successfully");
        }
        nodes.push(xml::group(
            "snapshot",
            [xml::text("status", "Success"), xml::text("name", name), xml::text("uuid", id)],
        ));
    }
    let text = if has_none { views::NONE } else { "" };
    Ok((text.into(), vec![xml::group("snapDelete", [xml::group("snapshots", nodes)])]))
}
