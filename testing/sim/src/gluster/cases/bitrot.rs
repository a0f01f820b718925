//! Scripts in which a bit flips in one copy of a file.

use super::Replication::{self, Arbiter, Dispersed, Three, TwoAuto};
use super::{Shape, check, volume};

const KINDS: [Replication; 4] = [TwoAuto, Three, Arbiter, Dispersed(2, 1)];

fn scrubbed(replication: Replication) -> Shape {
    Shape { has_bitrot: true, ..volume(1, replication) }
}

#[test]
fn one_damaged_copy_fails_no_call() {
    for replication in KINDS {
        check(
            &scrubbed(replication),
            "c0 Write a w0 w1 s; wait 3000; rot b1; c1 Read a!; c0 Write a w1 r!; c1 Read a!",
        );
    }
}

#[test]
fn a_write_that_reaches_only_the_damaged_copy_leaves_the_other_one_good() {
    check(
        &scrubbed(TwoAuto),
        "c0 Write a w0 w1 s; wait 3000; rot b0; cut b1; c0 Write a w0; mend; c1 Read a!",
    );
}

#[test]
fn the_good_copy_repairs_although_a_dead_writer_has_blamed_it() {
    check(
        &scrubbed(Arbiter),
        "c0 Write a w0 w1 s; wait 3000; rot b1; cut b0 c1; on c1>b2 FXattrOp #1 fd 0 v-client-0: kill c1; c1 Write a w0",
    );
}

#[test]
fn a_copy_that_has_grown_is_no_source() {
    for replication in [TwoAuto, Three, Arbiter] {
        check(
            &scrubbed(replication),
            "c0 Write a w0 w1 s; wait 3000; grow b1; c2 heal b0 full; scrub b1; c1 Read a!",
        );
    }
}

#[test]
fn a_repair_survives_a_crash_at_any_step() {
    for replication in KINDS {
        for fault in ["kill c2", "power b0"] {
            let script = format!(
                "c0 Write a w0 w1 s; wait 3000; rot b0; scrub b0; within 12: {fault}; c2 heal b0; c1 Read a"
            );
            check(&scrubbed(replication), &script);
        }
    }
}

#[test]
fn a_reader_gets_nothing_from_an_emptied_copy() {
    for brick in ["b0", "b1"] {
        let script = format!(
            "c0 Write a w0 w1 s; wait 3000; on c2>{brick} FTruncate: kill c2
             c1 Write a r p r p r &; wait 50 &; rot {brick} &; scrub {brick} &; c2 heal {brick}"
        );
        check(&scrubbed(TwoAuto), &script);
    }
}
