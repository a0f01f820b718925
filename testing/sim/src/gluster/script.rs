//! Runs and shortens scripts of operations and faults.
//!
//! Steps end with `;` or the line. Clients `c0` and `c1` are mounts, `c2` heals, `c3` rebalances. `a` to `c` are files, `d` and `e` directories.
//!
//! | step | |
//! |---|---|
//! | `c0 Rename d/a b` | an [`Action`] on a path, which is created instead if it is missing; with a final `&` the next step does not wait, with `!` it has to succeed |
//! | `c0 Mkdir d + Write d/a` | several actions without a pause |
//! | `c0 GetXattr #1` | an action on the inode that operation 1 has created, without a lookup |
//! | `c0 Write a w0 t1 r s d m` | writes block 0, truncates to one block, reads, calls fsync and fdatasync, changes the mode |
//! | `c0 Write a p z1` | pauses for 200 ms with the file open; checks that block 1 holds zeros |
//! | `c0 View a r f` | opens the file only for reading, reads it and calls fstat |
//! | `c0 Write a l`, `c0 Write a L` | tries to lock the file, or waits for the lock; unlocks it if it is locked |
//! | `change`, `commit` | the next command of the shape's change of bricks, or `remove-brick commit`, with files open |
//! | `silence c0 12` | nothing passes between the client and the bricks for 12 s, and no connection closes |
//! | `fill b1`, `reserve b1` | a disk has no free space, or only its reserve, until `mend` |
//! | `rot b1`, `grow b1`, `scrub b1` | with bitrot detection, flips a bit in a file of the brick, or appends a byte; scrubs the brick |
//! | `c2 heal b0`, `c2 heal b0 full` | an index or full crawl |
//! | `remount`, `c3 rebalance` | switches to the volfile with the added or removed subvolume; runs the rebalance |
//! | `cut b1`, `cut b1 c0`, `mend` | all clients lose a brick, or one does; `mend` restores all connections |
//! | `stall c0 b1` | the client's next calls reach the brick only after 500 ms |
//! | `kill c0`, `kill b1`, `power b1` | kills a client or brick, or cuts its power; each restarts at once |
//! | `sync`, `sync b1` | disks write back |
//! | `unindex b1` | removes the root from the brick's heal index, as a client with an outdated volfile can |
//! | `unlink b1 d/a` | removes a name from the brick without a lock, as upstream's lookup removes a stale link file |
//! | `on c2>b1 MkDir: kill c2, cut b1` | faults before the reply to the next call with this text in its line of the trace |
//! | `until c3>b1 Fsync &` | running steps continue until such a call is served |
//! | `wait 7 &` | running steps continue for 7 ms |
//! | `within 9: kill c0` | faults at one of the next 9 calls that change a disk |
//! | `on Unlink: kill b1 then on Link: kill c0` | faults at several calls in turn |

use std::collections::VecDeque;
use std::ops::Range;

use gluster_client::Errno;
use gluster_format::ROOT;
use gluster_format::open_flags::O_RDONLY;
use gluster_repair::{BrickPosition, SelfHeal};
use rustix::fs::AtFlags;
use uuid::Uuid;

use super::blocks::NUMBER_BYTES;
use super::disk::{Damage, Space};
use super::faults::FaultTrigger;
use super::locks::LockRequest;
use super::mount::Mount;
use super::runner::{Runner, rebalance};
use super::shape::{Phase, Replication, Shape};
use super::workload::{Action, Entry, FileOp};
use super::world::{SharedWorld, TO_BRICK, World};
use super::{MS, simulate};
use crate::Outcome;

/// The timings that are tried before a step counts as necessary for a failure.
const SHRINK_TIMINGS: u64 = 40;

/// A step's directory does not exist, as the history allows: the step that makes it may still be running. No volume
/// returns this error.
const NO_DIRECTORY: Errno = Errno(i32::MAX);

/// The configuration of a simulated volume with no random workload, faults or background healing.
pub fn volume(subvolumes: usize, replication: Replication) -> Shape {
    Shape {
        replication,
        subvolumes,
        rebalance: None,
        mounts_heal: false,
        is_granular: true,
        mounts: 2,
        steps: 0,
        faults: Vec::new(),
        outage: 2 * MS,
        heals_early: false,
        shard_bytes: None,
        shards_late: false,
        block_bytes: NUMBER_BYTES,
        locks_eagerly: true,
        writes_behind: false,
        is_hasty: false,
        change: None,
        takes_locks: false,
        has_bitrot: false,
        takes_snapshot: false,
        secondary: None,
        ..Shape::new(0)
    }
}

/// Runs a script under all checks. Bricks offer leases if `timing` is odd. Also returns whether all the faults that
/// the script schedules were triggered.
pub fn run(shape: &Shape, script: &str, timing: u64, is_traced: bool) -> (Outcome, bool) {
    let leasing: u64 = if timing.is_multiple_of(2) { 0 } else { u64::MAX };
    let world = SharedWorld::new(Shape { leasing, ..shape.clone() }, timing, is_traced);
    let mut is_complete = false;
    let outcome = simulate(&world, |runner| {
        is_complete = runner.run_script(script);
        runner.finish("the script");
    });
    (outcome, is_complete)
}

/// Drops the steps that a script does not need in order to fail. Returns a timing with which the rest fails.
pub fn shrink(shape: &Shape, steps: &mut Vec<String>, mut timing: u64) -> u64 {
    for at in (0..steps.len()).rev() {
        // The final checks expect the volfile that the shape asks for.
        if steps[at].ends_with("remount") {
            continue;
        }
        let shorter = [&steps[..at], &steps[at + 1..]].concat().join("; ");
        let fails = |timing: &u64| run(shape, &shorter, *timing, false).0.fault.is_some();
        if let Some(failing) = std::iter::once(timing).chain(0..SHRINK_TIMINGS).find(fails) {
            timing = failing;
            steps.remove(at);
        }
    }
    timing
}

/// Returns the number in the name of a simulated brick or client, such as `b1` or `c0`.
fn number(word: &str) -> usize {
    word[1..].parse().expect("a letter and a number")
}

fn words(step: &str) -> Vec<&str> {
    step.trim_end_matches(['&', '!']).split_whitespace().collect()
}

impl Runner {
    /// Runs the simulation until a brick executes a call whose line in the trace contains `text`. Returns
    /// false if that does not happen within five simulated seconds.
    fn wait_for(&mut self, text: String) -> bool {
        self.world.lock().fault_trigger = Some(Box::new(move |_, line, _, _| line.contains(&text)));
        let until = self.world.lock().now + 5000 * MS;
        while self.world.lock().fault_trigger.is_some() && self.step(until) {}
        self.world.lock().fault_trigger.take().is_none()
    }

    /// Executes a simulation script. Returns whether all the faults that it schedules were triggered.
    fn run_script(&mut self, script: &str) -> bool {
        let mut is_complete = true;
        self.run_job(0, "the first mount", Mount::root).expect("no fault has been injected yet");
        self.wait(40 * MS);
        self.world.lock().apply_step("sync", None);
        self.world.lock().injects_faults = true;
        for step in script.split([';', '\n']).map(str::trim).filter(|step| !step.is_empty()) {
            self.world.lock().note(|| format!("## {step}"));
            let words = words(step);
            match words[0] {
                "on" | "within" => is_complete &= self.world.lock().arm_fault(step),
                "until" => is_complete &= self.wait_for(words[1..].join(" ")),
                "wait" => self.wait(words[1].parse::<u64>().expect("a number") * MS),
                "change" => self.run_command(),
                "commit" => self.commit_removal(),
                "remount" => self.remount(Phase::During),
                "c0" | "c1" | "c2" | "c3" => {
                    let step: String = step.into();
                    self.start(number(words[0]), async move |mount| mount.run_actions(&step).await);
                }
                _ => self.world.lock().apply_step(&words.join(" "), None),
            }
            if !step.ends_with('&') {
                self.finish(step);
                self.wait(40 * MS);
            }
        }
        let mut world = self.world.lock();
        world.apply_step("mend", None);
        world.fault_trigger.take().is_none() && is_complete
    }
}

impl World {
    /// Schedules the fault that a line of a simulation script describes. Returns whether the previously
    /// scheduled fault had been triggered.
    fn arm_fault(&mut self, step: &str) -> bool {
        let mut stages: VecDeque<FaultTrigger> =
            step.split(" then ").map(|stage| self.trigger_for(stage)).collect();
        let in_turn = move |world: &mut Self, line: &str, brick: usize, changes: Range<usize>| {
            if stages[0](world, line, brick, changes) {
                stages.pop_front();
            }
            stages.is_empty()
        };
        self.fault_trigger.replace(Box::new(in_turn)).is_none()
    }

    fn trigger_for(&mut self, stage: &str) -> FaultTrigger {
        let (when, faults) = stage.split_once(": ").expect("WHEN: FAULTS");
        let calls = when.strip_prefix("within ").map_or(1, |calls| calls.parse().expect("a number"));
        let mut left = 1 + self.rng.below(calls);
        let when: String = when.into();
        let faults: String = faults.into();
        Box::new(move |world: &mut Self, line: &str, brick, changes: Range<usize>| {
            left -=
                u64::from(when.strip_prefix("on ").map_or(!changes.is_empty(), |text| line.contains(text)));
            if left == 0 {
                faults.split(", ").for_each(|fault| world.apply_step(fault, Some((brick, changes.clone()))));
            }
            left == 0
        })
    }

    /// Executes one command of a simulation script, such as a fault or a disk sync. `call` is the call being
    /// served, if any, given as its brick and its range of disk changes.
    fn apply_step(&mut self, step: &str, call: Option<(usize, Range<usize>)>) {
        self.had_fault |= !step.starts_with("sync") && !step.starts_with("silence") && step != "mend";
        match step.split(' ').collect::<Vec<_>>()[..] {
            ["sync"] => {
                self.servers.iter().for_each(|server| server.disk.write_back());
                self.history.written_back();
            }
            ["sync", brick] => self.servers[number(brick)].disk.write_back(),
            ["unindex", brick] => {
                let entry = format!(".glusterfs/indices/xattrop/{}", Uuid::from_bytes(ROOT));
                self.servers[number(brick)]
                    .disk
                    .mount()
                    .unlink(entry.as_bytes(), AtFlags::empty())
                    .expect("an index entry");
            }
            ["unlink", brick, path] => {
                let root = self.servers[number(brick)].disk.mount();
                root.unlink(path.as_bytes(), AtFlags::empty()).expect("a file");
            }
            ["mend"] => {
                self.restore_connections();
                if self.had_full_disk {
                    (0..self.servers.len()).for_each(|brick| self.set_space(brick, Space::Ample));
                }
            }
            ["silence", client, seconds] => self.silence(
                Some(number(client)),
                None,
                seconds.parse::<u64>().expect("a number") * 1000 * MS,
            ),
            ["rot", brick] => self.rot(number(brick), Damage::FlippedBit),
            ["grow", brick] => self.rot(number(brick), Damage::Growth),
            ["scrub", brick] => self.scrub(number(brick)),
            ["fill", brick] => self.set_space(number(brick), Space::Exhausted),
            ["reserve", brick] => self.set_space(number(brick), Space::Reserve),
            ["cut", brick, ref only @ ..] => {
                for client in
                    (0..self.links.len()).filter(|client| only.iter().all(|only| number(only) == *client))
                {
                    self.cut(client, number(brick));
                }
            }
            ["stall", client, brick] => {
                let connection = self.links[number(client)].to[number(brick)].expect("a connection");
                self.connections[connection].arrivals[TO_BRICK] = self.now + 500 * MS;
            }
            ["kill", client] if client.starts_with('c') => self.kill_client(number(client)),
            ["kill", brick] => {
                self.kill_brick(number(brick));
                if let Some((brick, changes)) = call.filter(|(serving, _)| *serving == number(brick)) {
                    self.interrupt(brick, changes);
                }
            }
            ["power", client] if client.starts_with('c') => self.cut_client_power(number(client)),
            ["power", brick] => self.cut_power(number(brick)),
            _ => panic!("unknown step: {step}"),
        }
    }
}

impl Mount {
    async fn run_actions(&self, step: &str) {
        for action in words(step)[1..].split(|word| *word == "+") {
            if let Err(errno) = self.run_step(action).await {
                assert!(!step.contains('!'), "{step} fails with {errno:?}");
                if errno != NO_DIRECTORY {
                    self.check_error_has_cause(errno);
                }
            }
        }
    }

    async fn run_step(&self, words: &[&str]) -> Result<(), Errno> {
        match *words {
            ["rebalance"] => rebalance(self).await.map(drop),
            ["heal", brick, ref full @ ..] => {
                let brick = number(brick);
                let replicas = self.world().shape.replicas();
                let place = BrickPosition { subvolume: brick / replicas, replica: brick % replicas };
                let failures =
                    SelfHeal::of(&self.distribution()).heal_brick(place, !full.is_empty()).await?.failed;
                if failures == 0 { Ok(()) } else { Err(Errno::AGAIN) }
            }
            ["List"] => self.list(&self.look_up_root().await?).await.map(drop),
            ["List", path] => {
                self.list(&self.entry_at(path).await?.found.ok_or(Errno::NOENT)?).await.map(drop)
            }
            [action @ ("Write" | "View"), path, ref uses @ ..] => {
                let read = |word: &&str| match &word[..1] {
                    "w" => FileOp::Write(number(word) as u32),
                    "t" => FileOp::Truncate(number(word) as u32),
                    "s" => FileOp::Sync { data_only: false },
                    "d" => FileOp::Sync { data_only: true },
                    "p" => FileOp::Pause,
                    "l" | "L" => FileOp::Lock(LockRequest { is_exclusive: true, waits: *word == "L" }),
                    "m" => FileOp::Metadata(Action::Chmod),
                    "f" => FileOp::Metadata(Action::Stat),
                    "z" => FileOp::ExpectZeros(number(word) as u32),
                    _ => FileOp::Read,
                };
                let uses: Vec<FileOp> = uses.iter().map(read).collect();
                let entry = self.entry_at(path).await?;
                if action == "Write" {
                    return self.act_on(Action::Write, &entry, None, Some(&uses)).await;
                }
                let found = entry.found.as_ref().ok_or(Errno::NOENT)?;
                let (file, handle) = self.open_name(&entry, found, O_RDONLY).await?;
                self.use_file(&file, handle, Some(&uses)).await
            }
            [action, path, ref second @ ..] => {
                let action = Action::ALL.into_iter().find(|known| format!("{known:?}") == action);
                if path.starts_with('#') {
                    let kept = self.cached_inode(number(path) as u32).expect("an inode that was looked up");
                    return self.act_on_inode(action.expect("an action"), &kept).await;
                }
                let entry = self.entry_at(path).await?;
                let second = match second {
                    [path] => Some(self.entry_at(path).await?),
                    _ => None,
                };
                self.act_on(action.expect("an action"), &entry, second, Some(&[])).await
            }
            _ => panic!("unknown step: {words:?}"),
        }
    }

    async fn entry_at(&self, path: &str) -> Result<Entry, Errno> {
        let mut names = path.chars().filter(|name| *name != '/');
        let mut entry = self.entry_in(self.root().await?, names.next().expect("a path")).await?;
        for name in names {
            entry = self.entry_in(entry.found.ok_or(NO_DIRECTORY)?, name).await?;
        }
        Ok(entry)
    }
}
