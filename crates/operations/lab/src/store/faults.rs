//! Decides how a volume's injected faults affect each request.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use rustix::io::Errno;

use crate::volume_fault::{FaultKind, VolumeFault};

/// What an I/O request does to a virtual disk of the test lab. This decides which injected faults apply to
/// it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Access {
    /// Reads this byte range.
    Read(Range<u64>),
    /// Writes, zeroes or discards a byte range.
    Write {
        bytes: Range<u64>,
        /// Whether the request allocates space in holes. False for discards.
        fills: bool,
    },
    Flush,
    /// The request does not touch the medium, like a flush with no preceding write.
    Nothing,
}

/// The effect of a volume's injected faults on one I/O request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// No fault applies: execute the I/O request.
    Pass,
    /// Fail the request with this error.
    Fail(Errno),
    /// A fault slows the disk down: delay the I/O request this long, then check it against the injected
    /// faults again.
    Wait(Duration),
    /// A fault makes the disk hang: hold the I/O request, and check it again when the injected faults change.
    Hang,
}

/// The injected faults of an open lab volume, shared between the threads of the volume daemon.
#[derive(Debug, Default)]
pub struct Faults {
    /// Whether the volume has any fault or is frozen. While this is false, I/O requests need not lock the
    /// fault list.
    any: AtomicBool,
    state: RwLock<State>,
}

#[derive(Debug, Default)]
struct State {
    list: Vec<VolumeFault>,
    frozen: bool,
}

impl Faults {
    pub fn new(list: Vec<VolumeFault>) -> Self {
        let faults = Self::default();
        faults.set(list);
        faults
    }

    /// Replaces the volume's injected faults.
    pub fn set(&self, list: Vec<VolumeFault>) {
        self.change(|state| state.list = list);
    }

    /// Suspends or resumes writes and flushes on a virtual disk of the test lab, so that a snapshot of it is
    /// consistent.
    pub fn freeze(&self, frozen: bool) {
        self.change(|state| state.frozen = frozen);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.write();
        change(&mut state);
        self.any.store(state.frozen || !state.list.is_empty(), Ordering::Release);
    }

    /// Decides whether the faults injected into a virtual disk let an I/O request pass, or delay, hold or
    /// fail it. `waited` is true if the request has already been delayed. `has_hole` reports whether a byte
    /// range of the disk is partly unallocated.
    pub fn verdict(&self, access: &Access, waited: bool, has_hole: impl Fn(&Range<u64>) -> bool) -> Verdict {
        if !self.any.load(Ordering::Acquire) {
            return Verdict::Pass;
        }
        let state = self.state.read();
        let matching: Vec<FaultKind> =
            state.list.iter().filter(|fault| applies_to(fault, access)).map(|fault| fault.kind).collect();
        let slow_us: u64 =
            matching.iter().map(|kind| if let FaultKind::Slow { us } = kind { *us } else { 0 }).sum();
        if slow_us > 0 && !waited {
            return Verdict::Wait(Duration::from_micros(slow_us));
        }
        if matching.contains(&FaultKind::Hang)
            || state.frozen && matches!(access, Access::Write { .. } | Access::Flush)
        {
            return Verdict::Hang;
        }
        if matching.contains(&FaultKind::Error) {
            return Verdict::Fail(Errno::IO);
        }
        if let Access::Write { bytes, fills } = access {
            if matching.contains(&FaultKind::ReadOnly) {
                return Verdict::Fail(Errno::ROFS);
            }
            if *fills && matching.contains(&FaultKind::Full) && has_hole(bytes) {
                return Verdict::Fail(Errno::NOSPC);
            }
        }
        Verdict::Pass
    }
}

/// Whether a fault applies to an access. A flush concerns the whole medium, so faults with a range do not
/// apply to it.
fn applies_to(fault: &VolumeFault, access: &Access) -> bool {
    let touches =
        |bytes: &Range<u64>| fault.range.is_none_or(|range| range.from < bytes.end && bytes.start < range.to);
    match access {
        Access::Read(bytes) => fault.reads && touches(bytes),
        Access::Write { bytes, .. } => fault.writes && touches(bytes),
        Access::Flush => fault.writes && fault.range.is_none(),
        Access::Nothing => false,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustix::io::Errno;

    use super::{Access, Faults, Verdict};
    use crate::volume_fault::{ByteRange, FaultKind, VolumeFault};

    fn fault(kind: FaultKind, reads: bool, range: Option<(u64, u64)>) -> VolumeFault {
        let range = range.map(|(from, to)| ByteRange { from, to });
        VolumeFault { kind, reads, writes: !reads, range }
    }

    #[test]
    fn faults_apply_only_to_matching_requests() {
        let read = Access::Read(4096..8192);
        let write = Access::Write { bytes: 4096..8192, fills: true };
        let discard = Access::Write { bytes: 4096..8192, fills: false };
        let cases = [
            (fault(FaultKind::Error, true, None), &read, Verdict::Fail(Errno::IO)),
            (fault(FaultKind::Error, true, None), &write, Verdict::Pass),
            (fault(FaultKind::Error, true, Some((0, 4096))), &read, Verdict::Pass),
            (fault(FaultKind::Error, true, Some((8191, 8192))), &read, Verdict::Fail(Errno::IO)),
            (fault(FaultKind::Hang, false, None), &Access::Flush, Verdict::Hang),
            (fault(FaultKind::Hang, false, Some((0, 1 << 40))), &Access::Flush, Verdict::Pass),
            (fault(FaultKind::Slow { us: 7000 }, true, None), &read, Verdict::Wait(Duration::from_millis(7))),
            (fault(FaultKind::ReadOnly, false, None), &discard, Verdict::Fail(Errno::ROFS)),
            (fault(FaultKind::ReadOnly, false, None), &Access::Flush, Verdict::Pass),
            (fault(FaultKind::Full, false, None), &write, Verdict::Fail(Errno::NOSPC)),
            (fault(FaultKind::Full, false, None), &discard, Verdict::Pass),
        ];
        for (fault, access, expected) in cases {
            let faults = Faults::new(vec![fault]);
            assert_eq!(faults.verdict(access, false, |_| true), expected, "{fault} {access:?}");
        }
        let full = Faults::new(vec![fault(FaultKind::Full, false, None)]);
        assert_eq!(full.verdict(&write, false, |_| false), Verdict::Pass, "the range is already allocated");
    }

    #[test]
    fn delays_add_up_and_precede_other_faults() {
        let slow = |ms: u64| fault(FaultKind::Slow { us: 1000 * ms }, true, None);
        let faults = Faults::new(vec![slow(5), slow(6), fault(FaultKind::Error, true, None)]);
        let read = Access::Read(0..1);
        assert_eq!(faults.verdict(&read, false, |_| true), Verdict::Wait(Duration::from_millis(11)));
        assert_eq!(faults.verdict(&read, true, |_| true), Verdict::Fail(Errno::IO));
        faults.freeze(true);
        let write = Access::Write { bytes: 0..1, fills: true };
        assert_eq!(faults.verdict(&write, true, |_| true), Verdict::Hang);
        faults.set(Vec::new());
        assert_eq!(faults.verdict(&write, true, |_| true), Verdict::Hang, "still frozen");
        faults.freeze(false);
        assert_eq!(faults.verdict(&write, true, |_| true), Verdict::Pass);
    }
}
