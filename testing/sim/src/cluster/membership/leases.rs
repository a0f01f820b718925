//! Checks the write leases that the daemons pass to DRBD.
//!
//! *Invariants:*
//! - If two nodes hold leases at once, the later of their two views contains both.
//! - A node that the others have continued without learns of its eviction before it gets another lease.

use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

use cluster_api::membership::{Reply, Request, Status};

use super::World;
use crate::hosts::Workload;
use crate::shared::Shared;

/// The view in which a node has got a lease.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
struct View {
    number: u64,
    coordinator: u32,
    members: Vec<usize>,
}

impl View {
    fn of(status: &Status) -> Self {
        let (coordinator, number) = status.view;
        let members = status.nodes.iter().filter(|node| node.is_member).map(|node| node.id as usize);
        Self { number, coordinator, members: members.collect() }
    }
}

impl fmt::Display for View {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "view {} of {} {:?}", self.number, self.coordinator, self.members)
    }
}

/// A daemon's latest status with a lease.
struct Grant {
    view: View,
    daemon_id: Option<u64>,
    evictions: u64,
    /// All members of a later view without this node have got leases.
    is_superseded: bool,
}

#[derive(Default)]
struct Holder {
    /// The end of DRBD's lease.
    until_ns: Option<u64>,
    grant: Option<Grant>,
    /// DRBD's lease is known to be of the view of `grant`.
    is_explained: bool,
    /// The daemon has been told to leave. The others then go on at once, because it stops its resources first.
    is_leaving: bool,
}

pub struct Leases {
    /// By machine.
    holders: Vec<Holder>,
    /// The answers to the requests for the status that follow each renewal.
    answers: Arc<Shared<Vec<Status>>>,
    pub renewals: u64,
}

impl Leases {
    pub fn new(machines: usize) -> Self {
        Self {
            holders: (0..machines).map(|_| Holder::default()).collect(),
            answers: Arc::default(),
            renewals: 0,
        }
    }

    pub fn note_leaving(&mut self, at: usize) {
        self.holders[at].is_leaving = true;
    }

    fn record(&mut self, status: &Status) -> Result<(), String> {
        let at = status.node as usize;
        let holder = &mut self.holders[at];
        holder.is_explained = status.write_lease_ms.is_some();
        if !holder.is_explained {
            return Ok(());
        }
        let view = View::of(status);
        let mut is_superseded = false;
        if let Some(earlier) = &holder.grant
            && earlier.is_superseded
            && (earlier.daemon_id, earlier.evictions) == (status.daemon_id, status.evictions)
        {
            if earlier.view != view {
                return Err(format!("{at} may write in {view}, and has not learned of its eviction"));
            }
            is_superseded = true;
        }
        let Status { daemon_id, evictions, .. } = *status;
        holder.grant = Some(Grant { view: view.clone(), daemon_id, evictions, is_superseded });
        self.supersede_outsiders(&view);
        Ok(())
    }

    fn supersede_outsiders(&mut self, view: &View) {
        let has_grant =
            |at: &usize| self.holders[*at].grant.as_ref().is_some_and(|grant| grant.view == *view);
        if !view.members.iter().all(has_grant) {
            return;
        }
        for (at, holder) in self.holders.iter_mut().enumerate() {
            if let Some(grant) = &mut holder.grant {
                grant.is_superseded |= grant.view < *view && !view.members.contains(&at);
            }
        }
    }

    /// The view in which the machine may write, if that is known.
    fn leased_view(&self, at: usize, now_ns: u64) -> Option<&View> {
        let holder = &self.holders[at];
        let grant = holder.grant.as_ref()?;
        (holder.is_explained && !holder.is_leaving && holder.until_ns > Some(now_ns)).then_some(&grant.view)
    }

    fn check_overlap(&self, at: usize, now_ns: u64) -> Result<(), String> {
        let Some(own) = self.leased_view(at, now_ns) else { return Ok(()) };
        for other in 0..self.holders.len() {
            let Some(theirs) = self.leased_view(other, now_ns) else { continue };
            let later = own.max(theirs);
            if !later.members.contains(&at) || !later.members.contains(&other) {
                return Err(format!("{at} may write in {own}, and {other} in {theirs}"));
            }
        }
        Ok(())
    }
}

/// Notices a new lease, and asks the daemon for its view.
fn follow_renewal(world: &mut World, at: usize) {
    let until_ns = world.rack.machine(at, |machine| machine.drbd_lease_ns);
    let holder = &mut world.workload.holders[at];
    if holder.until_ns == until_ns {
        return;
    }
    holder.until_ns = until_ns;
    holder.is_explained = false;
    world.workload.renewals += 1;
    let answers = Arc::clone(&world.workload.answers);
    world.rack.spawn_in_daemon(at, move |daemon| {
        if let Reply::Status(status) = daemon.handle_membership_request(Request::Status) {
            answers.with(|answers| answers.push(status));
        }
    });
}

impl Workload for Leases {
    type Event = Infallible;

    fn handle(_: &mut World, event: Infallible) {
        match event {}
    }

    fn after_step(world: &mut World) {
        for at in 0..world.machine_count() {
            follow_renewal(world, at);
        }
        let now_ns = world.time();
        for status in world.workload.answers.with(std::mem::take) {
            let leases = &mut world.workload;
            let checked =
                leases.record(&status).and_then(|()| leases.check_overlap(status.node as usize, now_ns));
            if let Err(why) = checked {
                world.fault.get_or_insert(why);
            }
        }
    }

    fn daemon_stopped(world: &mut World, at: usize, _: bool) {
        let holder = &mut world.workload.holders[at];
        if std::mem::take(&mut holder.is_leaving) {
            holder.grant = None;
        }
    }

    fn fenced(_: &mut World, _: usize, _: Option<usize>) {}
}
