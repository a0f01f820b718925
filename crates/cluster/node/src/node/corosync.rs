//! The Corosync backend: takes membership and quorum from a local Corosync 3.

mod library;

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use cluster_engine::corosync::News;
use cluster_format::{Beat, Member};

use super::absences::UNKNOWN_LIFE;
use super::{Fate, Node};
use crate::party::Party;
use library::{Group, Process, Told};

/// The closed process group (CPG) that the daemons of all nodes join.
const GROUP: &str = "lockstep";

/// The pause between attempts to connect to Corosync.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

fn member((node, process): Process) -> Member {
    Member { node, life: process.into() }
}

/// The group membership, ring and quorum, as accumulated from Corosync's callbacks.
#[derive(Default)]
struct Roll {
    ring: u64,
    members: Vec<Member>,
    left: Vec<Member>,
    is_new: bool,
    /// A node was lost and the new ring has not been announced yet, so the known quorum is that of the old
    /// ring.
    waits_for_ring: bool,
    /// The latest quorum notification, and the ring that it applies to.
    quorum: (bool, u64),
}

impl Roll {
    /// Takes the pending change as an event for the engine. Corosync reports group and ring changes
    /// separately.
    fn news(&mut self) -> Option<News> {
        let is_new = std::mem::take(&mut self.is_new) && !self.members.is_empty();
        is_new.then(|| News::Group {
            members: self.members.clone(),
            left: std::mem::take(&mut self.left),
            ring: self.ring,
        })
    }

    fn is_quorate(&self) -> bool {
        self.quorum == (true, self.ring) && !self.waits_for_ring
    }
}

impl Node {
    /// Follows Corosync's membership until shutdown, reconnecting whenever the connection fails.
    pub(super) fn follow_corosync(&self, leaves: &AtomicBool) {
        let mut said = String::new();
        while !leaves.load(Relaxed) {
            let Err(why) = Group::join(GROUP).and_then(|group| self.follow(group, leaves)) else { return };
            // Without Corosync this node has no quorum, and stops its resources.
            self.hear(News::Quorate(false));
            if why != said {
                tracing::error!(why, "cannot use Corosync; this node has no quorum until it can. Check that Corosync is running");
                said = why;
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
    }

    fn hear(&self, news: News) {
        self.change(|party, now, out| {
            if let Party::Corosync(theirs) = party {
                theirs.handle(now, news, out);
            }
        });
    }

    fn follow(&self, group: Group, leaves: &AtomicBool) -> Result<(), String> {
        let known = group.own_node()?;
        if known != self.id {
            return Err(format!("Corosync knows this server as node {known}, but corosync.conf says {}", self.id));
        }
        let (mut roll, mut waits_since) = (Roll::default(), Some(Instant::now()));
        while !leaves.load(Relaxed) {
            for told in group.wait(self.settings.config().beat_interval)? {
                match told {
                    Told::Quorate(is_quorate, ring) => roll.quorum = (is_quorate, ring),
                    Told::Ring(number) => {
                        (roll.ring, roll.is_new, roll.waits_for_ring) = (number, true, false);
                    }
                    Told::Group { members, left, is_node_lost } => {
                        roll.waits_for_ring |= is_node_lost;
                        roll.members = members.into_iter().map(member).collect();
                        roll.left.extend(left.into_iter().map(member));
                        roll.is_new = true;
                    }
                    Told::Said(bytes) => {
                        roll.news().into_iter().for_each(|news| self.hear(news));
                        // Ignoring a malformed report is safe: no write lease is granted until every member
                        // has reported.
                        if let Ok(beat) = Beat::decode(&bytes) {
                            self.hear(News::Beat(beat));
                        }
                    }
                }
            }
            roll.news().into_iter().for_each(|news| self.hear(news));
            group.is_alive()?;
            self.hear(News::Quorate(roll.is_quorate()));
            self.say_unsaid(&group)?;
            if waits_since.take_if(|since| since.elapsed() >= self.state().startup_patience).is_some() {
                self.miss_absent();
            }
        }
        if !self.is_silent() {
            group.leave();
        }
        Ok(())
    }

    fn say_unsaid(&self, group: &Group) -> Result<(), String> {
        let mut state = self.state();
        while let Some(beat) = state.unsaid.first() {
            if !group.say(&beat.encode())? {
                break;
            }
            state.unsaid.remove(0);
        }
        Ok(())
    }

    /// After the start-up timeout, fences absent nodes that are lost or unseen. With `startup-fencing=false`,
    /// unseen nodes count as fenced.
    fn miss_absent(&self) {
        let is_trusting: bool = self.state().trusts_unseen_nodes;
        for (node, fate) in self.standing().fates {
            if fate.is_unseen() && is_trusting {
                self.know_off(Member { node, life: UNKNOWN_LIFE });
            } else if fate <= Fate::Lost {
                self.have_fenced(node);
            }
        }
    }
}
