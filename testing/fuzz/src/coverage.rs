//! Collects edge coverage and comparison operands from LLVM's SanitizerCoverage, whose callback names and
//! arguments it implements. They are called only in an instrumented build (`cargo xtask fuzz --guided`,
//! `instrumented-rustc`).

use std::sync::atomic::{AtomicPtr, AtomicU64, AtomicUsize, Ordering::Relaxed};

/// The size of the ring buffer of recent comparisons.
const COMPARISONS: usize = 256;

static FIRST: AtomicPtr<u8> = AtomicPtr::new(std::ptr::null_mut());
static COUNT: AtomicUsize = AtomicUsize::new(0);
static COMPARED: [[AtomicU64; 2]; COMPARISONS] = [const { [const { AtomicU64::new(0) }; 2] }; COMPARISONS];
static COMPARED_NEXT: AtomicUsize = AtomicUsize::new(0);

/// Called at startup with the array of 8-bit counters, one per control-flow edge.
#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_8bit_counters_init(first: *mut u8, end: *mut u8) {
    FIRST.store(first, Relaxed);
    COUNT.store(end as usize - first as usize, Relaxed);
}

fn record_comparison(a: u64, b: u64) {
    // A separate load and store: an atomic increment would dominate the run time, and a lost entry is
    // harmless.
    let next = COMPARED_NEXT.load(Relaxed);
    COMPARED_NEXT.store(next.wrapping_add(1), Relaxed);
    let slot = &COMPARED[next % COMPARISONS];
    slot[0].store(a, Relaxed);
    slot[1].store(b, Relaxed);
}

macro_rules! comparisons {
    ($($name:ident($type:ty) $constant:ident)*) => {
        $(
            /// SanitizerCoverage callback: records the operands of a comparison of two variables, for the
            /// fuzzer's mutator.
            #[unsafe(no_mangle)]
            extern "C" fn $name(a: $type, b: $type) {
                record_comparison(a.into(), b.into());
            }

            /// SanitizerCoverage callback: records the operands of a comparison of `b` with the constant `a`,
            /// for the fuzzer's mutator.
            #[unsafe(no_mangle)]
            extern "C" fn $constant(a: $type, b: $type) {
                record_comparison(a.into(), b.into());
            }
        )*
    };
}

comparisons! {
    __sanitizer_cov_trace_cmp2(u16) __sanitizer_cov_trace_const_cmp2
    __sanitizer_cov_trace_cmp4(u32) __sanitizer_cov_trace_const_cmp4
    __sanitizer_cov_trace_cmp8(u64) __sanitizer_cov_trace_const_cmp8
}

/// Ignores one-byte comparisons, which random mutation satisfies without help.
#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_trace_cmp1(_: u8, _: u8) {}

/// Ignores one-byte comparisons with a constant.
#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_trace_const_cmp1(_: u8, _: u8) {}

/// SanitizerCoverage callback for a `match`: records a comparison of `value` with one of the cases. `cases`
/// holds the number of cases, their bit width, and then their values.
#[unsafe(no_mangle)]
extern "C" fn __sanitizer_cov_trace_switch(value: u64, cases: *const u64) {
    // SAFETY: the compiler generates the table, which starts with the count.
    let count = unsafe { *cases } as usize;
    let turn = COMPARED_NEXT.load(Relaxed).checked_rem(count).unwrap_or(0);
    // SAFETY: `turn` is below the number of cases, and an empty table still has its first two words.
    record_comparison(value, unsafe { *cases.wrapping_add(turn + usize::from(count > 0) * 2) });
}

/// The edge coverage accumulated over all inputs so far.
pub struct Coverage {
    /// For each control-flow edge of the fuzzed code, a bit mask of the hit counts that any input has caused,
    /// with one bit per power of two.
    seen: Vec<u8>,
}

impl Coverage {
    /// Creates a record of fuzzing coverage with no edges seen yet. Returns `None` if the program was built
    /// without coverage instrumentation.
    pub fn of_this_program() -> Option<Self> {
        let count = COUNT.load(Relaxed);
        (count > 0).then(|| Self { seen: vec![0; count] })
    }

    /// Resets the hit counters of all control-flow edges, before the fuzzer runs an input.
    pub fn begin(&mut self) {
        counters().fill(0);
    }

    /// Merges the counters into the coverage. Returns whether the run hit a new edge or a new hit count
    /// bucket.
    pub fn merge_run(&mut self) -> bool {
        let mut is_new = false;
        let (words, rest) = counters().as_chunks::<64>();
        for (at, word) in words.iter().enumerate().filter(|(_, word)| **word != [0; 64]) {
            is_new |= merge(&mut self.seen[at * 64..], word);
        }
        is_new | merge(&mut self.seen[words.len() * 64..], rest)
    }

    /// Returns the number of control-flow edges that at least one fuzz input has reached.
    pub fn edges(&self) -> usize {
        self.seen.iter().filter(|seen| **seen != 0).count()
    }
}

fn counters() -> &'static mut [u8] {
    let first = FIRST.load(Relaxed);
    let count = COUNT.load(Relaxed);
    if first.is_null() {
        return &mut [];
    }
    // SAFETY: the counter section lives as long as the program. Concurrent increments may be lost, which
    // affects nothing else.
    unsafe { std::slice::from_raw_parts_mut(first, count) }
}

fn merge(seen: &mut [u8], counted: &[u8]) -> bool {
    let mut is_new = false;
    for (seen, &count) in seen.iter_mut().zip(counted).filter(|(_, count)| **count != 0) {
        let magnitude = 1 << count.ilog2();
        is_new |= *seen & magnitude == 0;
        *seen |= magnitude;
    }
    is_new
}

/// Returns the operands of a comparison that the fuzz target made recently, or `None` if they are equal.
/// `choice` selects the comparison.
pub fn compared(choice: usize) -> Option<[u64; 2]> {
    let [a, b] = &COMPARED[choice % COMPARISONS];
    let pair = [a.load(Relaxed), b.load(Relaxed)];
    (pair[0] != pair[1]).then_some(pair)
}
