//! The interface for workloads that run on top of the simulated membership.

use std::fmt::Debug;

use super::world::World;

/// A simulated service that runs on top of the simulated cluster membership, and reacts to membership changes
/// and write leases (a node's time-limited permission to write).
pub trait Workload: Sized {
    /// The type of the events that this simulated service schedules for itself in the simulation's event
    /// queue.
    type Event: Debug;

    /// Handles an event that this simulated service scheduled, when simulated time reaches it.
    fn handle(world: &mut World<Self>, event: Self::Event);

    /// Called when the cluster daemon on machine `at` has started.
    fn daemon_started(world: &mut World<Self>, at: usize);

    /// Called when the daemon on machine `at` has died. With `is_off`, the whole machine has.
    fn daemon_stopped(world: &mut World<Self>, at: usize, is_off: bool);

    /// Called when the simulated node on machine `at` has installed a membership view, has got its first
    /// write lease in a view, or has learned that it was evicted.
    fn membership_changed(world: &mut World<Self>, at: usize, was_lost: bool);
}

/// A workload that does nothing, for simulations that test only cluster membership.
impl Workload for () {
    type Event = ();

    fn handle(_: &mut World<Self>, (): ()) {}

    fn daemon_started(_: &mut World<Self>, _: usize) {}

    fn daemon_stopped(_: &mut World<Self>, _: usize, _: bool) {}

    fn membership_changed(_: &mut World<Self>, _: usize, _: bool) {}
}
