use std::collections::BTreeSet;

use super::*;

fn states() -> impl Iterator<Item = State> {
    HALTED.iter().chain(RUNNING).copied()
}

fn name_cases() -> Vec<NameCase> {
    let mut cases = Vec::new();
    for state in states() {
        for &elsewhere in ANYWHERE {
            for &occasion in ALWAYS {
                for &proof in ANY_PROOF {
                    for &ignores_deletes in EITHER {
                        cases.push(NameCase { state, elsewhere, occasion, proof, ignores_deletes });
                    }
                }
            }
        }
    }
    cases
}

#[test]
fn every_name_has_a_row_and_every_row_a_name() {
    let used: BTreeSet<&str> = name_cases().into_iter().map(|case| case.row().name).collect();
    assert_eq!(used.len(), NAME_ROWS.len());
}

#[test]
fn a_last_name_goes_only_with_evidence_of_a_deletion() {
    for case in name_cases() {
        let verdict = case.verdict();
        if HALTED.contains(&case.state) {
            assert_eq!(verdict, NameVerdict::Leave, "{case:?}");
        }
        // A parked inode that the primary lacks is removed later.
        let is_doomed = match verdict {
            NameVerdict::Remove => case.elsewhere != Elsewhere::Linked,
            NameVerdict::Park => case.elsewhere == Elsewhere::Nowhere,
            NameVerdict::Leave | NameVerdict::Keep => false,
        };
        if !is_doomed {
            continue;
        }
        assert_eq!(case.elsewhere, Elsewhere::Nowhere, "{case:?}");
        assert!(!case.ignores_deletes || case.occasion == Occasion::FileReplaced, "{case:?}");
        let is_enough = match case.proof {
            Proof::None => false,
            Proof::Circumstantial => case.state == State::Mirrored,
            Proof::Recorded => TRUSTING.contains(&case.state),
            Proof::Witnessed => true,
        };
        assert!(is_enough, "{case:?}");
    }
}

#[test]
fn a_name_with_a_successor_is_always_vacated() {
    for case in name_cases().into_iter().filter(|case| RUNNING.contains(&case.state)) {
        if matches!(case.occasion, Occasion::FileReplaced | Occasion::TreeReplaced) {
            assert_ne!(case.verdict(), NameVerdict::Leave, "{case:?}");
        }
    }
}

#[test]
fn contents_are_overwritten_only_if_the_primarys_descend_from_them() {
    for state in states() {
        for &version in ANY_VERSION {
            assert_eq!(contents_rows(state, version).count(), 1, "{state:?} {version:?}");
            let is_ancestor = match version {
                Version::Witnessed | Version::Agreed => true,
                Version::Recent | Version::Whole => TRUSTING.contains(&state),
                Version::Ahead | Version::Unaccounted => false,
            };
            let may_overwrite = is_ancestor && RUNNING.contains(&state);
            let verdict = contents_verdict(state, version);
            assert_eq!(verdict == ContentsVerdict::Overwrite, may_overwrite, "{state:?} {version:?}");
        }
    }
}
