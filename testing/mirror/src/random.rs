//! The seeds of the tests that inject random faults.

/// The seed of a test: `MIRROR_SEED`, or one from the clock. It is printed, so that a failure can be repeated.
pub fn seed(test: &str) -> u64 {
    let since_1970 = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let fresh = || since_1970.map_or(1, |age| u64::try_from(age.as_millis()).unwrap_or(1));
    let given = std::env::var("MIRROR_SEED").ok();
    let seed = given.map_or_else(fresh, |text| text.parse().expect("MIRROR_SEED is a decimal number"));
    eprintln!("{test}: MIRROR_SEED={seed}");
    seed
}
