//! The host's identity.

use std::os::unix::fs::MetadataExt;

/// `PROC_PID_INIT_INO` of the kernel.
const INITIAL_PID_NAMESPACE: u64 = 0xEFFF_FFFC;

/// Whether this process is certainly not in a container, so that the kernel and its devices are its own machine's.
pub fn owns_kernel() -> bool {
    std::fs::metadata("/proc/self/ns/pid").is_ok_and(|namespace| namespace.ino() == INITIAL_PID_NAMESPACE)
}

/// Whether two names are equal, or one is the other with a domain.
pub fn is_same_host(a: &str, b: &str) -> bool {
    a.split('.').zip(b.split('.')).all(|(a, b)| a.eq_ignore_ascii_case(b))
}
