//! Fencing by the target's own watchdog (`stonith-watchdog-timeout`).
//!
//! *Invariant:* an incarnation counts as reset only if it has promised to be reset when its write lease ends, and this
//! node has then held a lease without it, which no lease of its own can overlap, for longer than its watchdog takes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_api::fencing::Action;
use cluster_engine::WriteLease;
use cluster_format::{Member, NodeId};
use cluster_model::{Configuration, Primitive, TargetRole, host_map};
use serde::{Deserialize, Serialize};
use units::Instant;

use super::peers::PeerRequest;
use super::{Fencer, FencingError, POLL_INTERVAL};
use crate::clock::now;
use crate::membership::is_lease_valid;

/// The id of the device in fencing levels, unless a `fence_watchdog` resource has another.
const DEFAULT_ID: &str = "watchdog";

/// The least time between the expiry of a watchdog and the takeover.
const MARGIN: Duration = Duration::from_secs(1);

/// A node that was reset drops out, and the others have a new write lease, within this many tokens.
const DROP_OUT_TOKENS: u32 = 4;

/// The watchdogs of all nodes, as one fence device.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchdogDevice {
    id: String,
    /// Zero for twice the target's own timeout.
    timeout: Duration,
    /// In lower case; empty for all nodes.
    hosts: BTreeSet<String>,
}

/// By node, the incarnation that has promised to be reset, and how long that takes after the end of its write lease.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Promises(BTreeMap<NodeId, (u64, Duration)>);

/// For how long this node has held the write lease of one view without a gap.
#[derive(Default)]
struct Tenure(Option<(Instant, WriteLease)>);

impl WatchdogDevice {
    pub fn is_resource(primitive: &Primitive) -> bool {
        primitive.is_fence_device() && primitive.agent.name == "fence_watchdog"
    }

    /// `None` if watchdog fencing is not configured, or its resource is disabled.
    pub fn of(configuration: &Configuration) -> Option<Self> {
        let resource = configuration.primitives().find(|primitive| Self::is_resource(primitive));
        if resource
            .is_some_and(|own| own.options.is_doubtful || own.options.target_role == TargetRole::Stopped)
        {
            return None;
        }
        let hosts = resource.and_then(|own| own.own_parameters.get("pcmk_host_list"));
        Some(Self {
            id: resource.map_or(DEFAULT_ID, |own| &own.id).to_owned(),
            timeout: configuration.options.watchdog_timeout?,
            hosts: hosts.map(|list| host_map::names(list)).unwrap_or_default(),
        })
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn covers(&self, node: &str) -> bool {
        self.hosts.is_empty() || self.hosts.contains(&node.to_ascii_lowercase())
    }

    pub fn is_shorter_than(&self, target_timeout: Duration) -> bool {
        !self.timeout.is_zero() && self.timeout < target_timeout
    }

    fn wait(&self, target_timeout: Duration) -> Duration {
        let wanted =
            if self.timeout < target_timeout { target_timeout.saturating_mul(2) } else { self.timeout };
        wanted.max(target_timeout.saturating_add(MARGIN))
    }
}

impl Promises {
    pub fn insert(&mut self, member: Member, timeout: Duration) {
        self.0.insert(member.node, (member.incarnation, timeout));
    }

    pub fn of(&self, member: Member) -> Option<Duration> {
        self.0.get(&member.node).filter(|(own, _)| *own == member.incarnation).map(|(_, timeout)| *timeout)
    }

    pub fn has_node(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    pub fn retain(&mut self, applies: impl Fn(Member) -> bool) {
        self.0.retain(|&node, &mut (incarnation, _)| applies(Member { node, incarnation }));
    }
}

impl Tenure {
    /// `lease` is the one that is valid now.
    fn observe(&mut self, now: Instant, lease: Option<WriteLease>) -> Option<Duration> {
        let continued = self
            .0
            .filter(|(_, before)| lease.is_some_and(|own| own.view == before.view) && now < before.until);
        self.0 = lease.map(|lease| (continued.map_or(now, |(since, _)| since), lease));
        self.0.map(|(since, _)| now.since(since))
    }
}

impl Fencer {
    /// Tells `victim` to reset itself if it is a member, and waits until it certainly has been reset.
    pub(super) fn await_reset(
        &self,
        device: &WatchdogDevice,
        victim: Member,
        action: Action,
        proceeds_after: &dyn Fn(Duration) -> bool,
    ) -> Result<(), FencingError> {
        let wait = device.wait(self.node.state().fencing.promises.of(victim).ok_or(FencingError::NoDevice)?);
        let failed =
            |why: &str| FencingError::Failed { member: self.node.own_name().to_owned(), why: why.to_owned() };
        if victim.node == self.node.id {
            self.reset_self(action);
        } else if self.node.members().contains(&victim) {
            drop(self.node.send(victim, PeerRequest::Reset(action)));
        }
        let name = self.node.state().name_of(victim.node);
        tracing::info!(node = name, "waiting {} s for the node's watchdog", wait.as_secs());
        let mut tenure = Tenure::default();
        let mut progressed_at = now();
        while proceeds_after(POLL_INTERVAL) {
            let state = self.node.state();
            let now = now();
            let view = state.backend.view();
            let lease = state.granted_lease();
            let member = view.members.iter().find(|member| member.node == victim.node);
            if member.is_some_and(|member| *member != victim) {
                // It has booted again: its watcher does not let a second daemon run.
                return Ok(());
            }
            if !state.is_member_or_lost(victim) {
                return Err(failed(
                    "the node has left, or this one was evicted, before the watchdog expired",
                ));
            }
            let excludes_victim = member.is_none() && is_lease_valid(view, now, &lease);
            match tenure.observe(now, excludes_victim.then_some(lease)) {
                Some(held) if held >= wait => return Ok(()),
                Some(_) => progressed_at = now,
                None if now.since(progressed_at)
                    <= wait.saturating_add(state.backend.token() * DROP_OUT_TOKENS) => {}
                None if member.is_some() => return Err(failed("the node has not reset itself")),
                None => return Err(failed("without quorum, the node's watchdog cannot be relied on")),
            }
        }
        Err(FencingError::Cancelled)
    }
}

#[cfg(test)]
mod tests {
    use cluster_format::ViewId;

    use super::*;

    #[test]
    fn the_wait_is_always_longer_than_the_watchdog_takes() {
        for (configured_s, wait_s, is_shorter) in
            [(30, 30, false), (0, 10, false), (5, 6, false), (3, 10, true)]
        {
            let timeout = Duration::from_secs(configured_s);
            let device = WatchdogDevice { id: String::new(), timeout, hosts: [].into() };
            let own = Duration::from_secs(5);
            assert_eq!((device.wait(own).as_secs(), device.is_shorter_than(own)), (wait_s, is_shorter));
        }
    }

    #[test]
    fn a_gap_or_another_view_starts_the_wait_again() {
        let mut tenure = Tenure::default();
        let mut held = |now: u64, lease: Option<(u64, u64)>| {
            let lease = lease.map(|(number, until)| WriteLease {
                view: ViewId { number, ..ViewId::default() },
                until: Instant(until),
            });
            tenure.observe(Instant(now), lease).map(|held| held.as_nanos())
        };
        assert_eq!([held(1, None), held(2, Some((1, 5))), held(4, Some((1, 7)))], [None, Some(0), Some(2)]);
        assert_eq!([held(8, Some((1, 11))), held(9, Some((1, 12)))], [Some(0), Some(1)]);
        assert_eq!(
            [held(10, Some((2, 13))), held(11, None), held(12, Some((2, 15)))],
            [Some(0), None, Some(0)]
        );
    }
}
