//! `volume log … rotate` and `volume statedump`, which work by signalling brick processes.

use gluster_api::{BrickSpec, Refusal, VolumeState};
use gluster_engine::pool::Pool;
use rustix::process::{Pid, Signal};
use serde::{Deserialize, Serialize};

use super::commands::Phase;
use super::peers::PeerRequest;
use super::server::Glusterd;

/// What `glusterd` asks a brick process to do by sending it a signal: rotate its log or write a statedump.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub enum BrickSignal {
    /// Rotate the log. The old file gets this timestamp as a suffix.
    NewLog(u64),
    /// Write a statedump to the run directory.
    Statedump,
}

impl Glusterd {
    /// Signals all bricks of a volume, or only the given one.
    pub(super) fn signal(
        &self,
        pool: &Pool,
        name: &str,
        only: Option<&BrickSpec>,
        signal: BrickSignal,
    ) -> Result<(), Refusal> {
        let volume = pool.volume(name)?;
        if volume.state != VolumeState::Started {
            return Refusal::new(match signal {
                BrickSignal::NewLog(_) => format!("Volume {name} needs to be started before log rotate."),
                BrickSignal::Statedump => format!("Volume {name} is not in the started state"),
            });
        }
        let mut bricks: Vec<_> = volume.bricks.iter().collect();
        if let Some(only) = only {
            bricks.retain(|brick| BrickSpec::from(*brick) == *only);
            if bricks.is_empty() {
                return Refusal::new(format!("Incorrect brick {only} for volume {name}"));
            }
        }
        bricks.sort_unstable_by_key(|brick| brick.server);
        bricks.dedup_by_key(|brick| brick.server);
        bricks.into_iter().try_for_each(|brick| {
            let path = only.map(|only| only.path.clone());
            let request = PeerRequest::Signal { volume: name.into(), path, signal };
            self.require(brick.server, &brick.host, request, Phase::Staging)
        })
    }

    /// Signals this server's running bricks of a volume, or only the one with the given path.
    pub(super) fn signal_local(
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
                        tracing::warn!("cannot rotate the log {}: {error}", log.display());
                    }
                    Signal::HUP
                }
                BrickSignal::Statedump => Signal::USR1,
            };
            if let Some(process) = Pid::from_raw(running.pid as i32) {
                // The process may have exited in the meantime.
                let _ = rustix::process::kill_process(process, number);
            }
        }
        Ok(())
    }
}
