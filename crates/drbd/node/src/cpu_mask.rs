//! The `cpu-mask` option, which pins a resource's thread to a set of CPUs.

use drbd_api::admin::Refusal;
use rustix::process::getpid;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// DRBD's `ERR_INVALID_REQUEST` code.
const INVALID_REQUEST: i32 = 162;

/// Maximum number of hexadecimal digits in one comma-separated group of a mask.
const GROUP_DIGITS: usize = 8;

/// Parses a CPU mask in the kernel's format (hexadecimal, in comma-separated groups of 32 bits) into CPU
/// numbers.
fn parse_mask(mask: &str) -> Option<Vec<usize>> {
    let mut found = Vec::new();
    for (index, group) in mask.trim().rsplit(',').enumerate() {
        let is_valid = group.len() <= GROUP_DIGITS && group.bytes().all(|b| b.is_ascii_hexdigit());
        let bits = if group.is_empty() { 0 } else { u32::from_str_radix(group, 16).ok()? };
        found.extend((0..32).filter(|bit| bits >> bit & 1 != 0).map(|bit| index * 32 + bit));
        is_valid.then_some(())?;
    }
    Some(found)
}

/// Pins the calling thread to the CPUs in `mask`. If the mask is empty or names no existing CPU, the thread
/// gets the affinity of the daemon's main thread.
///
/// # Errors
/// If `mask` is malformed.
pub fn pin(mask: &str) -> Result<(), Refusal> {
    let Some(wanted) = parse_mask(mask) else {
        let detail = format!("cpu-mask `{mask}` is not a hexadecimal CPU mask");
        return Err(Refusal { code: INVALID_REQUEST, detail });
    };
    let mut set = CpuSet::new();
    wanted.iter().filter(|&&number| number < CpuSet::MAX_CPU).for_each(|&number| set.set(number));
    if !wanted.is_empty() && sched_setaffinity(None, &set).is_ok() {
        return Ok(());
    }
    if !wanted.is_empty() {
        tracing::warn!(mask, "cpu-mask names no CPU of this machine; ignoring it");
    }
    if let Err(error) = sched_getaffinity(Some(getpid())).and_then(|own| sched_setaffinity(None, &own)) {
        tracing::warn!(%error, "cannot reset the CPU affinity of a resource's thread; keeping the previous one");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_use_the_kernel_format() {
        for (mask, expected) in [
            ("", Some(vec![])),
            ("3", Some(vec![0, 1])),
            ("1,80000001", Some(vec![0, 31, 32])),
            ("123456789", None),
            ("0x1", None),
            ("+1", None),
        ] {
            assert_eq!(parse_mask(mask), expected, "{mask}");
        }
    }

    #[test]
    fn pin_sets_and_resets_the_affinity() {
        let count = || sched_getaffinity(None).unwrap().count();
        let before = count();
        let first = (0..CpuSet::MAX_CPU).find(|&n| sched_getaffinity(None).unwrap().is_set(n)).unwrap();
        std::thread::spawn(move || {
            pin(&format!("{:x}", 1_u32 << first)).unwrap();
            assert_eq!(count(), 1);
            pin("").unwrap();
            assert_eq!(count(), before);
            assert_eq!(pin("processors").unwrap_err().code, INVALID_REQUEST);
        })
        .join()
        .unwrap();
    }
}
