//! Host names.

/// Whether two names are equal, or one is the other with a domain.
pub fn is_same_host(a: &str, b: &str) -> bool {
    a.split('.').zip(b.split('.')).all(|(a, b)| a.eq_ignore_ascii_case(b))
}
