//! Applies the changes that start and end a rebalance or a `remove-brick`. The proposing server checks
//! beforehand whether rebalance processes still run.

use gluster_api::rebalance::{RebalanceMode, RemovalStep, Task};
use gluster_api::{Brick, Geometry, Refusal, Volume, VolumeState};
use uuid::Uuid;

/// Checks that the volume can be rebalanced, like `glusterd_rebalance_cmd_validate`.
fn check_rebalance(volume: &Volume) -> Result<(), Refusal> {
    let name = &volume.name;
    if volume.subvolume_count() < 2 {
        return Refusal::new(format!(
            "Volume {name} is not a distribute volume or contains only 1 brick.\nNot performing rebalance"
        ));
    }
    if volume.state != VolumeState::Started {
        return Refusal::new(format!("Volume {name} needs to be started to perform rebalance"));
    }
    Ok(())
}

pub(super) fn start_rebalance(volume: &mut Volume, id: Uuid, mode: RebalanceMode) -> Result<(), Refusal> {
    check_rebalance(volume)?;
    if volume.removal().is_some() {
        return Refusal::new(format!(
            "A remove-brick task on volume {} is not yet committed. Either commit or stop the remove-brick task.",
            volume.name
        ));
    }
    volume.task = Some(Task::new(volume, id, mode, Vec::new()));
    Ok(())
}

/// The volume's latest rebalance.
///
/// # Errors
/// If the volume cannot be rebalanced, or no rebalance has been started.
pub fn latest_rebalance(volume: &Volume) -> Result<&Task, Refusal> {
    check_rebalance(volume)?;
    let task = volume.task.as_ref().filter(|task| !task.is_removal());
    task.ok_or_else(|| Refusal(format!("Rebalance not started for volume {}.", volume.name)))
}

pub(super) fn stop_rebalance(volume: &mut Volume) -> Result<(), Refusal> {
    latest_rebalance(volume)?;
    volume.task = None;
    Ok(())
}

/// Applies one step of `remove-brick`. `typed` lists the bricks as HOST:PATH, and `id` is for the task
/// that `start` creates.
pub(super) fn remove_bricks(
    volume: &mut Volume,
    typed: &[String],
    replicas: Option<u32>,
    step: RemovalStep,
    id: Uuid,
) -> Result<(), Refusal> {
    if matches!(step, RemovalStep::Status | RemovalStep::Stop) {
        check_removal_of(volume, typed)?;
        volume.task.take_if(|_| step == RemovalStep::Stop);
        return Ok(());
    }
    let reduced_replicas = check_counts(volume, typed.len(), replicas)?;
    check_sets(volume, typed, reduced_replicas)?;
    let is_selected = |brick: &&Brick| typed.contains(&brick.to_string());
    let ids: Vec<String> = volume.bricks.iter().filter(is_selected).map(|brick| brick.id.clone()).collect();
    if step == RemovalStep::Start {
        check_removal_start(volume, reduced_replicas)?;
        volume.task = Some(Task::new(volume, id, RebalanceMode::Force, ids));
        return Ok(());
    }
    let active = volume.bricks.iter().filter(is_selected).find(|brick| !volume.is_decommissioned(brick));
    if let Some(brick) = active
        && step == RemovalStep::Commit
    {
        return Refusal::new(format!("Brick {brick} is not decommissioned. Use start or force option"));
    }
    // Those bricks have received the files of the ones that are being drained.
    if active.is_some() && volume.removal().is_some() {
        return Refusal::new(format!(
            "A remove-brick task for other bricks of volume {} is not yet committed. Commit or stop it first.",
            volume.name
        ));
    }
    volume.bricks.retain(|brick| !ids.contains(&brick.id));
    volume.task = None;
    if let Some(replicas) = reduced_replicas {
        volume.geometry = Geometry::replicated(replicas);
    }
    if !volume.is_replicated() {
        super::set::replace(&mut volume.options, "performance.client-io-threads", "on");
    }
    Ok(())
}

fn check_removal_of(volume: &Volume, typed: &[String]) -> Result<(), Refusal> {
    check_rebalance(volume)?;
    if volume.removal().is_none() {
        return Refusal::new(format!("remove-brick not started for volume {}.", volume.name));
    }
    let is_leaving = |typed: &String| {
        volume.bricks.iter().any(|brick| brick.to_string() == *typed && volume.is_decommissioned(brick))
    };
    if !typed.iter().all(is_leaving) {
        return Refusal::new(format!("Incorrect brick for volume {}", volume.name));
    }
    Ok(())
}

fn check_removal_start(volume: &Volume, reduced_replicas: Option<u32>) -> Result<(), Refusal> {
    let name = &volume.name;
    if reduced_replicas.is_some() {
        return Refusal::new(
            "Migration of data is not needed when reducing replica count. Use the 'force' option",
        );
    }
    if volume.state != VolumeState::Started {
        return Refusal::new(format!(
            "Volume {name} needs to be started before remove-brick (you can use 'force' or 'commit' to override this behavior)"
        ));
    }
    if volume.removal().is_some() {
        return Refusal::new(format!(
            "An earlier remove-brick task exists for volume {name}. Either commit it or stop it before starting a new task."
        ));
    }
    Ok(())
}

/// Validates the brick count (`gd_rmbr_validate_replica_count`). Returns the new replica count if it is
/// reduced.
fn check_counts(volume: &Volume, count: usize, wanted: Option<u32>) -> Result<Option<u32>, Refusal> {
    let name = &volume.name;
    let have = volume.geometry.set_size() as u32;
    let is_whole_sets = count.is_multiple_of(have as usize);
    Refusal::new(match wanted {
        Some(wanted) if !volume.is_replicated() => {
            format!("replica count ({wanted}) option given for non replicate volume {name}")
        }
        Some(wanted) if wanted > have => {
            format!("given replica count ({wanted}) option is more than volume {name}'s replica count ({have})")
        }
        Some(wanted) if wanted < have => {
            let needed = volume.subvolume_count() * (have - wanted) as usize;
            if count == needed {
                return Ok(Some(wanted));
            }
            format!("need {needed}(xN) bricks for reducing replica count of the volume from {have} to {wanted}")
        }
        Some(_) if !is_whole_sets => {
            format!("number of bricks provided ({count}) is not valid. need at least {have} (or {have}xN)")
        }
        _ if volume.is_replicated() && volume.subvolume_count() == 1 => {
            "Removing bricks from replicate configuration is not allowed without reducing replica count explicitly.".into()
        }
        None if !is_whole_sets => format!("Remove brick incorrect brick count of {count} for {} {have}", volume.geometry.keyword()),
        _ => return Ok(None),
    })
}

/// Checks that the bricks given to `remove-brick` form whole replica sets or, if the replica count is being
/// reduced, that the same number is taken from each set.
fn check_sets(volume: &Volume, typed: &[String], reduced_replicas: Option<u32>) -> Result<(), Refusal> {
    let all: Vec<String> = volume.bricks.iter().map(Brick::to_string).collect();
    if let Some(unknown) = typed.iter().find(|brick| !all.contains(brick)) {
        return Refusal::new(format!("Incorrect brick {unknown} for volume {}", volume.name));
    }
    let have = volume.geometry.set_size() as u32;
    for set in all.chunks(have as usize) {
        let leaving = set.iter().filter(|brick| typed.contains(brick)).count() as u32;
        let keeps_arbiter = volume.geometry.has_arbiter() && !typed.contains(&set[set.len() - 1]);
        return Refusal::new(match reduced_replicas {
            None if !leaving.is_multiple_of(have) => {
                format!("Bricks not from same subvol for {}", volume.geometry.keyword())
            }
            Some(reduced_replicas) if leaving != have - reduced_replicas => {
                format!("Remove exactly {} brick(s) from each subvolume.", have - reduced_replicas)
            }
            Some(1) if keeps_arbiter => {
                "Removed bricks must contain arbiter when converting to plain distribute.".into()
            }
            Some(_) if keeps_arbiter => {
                "Remove arbiter brick(s) only when converting from arbiter to replica 2 subvolume.".into()
            }
            _ => continue,
        });
    }
    if all.iter().all(|brick| typed.contains(brick)) {
        return Refusal::new("Deleting all the bricks of the volume is not allowed");
    }
    Ok(())
}
