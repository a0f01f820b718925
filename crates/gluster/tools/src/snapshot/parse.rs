//! Parses the operands of the `snapshot` commands, with GlusterFS's messages.

use gluster_api::snapshot::{NAME_BYTES_MAX, SnapshotCommand};

use crate::session::{Failure, usage_error};

const DESCRIPTION_BYTES_MAX: usize = 1024;

const RESERVED_FOR_SNAPSHOTS: &str = "description force volume all";
const RESERVED_FOR_CLONES: &str = "volume type subvolumes option end-volume all volume_not_in_ring description force \
                                   snap-max-hard-limit snap-max-soft-limit auto-delete activate-on-create";

#[derive(Clone, Copy)]
pub enum Selection<'a> {
    All,
    Snapshot(&'a str),
    Volume(&'a str),
}

pub fn selection<'a>(words: &[&'a str]) -> Result<Selection<'a>, Failure> {
    match *words {
        [] => Ok(Selection::All),
        ["volume", name] => Ok(Selection::Volume(name)),
        [name] if name != "volume" => Ok(Selection::Snapshot(name)),
        _ => Err(usage_error()),
    }
}

fn usage<T>(reason: &str) -> Result<T, Failure> {
    Err(Failure::Usage(reason.into()))
}

/// Splits off the new name. `what` is `Snapname` or `Clonename`.
fn new_name<'a, 'w>(
    words: &'w [&'a str],
    [verb, what, reserved]: [&str; 3],
) -> Result<(&'a str, &'w [&'a str]), Failure> {
    let (&name, rest) = words.split_first().ok_or_else(usage_error)?;
    if reserved.split(' ').any(|word| word == name) {
        println!("\"{name}\" cannot be a {}", what.to_lowercase());
        return Err(usage_error());
    }
    if rest.is_empty() {
        return usage("Invalid Syntax.");
    }
    if name.len() > NAME_BYTES_MAX {
        return usage(&format!(
            "snapshot {verb}: failed: {} cannot exceed {NAME_BYTES_MAX} characters.",
            what.to_lowercase()
        ));
    }
    if !name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter)) {
        return usage(&format!("{what} can contain only alphanumeric, \"-\" and \"_\" characters"));
    }
    Ok((name, rest))
}

/// The names of the clone and of the snapshot.
pub fn clone<'a>(words: &[&'a str]) -> Result<(&'a str, &'a str), Failure> {
    match new_name(words, ["clone", "Clonename", RESERVED_FOR_CLONES])? {
        (clone, &[name]) => Ok((clone, name)),
        _ => usage("Invalid Syntax."),
    }
}

pub fn create(words: &[&str]) -> Result<SnapshotCommand, Failure> {
    let (name, rest) = new_name(words, ["create", "Snapname", RESERVED_FOR_SNAPSHOTS])?;
    let count =
        rest.iter().take_while(|word| !["description", "force", "no-timestamp"].contains(word)).count();
    let (volume, rest) = match rest.split_at(count) {
        ([], _) => return usage("Please provide the volume name"),
        (&[volume], rest) => (volume, rest),
        _ => return usage("Creating multiple volume snapshot is not supported as of now"),
    };
    let (adds_time, rest) = rest.strip_prefix(&["no-timestamp"]).map_or((true, rest), |rest| (false, rest));
    let (description, rest) = match rest {
        ["description"] => return usage("Please provide a description"),
        ["description", text, rest @ ..] => (Some(*text), rest),
        _ => (None, rest),
    };
    if description.is_some_and(|text| text.len() >= DESCRIPTION_BYTES_MAX) {
        println!(
            "snapshot create: description truncated: Description provided is longer than 1024 characters"
        );
    }
    match rest {
        [] => {}
        ["force"] => println!(
            "Warning: 'force' option is deprecated and should not be used in the future while creating snapshot. Snapshot \
             create command will only execute if all the bricks used in creating the snapshot are online."
        ),
        _ => return usage("Invalid Syntax."),
    }
    let description =
        description.map(|text| text[..text.floor_char_boundary(DESCRIPTION_BYTES_MAX)].to_owned());
    Ok(SnapshotCommand::Create { name: name.into(), volume: volume.into(), adds_time, description })
}
