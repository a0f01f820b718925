//! Checks that the GlusterFS simulation is deterministic, and replays seeds that have failed.
//! `cargo xtask test` runs its other seeds.

#[test]
fn a_seed_always_gives_the_same_trace() {
    let trace_hash = |seed| sim::gluster::run(seed, false).trace_hash;
    for seed in 0..100 {
        assert_eq!(trace_hash(seed), trace_hash(seed), "seed {seed}");
    }
    assert_ne!(trace_hash(0), trace_hash(1));
}

/// One brick misses an unlink, and a failed link leaves the file in a second directory on another brick.
/// Self-heal must not take the two names for an interrupted rename.
#[test]
fn a_failed_link_does_not_bring_back_an_unlinked_name() {
    assert_eq!(sim::gluster::run(6_068_003, false).fault, None);
}
