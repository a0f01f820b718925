//! Plays the sequence of a drill on a volume, as `interop drills` does for the same seed.

use fastrand::Rng;
use gluster_api::rebalance::{TaskStatus, aggregate};
use gluster_api::{Geometry, Request, Response};
use procedures::volume::{self, Planner, Step};
use procedures::{Episode, Sequence};

use super::world::World;
use super::{recovery, steps};
use crate::world::S;

const VOLUME: &str = "data";

/// How long the administrator waits for something that must happen, and for something that may have been prevented.
const DUE_S: u64 = 120;
const DOUBTFUL_S: u64 = 15;

/// How long a proposal that was stuck in a stall gets to take effect.
const AFTER_STALL_NS: u64 = 5 * S;

struct Drill<'a> {
    world: &'a mut World,
    rng: Rng,
    /// Whether the volume was healthy, and no mistake or fault has followed. Every step must then succeed.
    is_undisturbed: bool,
    /// The servers that are frozen until the next step ends.
    stalled: &'static [&'static str],
}

/// The pool must have all servers, and no volume.
pub fn play(world: &mut World, sequence: &Sequence) {
    let mut rng = Rng::with_seed(sequence.seed);
    let bricks = steps::specs(world, &volume::first_set(&mut rng));
    let geometry = Geometry::replicated(bricks.len() as u32);
    world.require(0, Request::Create { volume: VOLUME.into(), geometry, bricks, force: true });
    world.require(0, Request::Start { volume: VOLUME.into(), force: false });
    world.write(false);
    let mut drill = Drill { world, rng, is_undisturbed: true, stalled: &[] };
    for (episode, is_followed_by_recovery) in sequence.with_recoveries() {
        drill.play(episode);
        if is_followed_by_recovery && !drill.recover() {
            return;
        }
    }
}

impl Drill<'_> {
    fn play(&mut self, episode: &Episode) {
        self.world.trace(|| format!("{episode:?}"));
        let row = volume::PROCEDURES.iter().find(|(name, _)| *name == episode.procedure);
        let (name, procedure) = row.expect("a sequence names only these procedures");
        let state = steps::state(self.world, self.world.site.volume(VOLUME).as_ref());
        let planned = procedure(&mut Planner {
            state: &state,
            name_count: &mut self.world.name_count,
            rng: &mut self.rng,
        });
        self.is_undisturbed &= episode.mistake.is_none();
        for (fault, step) in episode.arrange(planned) {
            if let Some(fault) = fault {
                self.is_undisturbed = false;
                for part in volume::inject(fault, &mut self.rng) {
                    self.take(&part);
                }
            }
            if !self.take(&step) && self.is_undisturbed && !volume::may_be_refused(name) {
                self.world.check(Err(format!("{step:?} has failed, without a mistake or a fault")));
            }
        }
    }

    /// Returns whether the step has succeeded.
    fn take(&mut self, step: &Step) -> bool {
        if let Step::Stall(servers) = step {
            self.stalled = servers;
            return true;
        }
        let stalled = std::mem::take(&mut self.stalled);
        let Some(request) = steps::request(self.world, VOLUME, step) else {
            return steps::perform(
                self.world,
                VOLUME,
                step,
                if self.is_undisturbed { DUE_S } else { DOUBTFUL_S },
            );
        };
        let has_succeeded = self.world.attempt_during_stall(
            0,
            request,
            &Vec::from_iter(stalled.iter().map(|it| steps::position(it))),
        );
        if let Some(Response::Refused(refusal)) = &self.world.last_response {
            self.is_undisturbed &= !volume::protects_snapshot(&refusal.0);
        }
        // The lab's commands, and its look at the disks, take time too.
        self.world.run_for(if stalled.is_empty() { S } else { AFTER_STALL_NS });
        has_succeeded
    }

    /// Returns false if the run cannot go on.
    fn recover(&mut self) -> bool {
        if !recovery::restore(self.world) {
            return false;
        }
        let is_started = self.world.attempt(0, Request::Start { volume: VOLUME.into(), force: true });
        let is_healed = self.take(&Step::AwaitHeal);
        // A migration that a mistake has left behind makes the pool refuse other changes.
        let task = self.world.ask(0, Request::Task { volume: VOLUME.into() });
        let is_migrating = matches!(task, Some(Response::Task(nodes)) if aggregate(&nodes).status == TaskStatus::InProgress)
            || self.world.site.volume(VOLUME).is_some_and(|volume| volume.removal().is_some());
        self.is_undisturbed = is_started && is_healed && !is_migrating;
        true
    }
}
