//! One replica set.

use super::Replication::{Arbiter, Three, TwoAuto};
use super::{check, volume};

#[test]
fn a_healer_may_die_at_any_call() {
    for replication in [TwoAuto, Three, Arbiter] {
        check(
            &volume(1, replication),
            "c0 Write a w0 w1; c0 Mkdir d
             cut b1; c0 Write a w1 s; c0 Rename a d/b; c0 Write c w2; c0 RenameDirectory d e; mend
             within 30: kill c2; c2 heal b0
             cut b0; c1 Read e/b; c1 Read c",
        );
    }
}
