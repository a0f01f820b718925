//! The simulation itself: it is deterministic, and a few seeds hold on every build.

/// The same seed is the same course of events, down to every byte of both disks.
#[test]
fn a_seed_replays() {
    for seed in [0, 3, 6, 17] {
        let (first, again) = (sim::drbd(seed, false), sim::drbd(seed, false));
        assert_eq!(first.trace_hash, again.trace_hash, "seed {seed}");
        assert_eq!(first.events, again.events, "seed {seed}");
        assert!(first.requests > 0, "seed {seed} does something");
    }
    assert_ne!(sim::drbd(0, false).trace_hash, sim::drbd(1, false).trace_hash);
}

/// Seeds that found something once; docs/mirror-plan.md says what.
#[test]
fn seeds_that_found_something_hold() {
    for seed in [
        0, 2, 8, 33, 40, 50, 65, 84, 132, 148, 223, 308, 527, 537, 542, 597, 706, 741, 879, 983, 1048, 1073,
        1388, 1390, 1484, 1551, 1620, 1756, 1841, 1892, 1898, 1901, 1960, 1984, 2144, 2744, 2773, 2777, 2993,
        3608, 3754, 3908, 4003, 7453, 8152, 10569, 11078, 12329, 24678, 50406, 52023, 60181, 60259, 82051,
        82683, 91066, 94391, 96013, 100186, 2001692, 1030, 5501, 640194, 900120, 900731, 1000627, 1003712,
        1004950, 1005645, 1005744, 1005963, 1006362, 1007288, 1007319, 1008501, 1011938, 3001148, 3002974,
        3003033, 3004113, 3005783, 3008326, 3008386, 3008951, 6590, 6861, 9058, 9000060, 9000147, 9001198,
        9006189, 3006800, 3013183, 3025280, 5014631, 5083217, 5101469, 5109786, 5109828, 5139709, 5148470,
        5195439, 5215782, 5285794, 5020194, 5055828, 5081323, 5144416, 5145724, 5149618, 5165452, 5183112,
        5183386, 5188851, 5200223, 5200672, 5207329, 5226014, 5241099, 5245236, 5254338, 5256678, 5287629,
        5291003, 5049146, 5075376, 5165726, 5800, 10005456, 10027384, 10052056, 10177668, 10249050, 10061908,
        10360117, 10363573, 10374550, 10395878, 10581598, 10589737, 20001462, 23636, 38475, 2078174,
    ] {
        let outcome = sim::drbd(seed, false);
        assert_eq!(outcome.fault, None, "seed {seed}");
    }
}
