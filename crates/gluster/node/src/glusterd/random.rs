//! Random values that a simulation's seed decides.

use uuid::{Builder, Uuid};

/// A version 4 UUID.
pub fn uuid() -> Uuid {
    let bits = Uuid::from_u64_pair(threads::random(), threads::random());
    Builder::from_random_bytes(bits.into_bytes()).into_uuid()
}
