//! Decides whether directories that have files may form a new volume together.
//!
//! Self-heal takes the bricks of a set for copies of one history, and believes their changelogs. So directories with
//! files share a set only if they shared one before, each keeps its role, and each changelog keeps its meaning.

mod numbering;
#[cfg(test)]
mod tests;

use gluster_api::{Geometry, Refusal};
use gluster_engine::pool::{NewBrick, NewVolume};

use super::past::{Files, Past};
use crate::glusterd::replicas::DataLoss;
use crate::place::Place;

const KEEP_ONE: &str = "Name only the one with the current files, and empty directories for the rest of its subvolume. \
                        Then copy into a mount what only the others have";

/// A directory whose past [matters](Past::matters).
#[derive(Clone, Copy)]
struct Used<'a> {
    /// Its position among the new volume's bricks.
    index: usize,
    brick: &'a NewBrick,
    past: &'a Past,
}

/// Checks the directories of `new`, of which `pasts` has one each. Returns its [`NewVolume::brick_numbers`].
pub fn check(new: &NewVolume, pasts: &[Past], loss: DataLoss) -> Result<Option<Vec<u32>>, Refusal> {
    let size = new.geometry.set_size();
    let all =
        new.bricks.iter().zip(pasts).enumerate().map(|(index, (brick, past))| Used { index, brick, past });
    let used: Vec<Used<'_>> = all.filter(|it| it.past.matters()).collect();
    let sets: Vec<&[Used<'_>]> = used
        .chunk_by(|one, other| one.index / size == other.index / size)
        .filter(|set| set.iter().any(|it| it.past.has_entries))
        .collect();
    for (number, set) in sets.iter().enumerate() {
        check_together(set)?;
        sets[..number].iter().try_for_each(|earlier| check_apart(earlier, set))?;
        match new.geometry.data_bricks() {
            Some(needed) => check_fragments(new.geometry, needed, set, loss)?,
            None => check_copies(new.geometry, set)?,
        }
    }
    if new.geometry.replicas() > 1 { numbering::choose(new, &sets) } else { Ok(None) }
}

/// Whether two directories were bricks of one subvolume until the end. Without places, the roots' ranges decide.
fn were_together(one: &Past, other: &Past) -> bool {
    if let (Some(one), Some(other)) = (&one.place, &other.place) {
        return one.lists(other) && other.lists(one);
    }
    one.volume_id.is_some() && one.volume_id == other.volume_id && one.root_range == other.root_range
}

fn check_together(set: &[Used<'_>]) -> Result<(), Refusal> {
    for (at, one) in set.iter().enumerate() {
        if let Some(other) = set[..at].iter().find(|other| !were_together(one.past, other.past)) {
            return Refusal::new(format!(
                "{} and {} are not empty, and nothing shows that they were last in one subvolume, so self-heal could \
                 replace the files of one with the other's. List the bricks of each former subvolume together. Or: \
                 {KEEP_ONE}",
                other.brick, one.brick
            ));
        }
    }
    Ok(())
}

fn check_apart(first: &[Used<'_>], second: &[Used<'_>]) -> Result<(), Refusal> {
    let have_same_files = |one: &Past, other: &Past| match (&one.place, &other.place) {
        (Some(one), Some(other)) => one.lists(other) || other.lists(one),
        _ => one.root_range.is_some() && were_together(one, other),
    };
    for one in first {
        if let Some(other) = second.iter().find(|other| have_same_files(one.past, other.past)) {
            return Refusal::new(format!(
                "{} and {} were in one subvolume. In two, an outdated file could hide the current one. Give the \
                 volume its former type, and list them together, or leave one out",
                one.brick, other.brick
            ));
        }
    }
    Ok(())
}

fn check_copies(geometry: Geometry, set: &[Used<'_>]) -> Result<(), Refusal> {
    let size = geometry.set_size();
    let has_data = set.iter().any(|it| it.past.files == Files::Whole);
    for Used { index, brick, past } in set {
        let was_arbiter = past.place.as_ref().map(Place::is_arbiter);
        let is_arbiter = geometry.has_arbiter() && index % size == size - 1;
        let objection = match past.files {
            Files::Fragments(count, redundancy) => format!(
                "has only fragments of files. Create the volume with 'disperse {count} redundancy {redundancy}'"
            ),
            files if is_arbiter && (files == Files::Whole || was_arbiter == Some(false)) => {
                "has the data of files, which an arbiter does not serve. List it before the arbiter".to_owned()
            }
            _ if is_arbiter && set.len() == 1 => {
                "would be the arbiter of empty bricks, and has no data to fill them with. Name the former data bricks"
                    .to_owned()
            }
            files if !is_arbiter && was_arbiter.unwrap_or(files == Files::Empty && has_data) => {
                "has empty files, as an arbiter does, which could replace the real ones. List it last in a subvolume \
                 of 'replica 3 arbiter 1', or name an empty directory instead"
                    .to_owned()
            }
            _ => continue,
        };
        return Refusal::new(format!("{brick} {objection}"));
    }
    Ok(())
}

fn check_fragments(
    geometry: Geometry,
    needed: usize,
    set: &[Used<'_>],
    loss: DataLoss,
) -> Result<(), Refusal> {
    let size = geometry.set_size();
    for Used { index, brick, past } in set {
        let counts = match past.files {
            Files::Fragments(count, redundancy) => Some((count, redundancy)),
            Files::Whole | Files::Empty => Some((0, 0)),
            Files::None => past.place.as_ref().map(|place| place.geometry.disperse_counts()),
        };
        let objection = match (counts, &past.place) {
            (Some((0, _)), _) => {
                "has files that are not fragments, and self-heal would delete them. Name an empty directory, and \
                 copy the files into a mount"
                    .to_owned()
            }
            (Some((count, redundancy)), _) if (count, redundancy) != geometry.disperse_counts() => {
                format!("has fragments for 'disperse {count} redundancy {redundancy}'. Create the volume with that")
            }
            (_, Some(place)) if place.position != index % size => format!(
                "has other fragments than its position needs. Keep the former order: {}",
                Vec::from_iter(place.set.iter().map(|member| member.name.as_str())).join(" ")
            ),
            _ if set.len() < needed => format!(
                "is one of fewer than {needed} bricks with fragments in its subvolume, so self-heal would delete \
                 them. Name the other former bricks too"
            ),
            _ if loss == DataLoss::Accepted => continue,
            (_, None) => {
                "does not record which fragments it has, and in another order than before the bricks would corrupt \
                 the files. If you are sure of the order, repeat the command with --accept-data-loss"
                    .to_owned()
            }
            _ if past.has_pending_heals && set.len() < size => {
                "has files that wait for a heal, and may need the brick that an empty directory replaces. Name that \
                 brick. If it is lost for good, repeat the command with --accept-data-loss"
                    .to_owned()
            }
            _ => continue,
        };
        return Refusal::new(format!("{brick} {objection}"));
    }
    Ok(())
}
