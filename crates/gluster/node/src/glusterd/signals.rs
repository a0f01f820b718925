//! What bricks do on a signal: begin a new log (`volume log … rotate`), write down their state (`volume statedump`).

use gluster_engine::Refusal;
use gluster_engine::admin::Place;
use gluster_engine::pool::{Pool, State};
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use super::orders::Step;
use super::peers::Question;
use super::server::Glusterd;

/// What the bricks are to do.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub enum BrickSignal {
    /// The old log gets this at the end of its name.
    NewLog(u64),
    /// A file with what they are doing.
    Statedump,
}

impl Glusterd {
    /// Tells all bricks of a volume, or one of them.
    pub(super) fn signal(
        &self,
        pool: &Pool,
        name: &str,
        only: Option<&Place>,
        signal: BrickSignal,
    ) -> Result<(), Refusal> {
        let volume = pool.volume(name)?;
        if volume.state != State::Started {
            return Refusal::new(match signal {
                BrickSignal::NewLog(_) => format!("Volume {name} needs to be started before log rotate."),
                BrickSignal::Statedump => format!("Volume {name} is not in the started state"),
            });
        }
        let mut bricks: Vec<_> = volume.bricks.iter().collect();
        if let Some(only) = only {
            bricks.retain(|brick| Place::from(*brick) == *only);
            if bricks.is_empty() {
                return Refusal::new(format!("Incorrect brick {only} for volume {name}"));
            }
        }
        bricks.sort_unstable_by_key(|brick| brick.server);
        bricks.dedup_by_key(|brick| brick.server);
        bricks.into_iter().try_for_each(|brick| {
            let path = only.map(|only| only.path.clone());
            let question = Question::Signal { volume: name.into(), path, signal };
            self.demand(brick.server, &brick.host, question, Step::Staging)
        })
    }

    /// Tells those of this server that run.
    pub(super) fn signal_own(
        &self,
        name: &str,
        only: Option<&str>,
        signal: BrickSignal,
    ) -> Result<(), Refusal> {
        let pool = self.pool();
        let own = pool.volume(name)?.bricks.iter().filter(|brick| brick.server == self.id);
        for brick in own.filter(|brick| only.is_none_or(|path| path == brick.path)) {
            let Some(running) = self.processes.brick(name, brick) else { continue };
            let number = match signal {
                BrickSignal::NewLog(suffix) => {
                    let log = self.settings.brick_log(brick);
                    if let Err(error) = std::fs::rename(&log, format!("{}.{suffix}", log.display())) {
                        tracing::warn!("{}: {error}", log.display());
                    }
                    Signal::HUP
                }
                BrickSignal::Statedump => Signal::USR1,
            };
            if let Some(process) = Pid::from_raw(running.pid as i32) {
                // One that has ended meanwhile has nothing more to say.
                let _ = rustix::process::kill_process(process, number);
            }
        }
        Ok(())
    }
}
