//! Checks that the GlusterFS simulation is deterministic. `cargo xtask test` runs its seeds.

#[test]
fn a_seed_is_always_the_same_course() {
    let course = |seed| sim::gluster::run(seed, false).trace_hash;
    for seed in 0..100 {
        assert_eq!(course(seed), course(seed), "seed {seed}");
    }
    assert_ne!(course(0), course(1));
}
