//! Keeps an empty disk from taking the place of a brick whose files no other brick has. Clients would find the
//! volume whole, and those files gone.

use gluster_api::{Brick, Refusal, Volume, VolumeState};
use gluster_engine::pool::Pool;

use super::inspection::Vacancy;
use super::{DataLoss, Replica, ReplicaSafety, check_filling};

fn refusal(brick: &Brick, state: &str, alternative: &str) -> Refusal {
    Refusal(format!(
        "{brick} {state}, and no other brick has its files, so they would leave the volume. Nothing was changed. Mount \
         its former disk, or copy its directory from there with 'cp -aT', and try again{alternative}. If the files are lost for \
         good, repeat the command with --accept-data-loss"
    ))
}

fn vacancy(replica: &Replica<'_>) -> Option<Vacancy> {
    replica.inspection()?.vacancy
}

const fn describe(vacancy: Vacancy) -> &'static str {
    match vacancy {
        Vacancy::NoDirectory | Vacancy::EmptyDirectory => "is empty",
        Vacancy::PlainFiles => "has never been a brick",
    }
}

/// Refuses to start an empty brick of a dispersed volume if too few bricks of its `set` have fragments. Self-heal would
/// take those for the remains of deleted files.
pub fn check_not_outvoted(volume: &Volume, set: &[Replica<'_>]) -> Result<(), Refusal> {
    let Some(needed) = volume.geometry.data_bricks() else { return Ok(()) };
    let names = |has_entries: bool| -> Vec<String> {
        let own = set.iter().filter(|one| one.inspection().is_some_and(|it| it.has_entries == has_entries));
        own.map(|one| one.brick.to_string()).collect()
    };
    let filled = names(true);
    let empty = names(false);
    if filled.is_empty() || set.len() - empty.len() >= needed {
        return Ok(());
    }
    Refusal::new(format!(
        "{} are empty, and a file needs fragments on {needed} bricks. Self-heal would delete those on {}. Mount the former \
         disks, and try again. If they are lost for good, so are the files: move the remaining directories aside too",
        empty.join(", "),
        filled.join(", ")
    ))
}

/// Refuses to start the empty `brick` of a replicated volume unless it [may be filled](check_filling) from its `set`.
pub fn check_has_current_source(
    pool: &Pool,
    volume: &Volume,
    set: &[Replica<'_>],
    brick: &Brick,
) -> Result<(), Refusal> {
    // Before `gluster adopt` no peer replies, and the pool has protocol 0. Of two replicas, the other is the only source.
    let is_known = pool.protocol() > 0 && set.len() > 2
        || set.iter().any(|other| other.brick != brick && other.inspection().is_some());
    match check_filling(set, &[brick]) {
        Err(danger) if is_known && volume.is_replicated() => Refusal::new(format!(
            "{brick} is empty, and could be filled from a stale replica: {}. It starts by itself once the others are current. Only if \
             one of them is lost for good, run 'gluster --accept-data-loss volume reset-brick {} {brick} {brick} commit force'",
            danger.reason, volume.name
        )),
        _ => Ok(()),
    }
}

impl ReplicaSafety {
    /// Why these stopped bricks wait, if they are empty replicas.
    pub fn explain_waiting(&self, volume: &Volume, stopped: &[Brick]) -> Vec<Refusal> {
        let mut reasons = Vec::new();
        for set in volume.sets().filter(|set| set.iter().any(|brick| stopped.contains(brick))) {
            let set = self.inspector.inspect(volume, set);
            let empty = set.iter().filter(|one| stopped.contains(one.brick) && one.is_empty());
            reasons.extend(empty.filter_map(|one| {
                check_has_current_source(&self.local.pool(), volume, &set, one.brick).err()
            }));
        }
        reasons
    }

    /// Refuses `volume start … force` if it would start an empty brick that [outvotes](check_not_outvoted) others, alone or with
    /// a stale one.
    pub fn check_fragments_stay(
        &self,
        volume: &Volume,
        is_down: impl Fn(&Brick) -> bool,
        loss: DataLoss,
    ) -> Result<(), Refusal> {
        let Some(needed) = volume.geometry.data_bricks() else { return Ok(()) };
        for set in volume.sets().filter(|set| set.iter().any(&is_down)) {
            let set = self.inspector.inspect(volume, set);
            let empty = set.iter().filter(|one| vacancy(one) == Some(Vacancy::EmptyDirectory));
            let empty: Vec<&Brick> = empty.map(|one| one.brick).collect();
            let Some(first) = empty.first() else { continue };
            check_not_outvoted(volume, &set)?;
            // If no brick has files, there are no fragments to lose.
            let has_files = set.iter().filter_map(Replica::inspection).any(|found| found.has_entries);
            if has_files && loss == DataLoss::Refused {
                self.check_fragments(volume, &set, &empty, needed, false).map_err(|danger| {
                    Refusal(format!(
                        "{first} is empty, and self-heal would delete files that have too few fragments without it: {}. Nothing \
                         was changed. Mount its former disk, or move the directory aside to start only the other bricks. If that \
                         disk is lost for good, repeat the command with --accept-data-loss",
                        danger.reason
                    ))
                })?;
            }
        }
        Ok(())
    }

    /// Refuses to reset a brick without replicas onto a disk that lacks it, unless the loss is accepted. Returns a warning
    /// in that case. A geo-replication secondary is no exception: it cannot know that its primary still has the files.
    pub fn check_has_files(
        &self,
        volume: &Volume,
        brick: &Brick,
        loss: DataLoss,
    ) -> Result<Option<String>, Refusal> {
        let found = &self.inspector.inspect(volume, std::slice::from_ref(brick))[0];
        if found.inspection().is_none() {
            return Refusal::new(format!("{brick} cannot be read, or its server is not connected"));
        }
        let Some(state) = vacancy(found).map(describe) else { return Ok(None) };
        match loss {
            DataLoss::Refused => Err(refusal(brick, state, "")),
            DataLoss::Accepted => Ok(Some(format!(
                "Warning: {brick} {state}, and no other brick has its files. The volume lacks them until you restore \
                 them. Overwrite no file in a mount with one from the former disk, which has empty link files under such names"
            ))),
        }
    }

    /// The new directories that `volume start … force` would put into service with no brick to fill them from.
    /// Reads only the sets of which each brick `is_down` on a server that answers.
    ///
    /// # Errors
    /// If there is one, and the loss is not accepted.
    pub fn find_empty_starts<'a>(
        &self,
        volume: &'a Volume,
        is_down: impl Fn(&Brick) -> bool,
        loss: DataLoss,
    ) -> Result<Vec<&'a Brick>, Refusal> {
        let to_mark = |one: &Replica<'a>| match vacancy(one)? {
            vacancy @ Vacancy::EmptyDirectory if !one.is_empty() => Some((one.brick, vacancy)),
            vacancy @ Vacancy::PlainFiles if !volume.is_redundant() => Some((one.brick, vacancy)),
            _ => None,
        };
        let mut found = Vec::new();
        for set in
            volume.sets().filter(|set| volume.state != VolumeState::Created && set.iter().all(&is_down))
        {
            let set = self.inspector.inspect(volume, set);
            if set.iter().all(|one| one.is_arbiter || vacancy(one).is_some()) {
                found.extend(set.iter().filter_map(to_mark));
            }
        }
        match found.first() {
            Some(&(brick, vacancy)) if loss == DataLoss::Refused => Err(refusal(
                brick,
                describe(vacancy),
                ", or move the directory aside to start only the other bricks",
            )),
            _ => Ok(found.into_iter().map(|(brick, _)| brick).collect()),
        }
    }
}
