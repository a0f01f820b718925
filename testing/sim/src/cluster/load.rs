//! The interface for workloads that run on top of the simulated membership.

use std::fmt::Debug;

use super::world::World;

/// A workload that depends on the cluster's membership and write leases.
pub trait Load: Sized {
    /// The workload's own events in the simulation's queue.
    type Event: Debug;

    /// Handles one of the workload's events when it is due.
    fn happen(world: &mut World<Self>, event: Self::Event);

    /// Called when the cluster daemon on machine `at` has started.
    fn started(world: &mut World<Self>, at: usize);

    /// Called when the daemon on machine `at` has died. With `is_off`, the whole machine has.
    fn ended(world: &mut World<Self>, at: usize, is_off: bool);

    /// Called when a node has installed a view, has its first write lease in one, or has learned that it was
    /// evicted.
    fn stands(world: &mut World<Self>, at: usize, was_lost: bool);
}

/// The empty workload, for simulating membership alone.
impl Load for () {
    type Event = ();

    fn happen(_: &mut World<Self>, (): ()) {}

    fn started(_: &mut World<Self>, _: usize) {}

    fn ended(_: &mut World<Self>, _: usize, _: bool) {}

    fn stands(_: &mut World<Self>, _: usize, _: bool) {}
}
