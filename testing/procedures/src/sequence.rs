//! How a seed mixes procedures with mistakes and faults.

use std::fmt;

use fastrand::Rng;
use xxhash_rust::xxh64::xxh64;

/// The number of procedures in a seed's sequence.
const EPISODES: usize = 3;

/// The kinds of storage that have procedures.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A replicated volume with snapshots, in a pool of three.
    Volume,
    /// A geo-replication session between two pools.
    Geo,
    /// A DRBD resource with two volumes.
    Mirror,
}

/// Something that happens to the servers between two steps.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// A server loses power, and boots without starting Lockstep.
    Crash,
    /// A server loses power, and starts Lockstep again.
    Reboot,
    /// Like `Reboot`, but one of its disks comes back blank.
    LostDisk,
    /// The network between the servers fails until the next recovery.
    Partition,
    /// The other servers are frozen during the next step.
    Stall,
}

/// What an administrator does, apart from the details that depend on the state of the servers.
#[derive(Debug, PartialEq)]
pub struct Sequence {
    /// Decides the layout of the storage, and the servers and disks that procedures and faults choose.
    pub seed: u64,
    pub episodes: Vec<Episode>,
}

/// One procedure of the manual, and what goes wrong in it.
///
/// A position is taken modulo the number of steps, which is known only when the procedure starts.
#[derive(Clone, Debug, PartialEq)]
pub struct Episode {
    pub procedure: &'static str,
    pub mistake: Option<(Mistake, usize)>,
    /// The fault, and the position of the step that it precedes.
    pub fault: Option<(Fault, usize)>,
    /// Whether the administrator tries to repair the storage before the next procedure.
    pub is_followed_by_recovery: bool,
}

/// A deviation from the manual at one step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Mistake {
    Skip,
    Repeat,
    /// The step changes places with the next one.
    Swap,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Volume, Self::Geo, Self::Mirror];

    /// Consecutive seeds take turns among the kinds of storage.
    pub const fn of_seed(seed: u64) -> Self {
        Self::ALL[(seed % Self::ALL.len() as u64) as usize]
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Volume => "volume",
            Self::Geo => "geo",
            Self::Mirror => "mirror",
        })
    }
}

impl Sequence {
    /// The sequence of a seed, for storage that has these procedures and faults.
    pub fn draw(seed: u64, procedures: &[&'static str], faults: &[Fault]) -> Self {
        // The generator's first numbers are alike for neighbouring seeds, unless those are hashed.
        let mut rng = Rng::with_seed(xxh64(&seed.to_le_bytes(), 0));
        let episodes = (0..EPISODES).map(|_| Episode::draw(procedures, faults, &mut rng)).collect();
        Self { seed: rng.u64(..), episodes }
    }

    /// Each episode, and whether the storage is repaired after it. That always happens after the last.
    pub fn with_recoveries(&self) -> impl Iterator<Item = (&Episode, bool)> {
        let numbered = (1..).zip(&self.episodes);
        numbered.map(|(number, it)| (it, it.is_followed_by_recovery || number == self.episodes.len()))
    }
}

impl Episode {
    /// A procedure without a mistake or a fault.
    pub fn as_printed(procedure: &'static str) -> Self {
        Self { procedure, mistake: None, fault: None, is_followed_by_recovery: true }
    }

    fn draw(procedures: &[&'static str], faults: &[Fault], rng: &mut Rng) -> Self {
        let mut episode = Self::as_printed(pick(procedures, rng));
        if rng.bool() {
            episode.mistake = Some(Mistake::draw(rng));
        }
        if rng.bool() {
            episode.fault = Some((pick(faults, rng), rng.usize(..)));
        }
        episode.is_followed_by_recovery = rng.u8(..3) > 0;
        episode
    }

    /// The procedure's `steps` as they are taken, each with the fault that precedes it.
    pub fn arrange<T: Clone>(&self, mut steps: Vec<T>) -> Vec<(Option<Fault>, T)> {
        if let Some((mistake, position)) = self.mistake {
            mistake.apply(position, &mut steps);
        }
        let count = steps.len();
        let fault_at =
            |index| self.fault.filter(|(_, position)| position % count == index).map(|(fault, _)| fault);
        steps.into_iter().enumerate().map(|(index, step)| (fault_at(index), step)).collect()
    }
}

impl Mistake {
    /// Chooses a mistake and its position.
    pub fn draw(rng: &mut Rng) -> (Self, usize) {
        (pick(&[Self::Skip, Self::Repeat, Self::Swap], rng), rng.usize(..))
    }

    /// Makes this mistake at `position` of `steps`.
    pub fn apply<T: Clone>(self, position: usize, steps: &mut Vec<T>) {
        if steps.len() < 2 {
            return;
        }
        let index = position % steps.len();
        match self {
            Self::Skip => drop(steps.remove(index)),
            Self::Repeat => steps.insert(index, steps[index].clone()),
            Self::Swap => {
                let first = index.min(steps.len() - 2);
                steps.swap(first, first + 1);
            }
        }
    }
}

/// Chooses one of `items`, which must not be empty.
pub fn pick<T: Clone>(items: &[T], rng: &mut Rng) -> T {
    items[rng.usize(..items.len())].clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_change_one_place() {
        let apply = |mistake: Mistake, position| {
            let mut steps = vec![1, 2, 3];
            mistake.apply(position, &mut steps);
            steps
        };
        assert_eq!(apply(Mistake::Skip, 4), [1, 3]);
        assert_eq!(apply(Mistake::Repeat, 2), [1, 2, 3, 3]);
        assert_eq!(apply(Mistake::Swap, 0), [2, 1, 3]);
        assert_eq!(apply(Mistake::Swap, 2), [1, 3, 2]);
    }

    #[test]
    fn a_fault_counts_the_steps_as_they_are_taken() {
        let mistake = Some((Mistake::Skip, 0));
        let fault = Some((Fault::Crash, 3));
        let episode = Episode { mistake, fault, ..Episode::as_printed("grow") };
        assert_eq!(episode.arrange(vec![1, 2, 3]), [(None, 2), (Some(Fault::Crash), 3)]);
        assert_eq!(episode.arrange(Vec::<u8>::new()), []);
    }
}
