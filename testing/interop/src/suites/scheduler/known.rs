//! The seeds below 1000 on which Lockstep and Pacemaker 2.1.5 differ. The other 966 agree.
//!
//! Any other difference fails the suite, and so does a seed of this list that agrees.

const DIFFERENCES: &[(&str, &[u64])] = &[
    (
        "Pacemaker misplaces instances of a cloned group, mostly two on one node",
        &[10, 23, 38, 193, 207, 221, 239, 401, 421, 648, 669, 743, 896, 898, 953],
    ),
    (
        "while a joining node cannot probe a clone, Pacemaker starts further instances and Lockstep waits",
        &[58, 116, 536, 924, 976],
    ),
    ("while a joining node cannot probe a unique clone, Pacemaker stops its active instances", &[390, 456]),
    (
        "of an optional and a mandatory order between the same resources, Pacemaker obeys only the optional one",
        &[490, 571],
    ),
    (
        "Pacemaker runs a clone nowhere if its exclusive discovery is limited to the promoted role",
        &[229, 554],
    ),
    ("Pacemaker stops a group although a blocked member of another group depends on it", &[755]),
    ("Pacemaker promotes a cloned group beside an instance that is promoted in maintenance", &[120]),
    ("Pacemaker ignores a location rule with role=Started", &[104]),
    ("when a clone restarts, Pacemaker does not stop a group that must stop after it", &[177]),
    ("Pacemaker ignores clone-min in an order of sets", &[262]),
    ("a tie under placement-strategy=balanced, among nodes with different kinds of capacity", &[410]),
    (
        "after a set with require-all=false, Lockstep also restarts the resources that follow a restarted member",
        &[714],
    ),
    ("Pacemaker names no role for a member of a failed promotable group; the actions are the same", &[720]),
];

pub fn reason(seed: u64) -> Option<&'static str> {
    DIFFERENCES.iter().find(|(_, seeds)| seeds.contains(&seed)).map(|(reason, _)| *reason)
}
