//! What a drill does, apart from the details that depend on the state of its servers.

use procedures::{Kind, Sequence};

use super::subject::repertoire;

/// A sequence of procedures on one kind of storage.
#[derive(Debug, PartialEq)]
pub struct Recipe {
    pub name: String,
    /// Whether `--quick` selects the drill.
    pub is_quick: bool,
    pub kind: Kind,
    pub sequence: Sequence,
}

impl Recipe {
    /// The drill of a seed.
    pub fn draw(seed: u64) -> Self {
        let kind = Kind::of_seed(seed);
        let (procedures, faults) = repertoire(kind);
        Self {
            name: format!("{kind}-{seed}"),
            is_quick: true,
            kind,
            sequence: Sequence::draw(seed, &procedures, faults),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_on_a_volume_has_the_sequence_of_the_simulation() {
        assert_eq!(Recipe::draw(18).sequence, procedures::volume::sequence(18));
    }

    #[test]
    fn two_hundred_seeds_disturb_every_procedure_and_use_every_fault() {
        let recipes: Vec<_> = (0..200).map(Recipe::draw).collect();
        assert_eq!(recipes[17], Recipe::draw(17));
        for kind in Kind::ALL {
            let of_kind = recipes.iter().filter(|recipe| recipe.kind == kind);
            let episodes: Vec<_> = of_kind.flat_map(|recipe| &recipe.sequence.episodes).collect();
            let (procedures, faults) = repertoire(kind);
            for procedure in procedures {
                let mut own = episodes.iter().filter(|episode| episode.procedure == procedure);
                assert!(
                    own.any(|episode| episode.mistake.is_some() && episode.fault.is_some()),
                    "{procedure}"
                );
            }
            for fault in faults {
                let mut faults = episodes.iter().filter_map(|episode| episode.fault);
                assert!(faults.any(|(drawn, _)| drawn == *fault), "{fault:?}");
            }
        }
    }
}
