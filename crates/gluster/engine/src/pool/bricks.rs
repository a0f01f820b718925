//! Applies `add-brick`, `replace-brick` and `reset-brick`.

use gluster_api::rebalance::TaskReset;
use gluster_api::{Brick, Geometry, Refusal, Volume, VolumeState};

use super::create::check_order;
use super::{NewBrick, Pool};

impl Pool {
    pub(super) fn add_bricks(
        &mut self,
        name: &str,
        replicas: Option<u32>,
        has_arbiter: bool,
        new: &[NewBrick],
        force: bool,
    ) -> Result<(), Refusal> {
        let before = self.volume(name)?;
        if before.is_dispersed() && replicas.is_some() {
            return Refusal::new(format!(
                "Volume {name} cannot be converted from dispersed to replicated-dispersed"
            ));
        }
        let wanted = replicas.map_or(before.geometry.set_size(), |replicas| replicas as usize);
        let each = added_to_each_set(before, wanted, has_arbiter, new.len())?;
        self.check_bricks(new)?;
        if each.is_none() && !force {
            check_order(new, before.geometry)?;
        }
        self.change_volume(name, |volume| {
            let first = next_number(volume);
            let numbered: Vec<Brick> =
                (first..).zip(new).map(|(number, brick)| brick.numbered(name, number)).collect();
            match each {
                None => volume.bricks.extend(numbered),
                Some(each) => {
                    let old = std::mem::take(&mut volume.bricks);
                    let sets = old.chunks(volume.geometry.set_size()).zip(numbered.chunks(each));
                    volume.bricks = sets.flat_map(|(old, new)| old.iter().chain(new)).cloned().collect();
                    volume.geometry = Geometry::Replicated { replicas: wanted as u32, has_arbiter };
                }
            }
            Ok(())
        })
    }

    pub(super) fn replace_brick(
        &mut self,
        name: &str,
        old: &str,
        new: &NewBrick,
        keeps_logical_volume: bool,
    ) -> Result<(), Refusal> {
        let Some(volume) = self.volumes.iter().find(|volume| volume.name == name) else {
            return Refusal::new(format!("volume: {name} does not exist"));
        };
        if volume.state != VolumeState::Started {
            return Refusal::new(format!("volume: {name} is not started"));
        }
        if !volume.is_redundant() {
            return Refusal::new(
                "replace-brick is not permitted on distribute only volumes. Please use add-brick and remove-brick operations \
                 instead.",
            );
        }
        let Some(index) = volume.bricks.iter().position(|brick| brick.to_string() == old) else {
            return Refusal::new(format!("brick: {old} does not exist in volume: {name}"));
        };
        // `reset-brick` replaces a brick with itself.
        if new.to_string() != old {
            self.check_bricks(std::slice::from_ref(new))?;
        }
        self.change_volume(name, |volume| {
            let id = volume.bricks[index].id.clone();
            let logical_volume = volume.bricks[index].logical_volume.take().filter(|_| keeps_logical_volume);
            volume.bricks[index] = Brick { id, logical_volume, ..new.numbered(name, index) };
            if let Some(task) = volume.task.as_mut().filter(|task| !task.is_removal()) {
                task.reset = Some(if new.to_string() == old {
                    TaskReset::ResetBrick
                } else {
                    TaskReset::ReplaceBrick
                });
            }
            Ok(())
        })
    }
}

/// The number for the next `brick-id`: one more than the highest in use.
fn next_number(volume: &Volume) -> usize {
    let numbers = volume.bricks.iter().filter_map(|brick| brick.id.rsplit_once('-')?.1.parse::<usize>().ok());
    numbers.max().map_or(0, |last| last + 1)
}

/// Validates the brick count of an `add-brick`. Returns how many bricks each replica set gains, or `None` if
/// the bricks form new sets.
fn added_to_each_set(
    volume: &Volume,
    wanted: usize,
    has_arbiter: bool,
    count: usize,
) -> Result<Option<usize>, Refusal> {
    let have = volume.geometry.set_size();
    if wanted < have {
        return Refusal::new(format!(
            "Incorrect replica count ({wanted}) supplied. Volume already has ({have})"
        ));
    }
    if wanted == have {
        if has_arbiter && !volume.geometry.has_arbiter() {
            return Refusal::new("Cannot convert replica 3 volume to arbiter volume.");
        }
        if count == 0 || !count.is_multiple_of(have) {
            return Refusal::new(format!("Incorrect number of bricks supplied {count} with count {have}"));
        }
        return Ok(None);
    }
    if volume.geometry.has_arbiter() {
        return Refusal::new("Increasing replica count for arbiter volumes is not supported.");
    }
    if volume.state == VolumeState::Stopped {
        return Refusal::new(
            " Volume must not be in stopped state when replica-count needs to  be increased.",
        );
    }
    // The leaving sets would gain bricks that the removal does not drain, and could not be committed.
    if volume.removal().is_some() {
        return Refusal::new(format!(
            "A remove-brick task on volume {} is not yet committed. Commit or stop it before you raise the replica count.",
            volume.name
        ));
    }
    if count != volume.subvolume_count() * (wanted - have) {
        return Refusal::new(format!(
            "Incorrect number of bricks ({count}) supplied for replica count ({wanted})."
        ));
    }
    Ok(Some(wanted - have))
}
