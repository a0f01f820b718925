//! Decides when applications' requests may run.

use std::pin::pin;
use std::sync::Arc;

use async_lock::{RwLock, RwLockReadGuard, RwLockWriteGuard, RwLockWriteGuardArc};
use futures_util::future::{Either, select};
use parking_lot::Mutex;

/// Returns the output of `work`, or `None` if `timeout` completes first.
pub(super) async fn within<T>(timeout: impl Future, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(timeout)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}

/// Keeps new requests out while it is closed, whether or not earlier ones are still running.
#[derive(Default)]
pub(super) struct Gate {
    /// Requests hold this only in passing.
    entrance: Arc<RwLock<()>>,
    closed: Mutex<Option<RwLockWriteGuardArc<()>>>,
    /// Every running request holds this shared.
    serving: RwLock<()>,
}

impl Gate {
    pub async fn admit(&self) -> Admission<'_> {
        Admission { gate: self, guard: Some(self.enter().await) }
    }

    async fn enter(&self) -> RwLockReadGuard<'_, ()> {
        drop(self.entrance.read().await);
        self.serving.read().await
    }

    /// Must not be called while the gate is closed.
    pub async fn close(&self) {
        let guard = self.entrance.write_arc().await;
        *self.closed.lock() = Some(guard);
    }

    pub fn open(&self) {
        self.closed.lock().take();
    }

    /// Waits until no request runs. None starts until the guard is dropped, or this wait is abandoned.
    pub async fn drain(&self) -> RwLockWriteGuard<'_, ()> {
        self.serving.write().await
    }
}

/// A request's permission to run.
pub(super) struct Admission<'a> {
    gate: &'a Gate,
    guard: Option<RwLockReadGuard<'a, ()>>,
}

impl Admission<'_> {
    /// Lets a pause or an upgrade take place while `idle` runs, and waits for its end.
    pub async fn suspend_during<T>(&mut self, idle: impl Future<Output = T>) -> T {
        self.guard = None;
        let outcome = idle.await;
        self.guard = Some(self.gate.enter().await);
        outcome
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_closed_gate_admits_nothing_after_a_drain_has_been_abandoned() {
        let gate = Gate::default();
        let _running = gate.admit().now_or_never().unwrap();
        gate.close().now_or_never().unwrap();
        assert!(gate.drain().now_or_never().is_none());
        assert!(gate.admit().now_or_never().is_none());
        gate.open();
        assert!(gate.admit().now_or_never().is_some());
    }
}
