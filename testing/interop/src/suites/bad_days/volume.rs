//! The faults of a GlusterFS volume, and one side of a scenario on it.

use std::thread::sleep;
use std::time::Duration;

use super::Trial;
use super::pool::{Pool, Shape};
use super::programs::{Client, Program, Programs, fill_script};
use super::verdict::{Outcome, Promise};

/// The default of `network.ping-timeout`.
const PING_TIMEOUT_S: u64 = 42;

/// How long the programs go on after a fault has ended or a brick has changed.
const AFTERMATH: Duration = Duration::from_secs(6);

/// How long a disk stays full. GlusterFS's bricks notice it within 5 s.
const FULL_TIME: Duration = Duration::from_secs(15);

/// How long a client's programs outlive its network in a power cut. Whatever succeeds in that time has not reached a brick,
/// so the result does not depend on hitting the moment after a call.
const LAST_GASP: Duration = Duration::from_secs(2);

/// Prints the processes that serve a client's mount.
const MOUNT_PROCESSES: &str =
    "find /proc/[0-9]*/fd -lname /dev/fuse 2>/dev/null | cut -d/ -f3 | sort -u | xargs";

/// The option with which a volume also gets bitrot detection.
pub const SIGNS_AT_ONCE: &str = "features.expiry-time 1";

const SIGNING_TIME: Duration = Duration::from_secs(10);
const SCRUB_TIME: Duration = Duration::from_secs(20);

/// Overwrites the first bytes of each signed file below the working directory. Fails if there is none.
const ROT: &str = "signed=$(find . -name .glusterfs -prune -o -type f -size +0 -print0 |
        xargs -0 getfattr -n trusted.bit-rot.signature 2>/dev/null | sed -n 's/^# file: //p' | head -300)
    test -n \"$signed\"
    echo \"$signed\" | while read -r f; do printf '#' | dd of=\"$f\" conv=notrunc status=none; done";

/// Durations are in seconds.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The worker's network drops all frames.
    ClientOutage(u64),
    /// The network of one of three servers drops all frames.
    ServerOutage(u64),
    /// The processes of the worker's mount are stopped. Its kernel still acknowledges packets.
    FrozenClient(u64),
    /// One brick process is stopped.
    FrozenBrick(u64),
    /// Another program fills the file system of all bricks.
    FullDisk,
    /// The worker loses power for good.
    ClientPowerCut,
    /// One of three servers loses power, and boots again.
    ServerPowerCut,
    /// The server of all bricks loses power, and boots again.
    PoolPowerCut,
    /// One brick's disk damages its signed files after the programs have ended, and a scrub follows.
    Rot,
    Change(Change),
}

/// An administrator's change of bricks.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    /// `add-brick` of another set, and a rebalance.
    AddSet,
    /// `remove-brick` of a set, with `start` and `commit`.
    RemoveSet,
    Replace,
    /// `reset-brick` with an emptied directory.
    Reset,
    /// `add-brick` to the only set, with these words for the new count and this many new bricks.
    AddReplicas(&'static str, usize),
    /// `remove-brick` of this many replicas of the only set.
    RemoveReplicas(usize),
}

impl Fault {
    pub fn promise(self) -> Promise {
        match self {
            Self::ClientOutage(seconds)
            | Self::ServerOutage(seconds)
            | Self::FrozenClient(seconds)
            | Self::FrozenBrick(seconds)
                if seconds < PING_TIMEOUT_S =>
            {
                Promise::OnlyAPause
            }
            Self::Change(_) => Promise::AlwaysAPause,
            Self::FullDisk => Promise::NoLossDespiteErrors,
            _ => Promise::NoLoss,
        }
    }

    /// One server holds all bricks, which costs least, unless the fault hits a server of several.
    fn servers(self) -> u8 {
        if matches!(self, Self::ServerOutage(_) | Self::ServerPowerCut) { 3 } else { 1 }
    }
}

pub fn run(
    trial: &Trial<'_>,
    programs: &'static [Program],
    shape: Shape,
    fault: Fault,
) -> anyhow::Result<Outcome> {
    let mut pool = Pool::start(trial, shape, fault.servers())?;
    if shape.options.contains(&SIGNS_AT_ONCE) {
        pool.volume("bitrot v enable")?;
    }
    let victim = trial.victim(shape.bricks());
    let both = [Client::Worker, Client::Rival];
    let programs = pool.start_programs(programs, &both)?;
    let hold = |seconds| programs.announce_fault().map(|()| sleep(Duration::from_secs(seconds)));
    match fault {
        Fault::ClientOutage(seconds) | Fault::ServerOutage(seconds) => {
            let is_client = matches!(fault, Fault::ClientOutage(_));
            let host = if is_client { pool.client(Client::Worker) } else { pool.server_of(victim) };
            host.isolate()?;
            hold(seconds)?;
            host.reconnect()?;
        }
        Fault::FrozenClient(seconds) | Fault::FrozenBrick(seconds) => {
            let (host, pids) = match fault {
                Fault::FrozenClient(_) => {
                    let worker = pool.client(Client::Worker);
                    (worker, worker.run(MOUNT_PROCESSES)?)
                }
                _ => (pool.server_of(victim), pool.pid_of(victim)?),
            };
            host.run(&format!("kill -STOP {pids}"))?;
            hold(seconds)?;
            host.run(&format!("kill -CONT {pids}"))?;
        }
        Fault::FullDisk => {
            pool.server_of(0).run(&fill_script("/srv/filler"))?;
            hold(FULL_TIME.as_secs())?;
            // Free space would let a client make up for writes that it should not have accepted.
            programs.stop(&both)?;
            pool.server_of(0).run("rm -r /srv/filler")?;
        }
        Fault::ClientPowerCut => {
            pool.client(Client::Worker).isolate()?;
            sleep(LAST_GASP);
            pool.cut_power_of_worker()?;
            programs.stop(&[Client::Rival])?;
            return pool.survey(&programs, 0);
        }
        Fault::ServerPowerCut | Fault::PoolPowerCut => {
            let server = victim % usize::from(fault.servers());
            pool.cut_power(&[server])?;
            hold(5)?;
            pool.power_on(&[server])?;
            pool.await_bricks(shape.bricks())?;
        }
        Fault::Rot => {
            programs.stop(&both)?;
            sleep(SIGNING_TIME);
            pool.server_of(victim).run(&format!("cd {}; {ROT}", Pool::path(victim)))?;
            pool.volume("bitrot v scrub ondemand")?;
            sleep(SCRUB_TIME);
            return pool.survey(&programs, 0);
        }
        Fault::Change(change) => change_bricks(&pool, &programs, shape, change, victim)?,
    }
    sleep(AFTERMATH);
    programs.stop(&both)?;
    pool.survey(&programs, 0)
}

fn change_bricks(
    pool: &Pool<'_>,
    programs: &Programs,
    shape: Shape,
    change: Change,
    victim: usize,
) -> anyhow::Result<()> {
    let count = shape.bricks();
    let old = pool.bricks([victim]);
    programs.announce_fault()?;
    match change {
        Change::AddSet => {
            pool.volume(&format!("add-brick v {} force", pool.bricks(count..count + shape.set_size)))?;
            pool.await_bricks(count + shape.set_size)?;
            pool.volume("rebalance v start force")?;
            pool.await_migration("rebalance v")
        }
        Change::RemoveSet => {
            let first = victim - victim % shape.set_size;
            let remove = format!("remove-brick v {}", pool.bricks(first..first + shape.set_size));
            pool.volume(&format!("{remove} start"))?;
            pool.await_migration(&remove)?;
            match pool.volume(&format!("{remove} commit")) {
                // GlusterFS skips a file that is written to while it moves. Its bricks then stay.
                Err(why) if pool.is_original() && why.to_string().contains("have been skipped") => Ok(()),
                committed => committed.map(drop),
            }
        }
        Change::Replace => {
            pool.volume(&format!("replace-brick v {old} {} commit force", pool.bricks([count])))?;
            pool.await_bricks(count)
        }
        Change::Reset => {
            pool.volume(&format!("reset-brick v {old} start"))?;
            // The brick may still be exiting, and writing.
            pool.server_of(victim).wait_for(&format!("sleep 2; rm -rf {}", Pool::path(victim)))?;
            pool.volume(&format!("reset-brick v {old} {old} commit force"))?;
            pool.await_bricks(count)
        }
        Change::AddReplicas(kind, more) => {
            pool.volume(&format!("add-brick v {kind} {} force", pool.bricks(count..count + more)))?;
            pool.await_bricks(count + more)
        }
        Change::RemoveReplicas(fewer) => {
            let removed = pool.bricks((victim..victim + fewer).map(|brick| brick % count));
            pool.volume(&format!("remove-brick v replica {} {removed} force", count - fewer)).map(drop)
        }
    }
}
