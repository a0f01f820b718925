//! State that the simulation shares with the product's callbacks, which must be `Send` and `Sync`.

use parking_lot::Mutex;

/// A cell whose accesses are not scheduling points.
#[derive(Debug, Default)]
pub struct Shared<T>(Mutex<T>);

impl<T> Shared<T> {
    pub fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    /// `act` must not block.
    pub fn with<R>(&self, act: impl FnOnce(&mut T) -> R) -> R {
        act(&mut self.0.lock())
    }
}
