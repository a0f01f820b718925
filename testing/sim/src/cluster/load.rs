//! The interface for workloads that run on top of the simulated membership.

use std::fmt::Debug;

use super::world::World;

/// A workload that depends on the cluster's membership and write leases.
pub trait Workload: Sized {
    /// The workload's own events in the simulation's queue.
    type Event: Debug;

    /// Handles one of the workload's events when it is due.
    fn handle(world: &mut World<Self>, event: Self::Event);

    /// Called when the cluster daemon on machine `at` has started.
    fn daemon_started(world: &mut World<Self>, at: usize);

    /// Called when the daemon on machine `at` has died. With `is_off`, the whole machine has.
    fn daemon_stopped(world: &mut World<Self>, at: usize, is_off: bool);

    /// Called when the simulated node on machine `at` has installed a membership view, has got its first
    /// write lease in a view, or has learned that it was evicted.
    fn membership_changed(world: &mut World<Self>, at: usize, was_lost: bool);
}

/// The empty workload, for simulating membership alone.
impl Workload for () {
    type Event = ();

    fn handle(_: &mut World<Self>, (): ()) {}

    fn daemon_started(_: &mut World<Self>, _: usize) {}

    fn daemon_stopped(_: &mut World<Self>, _: usize, _: bool) {}

    fn membership_changed(_: &mut World<Self>, _: usize, _: bool) {}
}
