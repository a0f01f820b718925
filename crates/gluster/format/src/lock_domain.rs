//! The names of the domains of INODELKs and ENTRYLKs.

/// While a file has an INODELK in this domain, a brick holds back applications' writes to it. GlusterFS's bricks and
/// those of earlier releases grant the lock, but hold nothing back.
pub const HOLD_WRITES: &str = "lockstep.dht.hold-writes";

/// Splits `VOLUME-replicate-N` or `VOLUME-disperse-N`, with any `:SUFFIX`, into the parts before and after N.
fn around_set_number(domain: &[u8]) -> Option<(&[u8], &[u8])> {
    let (name, suffix) =
        domain.split_at(domain.iter().position(|byte| *byte == b':').unwrap_or(domain.len()));
    let stem = &name[..=name.iter().rposition(|byte| !byte.is_ascii_digit())?];
    (stem.ends_with(b"-replicate-") || stem.ends_with(b"-disperse-")).then_some((stem, suffix))
}

/// Whether two names mean the same lock domain on one brick.
///
/// AFR and EC name their domains after the brick's set, and `remove-brick commit` renumbers the sets. Writers and
/// healers load the new volfile at different times, and must exclude each other meanwhile. A brick is in only one set,
/// so the number can be ignored.
pub fn is_same(one: &[u8], other: &[u8]) -> bool {
    one == other || around_set_number(one).is_some_and(|parts| Some(parts) == around_set_number(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_number_of_a_set_is_ignored() {
        for (one, other, expected) in [
            ("v-replicate-10", "v-replicate-9", true),
            ("v-disperse-1:self-heal", "v-disperse-0:self-heal", true),
            ("v-replicate-1:metadata", "v-replicate-0", false),
            ("v-replicate-1", "w-replicate-0", false),
            ("v-replicate-1-shard", "v-replicate-0-shard", false),
            ("domain-1", "domain-0", false),
            ("1", "", false),
            ("", "", true),
        ] {
            assert_eq!(is_same(one.as_bytes(), other.as_bytes()), expected, "{one}, {other}");
        }
    }
}
