//! What a drill does, apart from the details that depend on the state of its servers.

use fastrand::Rng;
use xxhash_rust::xxh64::xxh64;

use super::subject::{Fault, Kind};

/// The number of procedures in a seeded drill.
const EPISODES: usize = 3;

/// A sequence of procedures on one kind of storage.
#[derive(Debug, PartialEq)]
pub struct Recipe {
    pub name: String,
    /// Whether `--quick` selects the drill.
    pub is_quick: bool,
    pub kind: Kind,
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

impl Recipe {
    /// The drill of a seed. Consecutive seeds take turns among the kinds of storage.
    pub fn draw(seed: u64) -> Self {
        let kind = Kind::ALL[(seed % Kind::ALL.len() as u64) as usize];
        // The generator's first numbers are alike for neighbouring seeds, unless those are hashed.
        let mut rng = Rng::with_seed(xxh64(&seed.to_le_bytes(), 0));
        let episodes = (0..EPISODES).map(|_| Episode::draw(kind, &mut rng)).collect();
        Self { name: format!("{kind}-{seed}"), is_quick: true, kind, seed: rng.u64(..), episodes }
    }
}

impl Episode {
    /// A procedure without a mistake or a fault.
    pub fn as_printed(procedure: &'static str) -> Self {
        Self { procedure, mistake: None, fault: None, is_followed_by_recovery: true }
    }

    fn draw(kind: Kind, rng: &mut Rng) -> Self {
        let mut episode = Self::as_printed(pick(&kind.procedures(), rng));
        if rng.bool() {
            let mistake = pick(&[Mistake::Skip, Mistake::Repeat, Mistake::Swap], rng);
            episode.mistake = Some((mistake, rng.usize(..)));
        }
        if rng.bool() {
            episode.fault = Some((pick(kind.faults(), rng), rng.usize(..)));
        }
        episode.is_followed_by_recovery = rng.u8(..3) > 0;
        episode
    }
}

impl Mistake {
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
    use super::{Kind, Mistake, Recipe};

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
    fn two_hundred_seeds_disturb_every_procedure_and_use_every_fault() {
        let recipes: Vec<_> = (0..200).map(Recipe::draw).collect();
        assert_eq!(recipes[17], Recipe::draw(17));
        for kind in Kind::ALL {
            let of_kind = recipes.iter().filter(|recipe| recipe.kind == kind);
            let episodes: Vec<_> = of_kind.flat_map(|recipe| &recipe.episodes).collect();
            for procedure in kind.procedures() {
                let mut own = episodes.iter().filter(|episode| episode.procedure == procedure);
                assert!(
                    own.any(|episode| episode.mistake.is_some() && episode.fault.is_some()),
                    "{procedure}"
                );
            }
            for fault in kind.faults() {
                let mut faults = episodes.iter().filter_map(|episode| episode.fault);
                assert!(faults.any(|(drawn, _)| drawn == *fault), "{fault:?}");
            }
        }
    }
}
