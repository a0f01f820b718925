//! Measures the peak heap usage of a run.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicIsize, Ordering::Relaxed};

/// The system allocator, wrapped to count the allocated bytes.
struct Counted;

#[global_allocator]
static ALLOCATOR: Counted = Counted;

static ALLOCATED: AtomicIsize = AtomicIsize::new(0);
static PEAK: AtomicIsize = AtomicIsize::new(0);

fn grown(bytes: isize) {
    let held = ALLOCATED.fetch_add(bytes, Relaxed) + bytes;
    PEAK.fetch_max(held, Relaxed);
}

// SAFETY: every call is forwarded unchanged to the system allocator; the counters do not touch allocated
// memory.
unsafe impl GlobalAlloc for Counted {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        grown(layout.size() as isize);
        // SAFETY: the caller upholds the same contract that `System` requires.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        grown(layout.size() as isize);
        // SAFETY: the caller upholds the same contract that `System` requires.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size() as isize, Relaxed);
        // SAFETY: the caller upholds the same contract that `System` requires.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        grown(bytes as isize - layout.size() as isize);
        // SAFETY: the caller upholds the same contract that `System` requires.
        unsafe { System.realloc(pointer, layout, bytes) }
    }
}

/// Calls `run`, and returns its result and its peak heap usage in bytes above the starting level.
pub fn measure_peak<R>(run: impl FnOnce() -> R) -> (R, usize) {
    let before = ALLOCATED.load(Relaxed);
    PEAK.store(before, Relaxed);
    let result = run();
    (result, usize::try_from(PEAK.load(Relaxed) - before).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::measure_peak;

    #[test]
    fn freed_memory_counts_toward_the_peak() {
        let (_, bytes) = measure_peak(|| drop(std::hint::black_box(vec![1_u8; 100 << 20])));
        // Allow a margin, because other tests allocate concurrently.
        assert!((100 << 20..150 << 20).contains(&bytes), "{bytes}");
    }
}
