//! Recognizes a thread that removes a whole tree, as `rm -r` does, so that other mounts can return their leases on it at once.
//!
//! Such a thread lists its way down, and leaves no directory without removing it. A wrong guess only costs the others
//! what they have cached of that tree.

use std::num::NonZeroUsize;
use std::time::Duration;

use gluster_format::Gfid;
use lru::LruCache;

const THREADS_MAX: NonZeroUsize = NonZeroUsize::new(256).expect("the constant is nonzero");
const PAUSE_MAX: Duration = Duration::from_millis(500);
const DEPTH_MAX: usize = 256;

/// A thread that has listed only one directory may just be picking a few files from it.
const FLAT_REMOVALS_MIN: u32 = 4;

#[derive(Default)]
struct Descent {
    /// The directories that the thread has listed and not removed. Each is in the one before.
    path: Vec<Gfid>,
    removals: u32,
    is_recognized: bool,
    active_at: Duration,
}

pub(crate) struct TreeRemovals(LruCache<i32, Descent>);

impl Default for TreeRemovals {
    fn default() -> Self {
        Self(LruCache::sparse(THREADS_MAX))
    }
}

impl TreeRemovals {
    pub fn note_listing(&mut self, thread: i32, now: Duration, parent: Option<Gfid>, directory: Gfid) {
        let descent = self.0.get_or_insert_mut(thread, Descent::default);
        let current = descent.path.last().copied().filter(|_| now.abs_diff(descent.active_at) <= PAUSE_MAX);
        if current != Some(directory) {
            if current.is_none() || current != parent || descent.path.len() >= DEPTH_MAX {
                *descent = Descent::default();
            }
            descent.path.push(directory);
        }
        descent.active_at = now;
    }

    /// Records that the thread is about to remove a name from `parent`. Returns the top of the tree, once for each.
    pub fn note_removal(&mut self, thread: i32, now: Duration, parent: Gfid) -> Option<Gfid> {
        let descent = self.0.get_mut(&thread).filter(|it| now.abs_diff(it.active_at) <= PAUSE_MAX)?;
        let depth = descent.path.iter().rposition(|it| *it == parent)?;
        let is_deep = descent.path.len() > 1;
        descent.path.truncate(depth + 1);
        descent.removals = descent.removals.saturating_add(1);
        descent.active_at = now;
        let is_tree = is_deep || descent.removals >= FLAT_REMOVALS_MIN;
        (is_tree && !std::mem::replace(&mut descent.is_recognized, true)).then(|| descent.path[0])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Directories are numbered so that 12 is in 1. `l12` lists it, `r12` removes a name from it, and `w0` waits.
    fn recognized(steps: &str) -> Vec<u8> {
        let mut removals = TreeRemovals::default();
        let mut now = Duration::ZERO;
        let mut tops = Vec::new();
        for step in steps.split(' ') {
            let number: u8 = step[1..].parse().unwrap();
            match &step[..1] {
                "l" => removals.note_listing(1, now, Some([number / 10; 16]), [number; 16]),
                "r" => tops.extend(removals.note_removal(1, now, [number; 16]).map(|top| top[0])),
                _ => now += 2 * PAUSE_MAX,
            }
        }
        tops
    }

    #[test]
    fn a_tree_is_recognized_once_at_the_first_removal_below_its_top() {
        assert_eq!(recognized("l1 l11 l111 r111"), [1]);
        assert_eq!(recognized("l1 r1 l11 l11 r11 r1 l12 r12 r12 r12 r12 r1 r0 l2 l21 r2"), [1, 2]);
    }

    #[test]
    fn a_single_directory_takes_several_removals() {
        assert_eq!([recognized("l1 r1 r1 r1"), recognized("l1 r1 r1 r1 r1")], [vec![], vec![1]]);
    }

    #[test]
    fn a_search_or_a_pause_spares_the_rest_of_the_tree() {
        for steps in ["l1 l11 l12 r12", "l1 w0 l11 r11", "l1 l11 w0 r11", "l1 l11 r2 r2 r2 r2"] {
            assert!(recognized(steps).is_empty(), "{steps}");
        }
    }
}
