//! Corosync as the one who says who is in the cluster.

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

/// All nodes' daemons are in it.
const GROUP: &str = "lockstep";

/// A Corosync that is gone is looked for so often.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

fn member((node, process): Process) -> Member {
    Member { node, life: process.into() }
}

/// Who is there, as told so far.
#[derive(Default)]
struct Roll {
    ring: u64,
    members: Vec<Member>,
    left: Vec<Member>,
    is_new: bool,
    /// A node is lost, and the ring without it has no number yet: what was said of quorum was of the one before.
    waits_for_ring: bool,
    /// Said last of quorum, and of which ring.
    quorum: (bool, u64),
}

impl Roll {
    /// For the engine, if anything has changed: the group and its ring change one after the other.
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
    /// Does what Corosync's changes mean, until told to leave.
    pub(super) fn follow_corosync(&self, leaves: &AtomicBool) {
        let mut said = String::new();
        while !leaves.load(Relaxed) {
            let Err(why) = Group::join(GROUP).and_then(|group| self.follow(group, leaves)) else { return };
            // Whoever is alone has no quorum, and stops what runs here.
            self.hear(News::Quorate(false));
            if why != said {
                tracing::error!(why, "Corosync does not answer");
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
            return Err(format!("it knows this server as node {known}, and corosync.conf as {}", self.id));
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
                        // One that is not understood is as good as none: nobody may write before all have said something.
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

    /// Has nodes turned off that nobody has ever seen.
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
