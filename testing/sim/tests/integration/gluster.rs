//! Checks that the GlusterFS simulation is deterministic. `cargo xtask test` runs its seeds.

#[test]
fn a_seed_always_gives_the_same_trace() {
    let trace_hash = |seed| sim::gluster::run(seed, false).trace_hash;
    for seed in 0..25 {
        assert_eq!(trace_hash(seed), trace_hash(seed), "seed {seed}");
    }
    assert_ne!(trace_hash(0), trace_hash(1));
}

#[test]
fn regression_seeds_pass() {
    for seed in [
        31_000_269, 31_000_857, 31_001_864, 31_003_019, 31_005_530, 31_005_593, 31_008_874, 31_009_565,
        32_001_515, 32_002_503, 32_005_209, 32_006_921, 32_024_482, 8_003_210, 8_003_927, 8_003_937,
        8_004_945, 9_400_446, 9_400_470, 9_402_330, 9_500_125,
    ] {
        assert_eq!(sim::gluster::run(seed, false).fault, None, "seed {seed}");
    }
}

#[test]
fn generated_scripts_pass() {
    for seed in 0..30 {
        let outcome = sim::gluster::run_generated_script(seed, false);
        assert_eq!(outcome.fault, None, "seed {seed}");
        assert!(outcome.requests > 0);
    }
}
