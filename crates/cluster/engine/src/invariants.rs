//! Checks, under debug assertions, that each step of a state machine preserves its invariants.

use std::fmt;

/// Whether a state machine's invariants held after its previous step.
///
/// State from a peer or a hand-over record may break them through no fault of this node. A new or suspended check
/// therefore asserts nothing until it has seen them hold.
#[derive(Clone, Copy, Default)]
pub(crate) struct InvariantCheck {
    have_held: bool,
}

/// The flag is no part of a state machine's state: a restored one must print as its original does.
impl fmt::Debug for InvariantCheck {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("InvariantCheck")
    }
}

impl InvariantCheck {
    /// Call it when the state takes in something that was not validated.
    pub fn suspend(&mut self) {
        self.have_held = false;
    }

    /// The check for the next step. `invariants` returns whether each holds, with its text.
    #[must_use]
    #[track_caller]
    pub fn after_step<const N: usize>(self, invariants: impl FnOnce() -> [(bool, &'static str); N]) -> Self {
        if !cfg!(debug_assertions) {
            return self;
        }
        let broken = invariants().into_iter().find(|(holds, _)| !holds);
        if let Some((_, invariant)) = broken {
            assert!(!self.have_held, "a step has broken the invariant that {invariant}");
        }
        Self { have_held: broken.is_none() }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::InvariantCheck;

    fn step(check: InvariantCheck, holds: bool) -> InvariantCheck {
        check.after_step(|| [(true, "another holds"), (holds, "this one holds")])
    }

    #[test]
    #[should_panic(expected = "the invariant that this one holds")]
    fn a_step_that_breaks_an_invariant_panics() {
        step(step(InvariantCheck::default(), true), false);
    }

    #[test]
    fn state_that_arrives_broken_is_tolerated_until_it_is_sound() {
        let mut check = [false, false, true].into_iter().fold(InvariantCheck::default(), step);
        assert!(check.have_held);
        check.suspend();
        assert!(!step(check, false).have_held);
    }
}
