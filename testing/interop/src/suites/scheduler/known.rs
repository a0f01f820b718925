//! The seeds below 1000 on which Lockstep differs from each judge.
//!
//! Any other difference fails the suite, and so does a seed of these lists that agrees.

use super::judge::Judge;

/// A reason, with its seeds for Pacemaker 2.1.5 and for Pacemaker 3.0.0.
#[rustfmt::skip]
const DIFFERENCES: &[(&str, &[u64], &[u64])] = &[
    (
        "Lockstep decides as Pacemaker 3 does",
        &[
            7, 12, 34, 38, 41, 58, 63, 91, 104, 116, 166, 193, 199, 202, 207, 211, 221, 222, 227, 239, 273, 287, 318,
            337, 345, 390, 396, 401, 421, 423, 426, 436, 456, 458, 459, 516, 524, 526, 536, 549, 584, 606, 633, 636,
            648, 669, 695, 697, 702, 713, 743, 763, 778, 783, 866, 887, 891, 896, 898, 907, 924, 953, 976, 991, 998,
        ],
        &[],
    ),
    ("a cloned group stops as in Pacemaker 3, and Lockstep promotes again what is demoted after that", &[10], &[]),
    ("a tie among the nodes of the unpromoted instances that a resource is colocated with", &[677], &[]),
    ("Pacemaker stops a clone's instance again after a fatal failure", &[781], &[]),
    ("of an optional and a mandatory order between the same resources, Pacemaker obeys only the optional one", &[490, 571], &[490, 841]),
    ("Pacemaker runs a clone nowhere if its exclusive discovery is limited to the promoted role", &[229, 554], &[554]),
    ("Pacemaker stops a group although a blocked member of another group depends on it", &[755], &[]),
    ("Pacemaker promotes a cloned group beside an instance that is promoted in maintenance", &[120], &[120, 489]),
    ("when a clone restarts, Pacemaker does not stop a group that must stop after it", &[177], &[]),
    ("Pacemaker ignores clone-min in an order of sets", &[262], &[]),
    ("a tie under placement-strategy=balanced, among nodes with different kinds of capacity", &[410], &[410]),
    ("after a set with require-all=false, Lockstep also restarts the resources that follow a restarted member", &[714], &[714]),
    ("Pacemaker names no role for a member of a failed promotable group", &[23, 720], &[143, 720]),
    ("Pacemaker lets a failure expire if only op_defaults gives it on-fail=block", &[], &[98, 254, 566]),
    ("Pacemaker applies only one of a group's colocations if its first member has one of its own", &[], &[613]),
    ("Pacemaker leaves a resource active beside a clone's instance that cannot start", &[], &[673]),
    ("Pacemaker migrates an instance of an interleaved clone, and Lockstep moves it", &[], &[686]),
    ("Pacemaker crashes", &[], &[626]),
];

pub fn reason(seed: u64, judge: &Judge) -> Option<&'static str> {
    let mut rows = DIFFERENCES.iter();
    rows.find(|(_, old, new)| if judge.is_pacemaker_3() { new } else { old }.contains(&seed)).map(|row| row.0)
}
