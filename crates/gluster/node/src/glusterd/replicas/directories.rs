//! Asks the servers what the directories of a command hold, and applies the rules of `admission`. A server that does
//! not answer is passed over: the command cannot prepare a directory there, and it checks its own bricks when it
//! starts them.

use std::sync::Arc;

use gluster_api::{Brick, Refusal, Volume};
use gluster_engine::pool::{NewBrick, NewVolume};
use uuid::Uuid;

use super::inspection::Vacancy;
use super::{DataLoss, Inspection, ReplicaSafety};
use crate::glusterd::admission::{self, Origin, Past, Purpose, ShardedFiles, founding};
use crate::glusterd::parallel;
use crate::glusterd::peers::{PeerReply, PeerRequest};

/// How a brick returns from `reset-brick`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Return {
    /// Self-heal makes it equal to the others of its set.
    Sink,
    /// No other brick has its files.
    OnlyCopy,
    /// The same, for a directory that another one had replaced.
    Reinstated,
}

/// What a new volume takes over from its directories.
pub struct Inheritance {
    /// The value for [`NewVolume::brick_numbers`].
    pub brick_numbers: Option<Vec<u32>>,
    /// The value for [`NewVolume::former_quota_version`].
    pub former_quota_version: Option<u32>,
    pub has_sharded_files: bool,
}

impl ReplicaSafety {
    /// Checks each directory of a new volume, or each that is to join one. Returns what they hold.
    pub fn check_new_bricks(
        &self,
        name: &str,
        volume_id: Uuid,
        bricks: &[NewBrick],
        purpose: Purpose,
    ) -> Result<Vec<Option<Inspection>>, Refusal> {
        let unnumbered = |new: &NewBrick| Brick {
            server: new.server,
            host: new.host.clone(),
            path: new.path.clone(),
            id: String::new(),
            logical_volume: None,
        };
        let found =
            self.inspector.inspect_directories(name, volume_id, bricks.iter().map(unnumbered).collect());
        bricks.iter().zip(&found).try_for_each(|(brick, found)| {
            found.as_ref().map_or(Ok(()), |found| admission::check(brick, &found.contents(), purpose))
        })?;
        Ok(found)
    }

    /// Checks that the directories of a new volume go together. `found` is from [`Self::check_new_bricks`].
    pub fn check_founding(
        &self,
        new: &NewVolume,
        found: Vec<Option<Inspection>>,
        loss: DataLoss,
    ) -> Result<Inheritance, Refusal> {
        let servers = Arc::clone(&self.servers);
        let is_redundant = new.geometry.set_size() > 1;
        let may_have_old_servers = self.local.pool().protocol() == 0;
        let pasts = parallel::map(new.bricks.iter().cloned().zip(found), move |(brick, found)| {
            if found.as_ref().is_some_and(|found| found.contents().origin == Origin::Blank) {
                return Ok(Past::default());
            }
            let has_entries = found.is_some_and(|found| found.has_entries);
            match servers.request(brick.server, PeerRequest::ReadPast { path: brick.path.clone() }) {
                Ok(PeerReply::Past(past)) => Ok(*past),
                Ok(PeerReply::Refused(refusal)) => Refusal::new(format!("{brick} cannot be read: {refusal}")),
                _ if may_have_old_servers && !(is_redundant && has_entries) => Ok(Past::default()),
                _ => Refusal::new(format!(
                    "{brick} may have files, and its server does not say whose. Connect it, and upgrade it if it runs \
                     an earlier release"
                )),
            }
        });
        let pasts = pasts.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(Inheritance {
            brick_numbers: founding::check(new, &pasts, loss)?,
            former_quota_version: pasts.iter().filter_map(|past| past.quota_version).max(),
            has_sharded_files: pasts.iter().any(|past| past.sharded_files == ShardedFiles::Some),
        })
    }

    /// Checks the directory that `reset-brick … commit` puts into service.
    pub fn check_return(&self, volume: &Volume, brick: &Brick) -> Result<Return, Refusal> {
        let set: Vec<Brick> = volume.sets().filter(|set| set.contains(brick)).flatten().cloned().collect();
        let position = set.iter().position(|member| member == brick).unwrap_or_default();
        let mut others = self.inspector.inspect_directories(&volume.name, volume.id, set);
        let Some(contents) = others.remove(position).map(|found| found.contents()) else {
            return Ok(if volume.is_redundant() { Return::Sink } else { Return::OnlyCopy });
        };
        let is_last_replica = volume.is_replicated()
            && !volume.is_arbiter(position)
            && contents.has_entries
            && contents.origin != Origin::Plain
            && others.iter().all(|other| other.as_ref().is_some_and(|other| other.vacancy.is_some()));
        let purpose =
            if is_last_replica || !volume.is_redundant() { Purpose::LastResort } else { Purpose::Replica };
        admission::check(brick, &contents, purpose)?;
        Ok(match purpose {
            Purpose::LastResort if contents.origin == Origin::Superseded => Return::Reinstated,
            Purpose::LastResort => Return::OnlyCopy,
            _ => Return::Sink,
        })
    }

    /// Why the servers do not start these bricks, as far as their directories are the reason.
    pub fn explain_stopped(&self, volume: &Volume, bricks: Vec<Brick>) -> Vec<Refusal> {
        let found = self.inspector.inspect_directories(&volume.name, volume.id, bricks.clone());
        let objection = |(brick, found): (&Brick, Option<Inspection>)| {
            let found = found?;
            if found.vacancy == Some(Vacancy::NoDirectory) {
                return Some(Refusal(format!(
                    "The directory of {brick} does not exist. Mount its disk, or use 'gluster volume reset-brick' if the \
                     disk is new"
                )));
            }
            admission::check(brick, &found.contents(), Purpose::of_brick_in(volume)).err()
        };
        bricks.iter().zip(found).filter_map(objection).collect()
    }

    /// Refuses to start bricks that have changed places between two subvolumes. This is for those that no server has
    /// a record of, such as GlusterFS's.
    pub fn check_not_swapped(&self, volume: &Volume) -> Result<(), Refusal> {
        if !volume.is_redundant() || volume.subvolume_count() < 2 {
            return Ok(());
        }
        let found = self.inspector.inspect_directories(&volume.name, volume.id, volume.bricks.clone());
        let range = |found: &Option<Inspection>| found.as_ref()?.contents().root_range;
        let ranges: Vec<_> = found.iter().map(range).collect();
        let is_unchecked = |at: &usize| {
            found[*at].as_ref().is_some_and(|it| !it.is_running && it.contents().origin == Origin::Unrecorded)
        };
        match find_mixed_sets(&ranges, volume.geometry.set_size())
            .find(|bricks| bricks.iter().any(is_unchecked))
        {
            None => Ok(()),
            Some(bricks) => Refusal::new(format!(
                "Bricks have changed places between two subvolumes, and self-heal would mix their files. Mount each \
                 disk where it belongs: the bricks of a subvolume have the same trusted.glusterfs.dht. Check {}",
                Vec::from_iter(bricks.into_iter().map(|at| volume.bricks[at].to_string())).join(", ")
            )),
        }
    }
}

/// The positions of the bricks of each two sets that have two different ranges in common. A replica that has only
/// missed a change of the layout does not cause that.
fn find_mixed_sets(ranges: &[Option<[u8; 8]>], set_size: usize) -> impl Iterator<Item = Vec<usize>> {
    let set_count = ranges.len() / set_size;
    let members = move |set: usize| set * set_size..(set + 1) * set_size;
    let pairs = (0..set_count).flat_map(|second| (0..second).map(move |first| (first, second)));
    pairs.filter_map(move |(first, second)| {
        let mut shared =
            ranges[members(first)].iter().filter(|it| it.is_some() && ranges[members(second)].contains(it));
        let one = shared.next()?;
        shared.any(|other| other != one).then(|| members(first).chain(members(second)).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::find_mixed_sets;

    #[test]
    fn only_an_exchange_of_ranges_counts_as_a_swap() {
        let mixed = |ranges: [u8; 6]| {
            let ranges = ranges.map(|range| (range != 0).then_some([range; 8]));
            find_mixed_sets(&ranges, 2).next()
        };
        assert_eq!(mixed([1, 1, 2, 2, 3, 3]), None);
        assert_eq!(mixed([3, 1, 2, 2, 1, 3]), Some(vec![0, 1, 4, 5]));
        assert_eq!(mixed([1, 2, 2, 2, 3, 3]), None, "an outdated layout");
        assert_eq!(mixed([1, 0, 1, 0, 0, 0]), None, "new bricks");
    }
}
