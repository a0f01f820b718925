//! A clean leave. If resources stay active, the watchdog and DRBD's write lease are given up only when the other nodes
//! have heard of it: one that has not would count on both.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use cluster_engine::Event;
use cluster_format::{Heartbeat, NodeId, WITNESS};
use cluster_sbd::protocol::Request;

use super::{Node, State};
use crate::clock::now;
use crate::membership::is_lease_valid;

/// How many times the leave is announced at least.
const ANNOUNCEMENTS_MIN: u32 = 3;
const ANNOUNCEMENT_INTERVAL: Duration = Duration::from_millis(20);

/// One attempt to reach DRBD is not enough, because its worker may be restarting.
const DRBD_ATTEMPTS: usize = 5;

/// What the other nodes know of this node's leave.
#[derive(Default)]
pub struct Farewell {
    /// The nodes that may take this one for lost.
    uninformed: BTreeSet<NodeId>,
    /// This node has promised to be reset, and its write lease had ended before the leave.
    is_reset_due: bool,
}

impl Node {
    /// Announces the leave until all that matter have heard of it, for at most a token.
    pub(super) fn announce_leave(&self, buffer: &mut [u8]) -> io::Result<Farewell> {
        let me = self.me();
        let until = now() + self.token();
        let mut farewell = self.state().begin_farewell();
        let knows_of_leave = |heartbeat: &Heartbeat| {
            heartbeat.is_leaving || heartbeat.entries.iter().any(|entry| entry.member == me && entry.is_gone)
        };
        for count in 0.. {
            if count >= ANNOUNCEMENTS_MIN && (now() >= until || farewell.uninformed.is_empty()) {
                break;
            }
            self.handle(Event::Leave);
            let next = now() + ANNOUNCEMENT_INTERVAL;
            while now() < next {
                for event in self.receive_events(buffer, next.since(now()))? {
                    if let Event::Heartbeat(heartbeat) = event
                        && knows_of_leave(&heartbeat)
                    {
                        farewell.uninformed.remove(&heartbeat.from.node);
                    }
                }
            }
        }
        Ok(farewell)
    }

    /// Disarms the watchdog, and lets DRBD write without the cluster, as far as that is safe.
    pub fn release(&self, farewell: &Farewell, has_active_resources: bool) {
        let state = self.state();
        let me = state.backend.me();
        let was_leased = state.write_lease.until.0 != 0;
        let is_awaited = has_active_resources && !farewell.uninformed.is_empty();
        let keeps_watchdog = farewell.is_reset_due || is_awaited && state.fencing.promises().of(me).is_some();
        let keeps_lease = is_awaited
            && !state.backend.waits_for_fencing()
            && state.backend.rule().is_quorum(farewell.uninformed.iter().copied().chain([WITNESS]));
        drop(state);
        if !keeps_watchdog {
            self.host.call_sbd(Request::Release(me.incarnation));
        }
        if keeps_lease {
            tracing::warn!(
                "the other nodes may not have heard that this one has left, so DRBD does not write here; start the cluster daemon again"
            );
        } else if was_leased {
            (0..DRBD_ATTEMPTS).any(|_| self.host.permit_drbd(None));
        }
    }
}

impl State {
    fn begin_farewell(&self) -> Farewell {
        let me = self.backend.me();
        let view = self.backend.view();
        let members = view.members.iter().filter(|member| **member != me && !self.backend.is_gone(**member));
        // A node outside a view with a lease learns of its eviction, and then assumes nothing about this one.
        let lacks_lease = !is_lease_valid(view, now(), &self.write_lease);
        Farewell {
            uninformed: members
                .map(|member| member.node)
                .chain(self.former_members().filter(|_| lacks_lease))
                .collect(),
            is_reset_due: self.is_reset_due(),
        }
    }
}
