//! A node's local clock, which runs slightly faster or slower than simulated time.

use std::cell::Cell;
use std::rc::Rc;

use units::Instant;

/// The rate, in thousandths, of a clock without drift.
const EVEN: u64 = 1000;

/// A monotonic clock with a constant drift from simulated time.
#[derive(Clone, Debug)]
pub struct Clock {
    world: Rc<Cell<u64>>,
    permille: u64,
}

impl Clock {
    /// Creates a clock that runs at `permille` thousandths of the speed of simulated time.
    pub fn new(world: Rc<Cell<u64>>, permille: u64) -> Self {
        Self { world, permille }
    }

    /// Returns the time as this simulated node sees it, including its clock's drift.
    pub fn now(&self) -> Instant {
        Instant(self.world.get() * self.permille / EVEN)
    }

    /// Returns the simulated time at which this clock reaches `instant`.
    pub fn world_time_of(&self, instant: Instant) -> u64 {
        (instant.0 * EVEN).div_ceil(self.permille)
    }
}
